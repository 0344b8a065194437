"""An operator who follows docs/install.md on hosts with a real systemd."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from simulations.testbeds.hosts.namespaces import Lab
from simulations.testbeds.systemd import LinuxHost, SystemdHost
from support.kubernetes_page import ROOT, sections

DOCS = ROOT / "docs"
INSTALL = sections(DOCS / "install.md")
PACKAGE, CONFIGURE = "1. Install the package", "2. Write the configuration"
START, CONNECT = "3. Start the service", "4. Connect containers"
HOSTS = {"node-a": "192.0.2.11/24", "node-b": "192.0.2.12/24"}


def files(page: str, language: str) -> list[str]:
    """The code blocks of a page that are in this language."""
    return re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.MULTILINE | re.DOTALL)


def without(program: str, commands: str) -> str:
    """These commands, except for the one line that runs a program."""
    rest, count = re.subn(rf"^{program} .*\n", "", commands, flags=re.MULTILINE)
    assert count == 1, commands
    return rest


@contextmanager
def new_hosts(directory: Path) -> Iterator[list[SystemdHost]]:
    """The page's first two hosts, powered off and without weaveipam."""
    with Lab() as lab, ExitStack() as stack:
        yield [stack.enter_context(SystemdHost(lab, name, HOSTS[name], directory / name)) for name in HOSTS]


def install(hosts: list[SystemdHost]) -> None:
    """Boots the hosts and follows the page, except that they get this environment's packages without pip."""
    for host in hosts:
        host.share_weaveipam()
        shutil.copytree(ROOT / "deploy" / "systemd", host.root / "root/deploy/systemd")
        host.power_on()
        host.run(INSTALL[PACKAGE][0].splitlines()[-1])
    set_up(hosts)


def set_up(hosts: list[SystemdHost]) -> None:
    """Follows steps 2 to 4 of the page. The hosts have no SSH server, and already have Debian's packages."""
    a, b = hosts
    directories, key, validate = INSTALL[CONFIGURE]
    (config,) = files("install.md", "toml")
    for host in hosts:
        host.run(directories)
        host.write("/etc/weaveipam/config.toml", re.sub(r',node-c|, "192.0.2.13:6783"', "", config))
    a.run(without("scp", key))
    shutil.copy(a.root / "var/lib/weaveipam/keys", b.root / "var/lib/weaveipam")
    for host in hosts:
        assert host.run(validate) == "OK"
        host.run(*INSTALL[START])
    connect, check = INSTALL[CONNECT]
    for host in hosts:
        host.run(without("apt-get", connect))
    a.run(check)


def import_busybox(host: SystemdHost, runtime: str) -> None:
    """Gives `docker` or `podman` an image named busybox, whose web server has the page `/`."""
    host.write("/root/image/index.html", "hello")
    host.run(
        "mkdir image/bin; cp /usr/bin/busybox image/bin; for name in httpd nc sleep; do "
        f"ln -s busybox image/bin/$name; done; tar -C image -c . | {runtime} import - busybox"
    )


def allocated(host: SystemdHost) -> dict[str, str]:
    """The address of each container on a host, by the name or key that `weaveipam allocations` shows."""
    rows = [row.split() for row in host.run("weaveipam allocations").splitlines()[1:]]
    assert len({row[1] for row in rows}) == len(rows), rows
    return {row[1]: row[0] for row in rows if not row[1].startswith("routes/")}


def require_health(hosts: Sequence[LinuxHost]) -> None:
    """No unit has failed or crashed since the boot, and `check` finds no problem."""
    for host in hosts:
        assert host.run("systemctl is-system-running || systemctl --failed") == "running"
        assert set(host.run("systemctl show --property=NRestarts --value 'weaveipam*'").split()) == {"0"}
    assert json.loads(hosts[0].run("weaveipam check --all --wait -o json")) == []
