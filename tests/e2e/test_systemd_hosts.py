"""The guides for Linux hosts work on two hosts with a real systemd, and with Podman and Docker."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.systemd import INTERFACE, SystemdHost, why_no_systemd
from simulations.testbeds.waiting import wait_until
from support.hosts_page import (
    CONFIGURE,
    CONNECT,
    DOCS,
    INSTALL,
    PACKAGE,
    START,
    allocated,
    files,
    import_busybox,
    install,
    new_hosts,
    require_health,
    set_up,
)
from support.kubernetes_page import ROOT, sections

PODMAN = sections(DOCS / "podman.md")
PODMAN_ON_THIS_MACHINE = {
    "policy.json": '{"default": [{"type": "insecureAcceptAnything"}]}',
    # The host's disk may be an overlay itself, and its limits may be lower than Podman's defaults.
    "storage.conf": '[storage]\ndriver = "vfs"\nrunroot = "/run/podman"\ngraphroot = "/var/lib/podman"',
    "containers.conf": '[containers]\ndefault_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]',
}
CAPABILITIES = {"weaveipam": 0, "weaveipam-routes": 0x3000, "weaveipam-docker": 0, "weaveipam-netbox": 0}
"""The capabilities of each unit, as a bit mask. `routes` has CAP_NET_ADMIN and CAP_NET_RAW."""


def needs(**programs: str) -> pytest.MarkDecorator:
    """Skips a test unless hosts can boot and have these programs, which are mapped to their packages."""
    why_not = why_unavailable() or why_no_systemd(**programs)
    return pytest.mark.skipif(why_not is not None, reason=f"{why_not}")


@pytest.fixture
def hosts(program: Path, tmp_path: Path) -> Iterator[list[SystemdHost]]:  # noqa: ARG001 - skips without it
    """Two hosts that are powered off."""
    with new_hosts(tmp_path) as made:
        yield made


def require_hardening(host: SystemdHost, unit: str) -> None:
    """The kernel restricts a unit's process. In a container, systemd silently skips what it cannot apply."""
    pid = host.run(f"systemctl show --property=MainPID --value {unit}")
    init, process = (
        dict(re.findall(r"(\w+):\t(.*)", host.run(f"cat /proc/{each}/status"))) for each in (1, pid)
    )
    assert (int(process["CapBnd"], 16), process["NoNewPrivs"]) == (CAPABILITIES[unit], "1")
    assert int(process["Seccomp_filters"]) > int(init["Seccomp_filters"])
    assert host.run(f"cd /proc/{pid}/root; ls root; if test -w etc; then echo writable; fi") == ""


def require_connected(hosts: list[SystemdHost]) -> dict[str, str]:
    """Podman's `web` and `db` have the only allocations, and reach each other. Returns their addresses."""
    addresses = {}
    for host, name in zip(hosts, ("web", "db"), strict=True):
        template = "{{.NetworkSettings.Networks.weaveipam.IPAddress}}"
        addresses[name] = host.run(f"podman inspect --format '{template}' {name}")
        assert allocated(host) == {name: addresses[name]}
    hosts[0].repeat(f"podman exec web nc -w 1 {addresses['db']} 80 -e busybox true")
    hosts[1].repeat(f"podman exec db nc -w 1 {addresses['web']} 80 -e busybox true")
    return addresses


def start_containers(hosts: list[SystemdHost]) -> None:
    """Follows docs/podman.md, with `web` on the first host and `db` on the second."""
    for host, commands in zip(hosts, PODMAN["Run a container"], strict=True):
        for name, text in PODMAN_ON_THIS_MACHINE.items():
            host.write(f"/etc/containers/{name}", text)
        host.write("/etc/containers/containers.conf.d/cni.conf", *files("podman.md", "toml"))
        import_busybox(host, "podman")
        # As PID 1, httpd ignores SIGTERM.
        host.run(commands.replace("podman run", "podman run --stop-signal KILL"))
        host.run(*PODMAN["Start containers at boot"])


def test_all_sections_are_known() -> None:
    """Each section with commands has a test. The command for a reset is also part of uninstalling."""
    assert INSTALL.keys() == {PACKAGE, CONFIGURE, START, CONNECT, "Upgrade", "Reset a host", "Uninstall"}
    assert INSTALL["Reset a host"][0] in INSTALL["Uninstall"][0]
    assert PODMAN.keys() == {"Run a container", "Start containers at boot"}
    assert {unit.stem for unit in (ROOT / "deploy" / "systemd").iterdir()} == CAPABILITIES.keys()


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.timeout(600)
@needs()
def test_deleted_sockets_and_a_hung_process_heal(hosts: list[SystemdHost]) -> None:
    """Systemd restarts the processes that have lost their sockets or that hang, and no others."""
    a, b = hosts
    install(hosts)
    restarts = "systemctl show --property=NRestarts --value"
    for host in hosts:
        host.repeat("weaveipam routes --check")
    a.run("rm -r /run/weaveipam")
    b.run("systemctl kill --signal=STOP weaveipam-routes")

    wait_until(lambda: all(host.run(f"{restarts} weaveipam-routes") == "1" for host in hosts), timeout_s=120)
    assert [host.run(f"{restarts} weaveipam") for host in hosts] == ["1", "0"]
    fed_at = "systemctl show --property=WatchdogTimestampMonotonic --value weaveipam-routes"
    for host in hosts:
        host.repeat("weaveipam status && weaveipam routes --check")
        host.repeat(f"test $({fed_at}) -gt {host.run(fed_at)}")
        assert host.run(f"{restarts} weaveipam-routes") == "1"


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.timeout(600)
@needs(podman="podman")
def test_podman_containers_from_installation_to_uninstallation(hosts: list[SystemdHost]) -> None:
    """Containers reach each other and leak no address, through restarts, a reboot and a power failure."""
    a, b = hosts
    install(hosts)
    for unit in ("weaveipam", "weaveipam-routes"):
        require_hardening(a, unit)
    start_containers(hosts)
    addresses = require_connected(hosts)
    assert addresses["db"] == "10.32.0.50"
    assert a.run("weaveipam lookup db").splitlines()[1].split()[:3] == ["10.32.0.50", "db", b.name]

    a.run("systemctl reload weaveipam")
    a.run(*INSTALL["Upgrade"])
    assert require_connected(hosts) == addresses

    a.run("systemctl stop weaveipam; podman stop web; systemctl start weaveipam; weaveipam status --wait")
    a.repeat("test $(weaveipam allocations | grep -c web) = 0")
    assert addresses["web"] in a.run("weaveipam history web")
    a.run("podman start web")

    b.shut_down()
    b.power_on()
    assert require_connected(hosts)["db"] == addresses["db"]

    # Podman does not start this container again, and never calls DEL for it.
    a.run("podman run -d --name once --network weaveipam busybox sleep 3600")
    for host in hosts:
        host.close()
    b.power_on()
    assert allocated(b) == {"db": addresses["db"]}, "a host that boots alone starts its containers"
    assert b.run("podman inspect --format '{{.State.Status}}' db") == "running"
    a.power_on()
    assert require_connected(hosts)["db"] == addresses["db"]
    require_health(hosts)

    b.run("podman rm --force db")
    assert allocated(b) == {}
    b.run("weaveipam leave")
    b.run(*INSTALL["Uninstall"])
    left = b.run(
        "find /etc /opt/cni /var/lib/weaveipam/* /usr/local || true; ip route; ip link; iptables-save"
    )
    assert re.findall("(?i).*(?:weaveipam|proto 87).*", left) == []
    assert json.loads(a.run("weaveipam status -o json"))["members_alive"] == 1


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.timeout(600)
@needs(docker="docker.io")
def test_docker_gets_addresses_from_its_unit(hosts: list[SystemdHost]) -> None:
    """The hardened driver serves Debian's Docker, also when its host boots while the other host is down."""
    a, b = hosts
    install(hosts)
    (unit, *_) = files("docker.md", "console")
    pool, containers, remove = sections(DOCS / "docker.md")["Set up"]
    a.run(unit.replace("# ", ""))
    require_hardening(a, "weaveipam-docker")
    a.run("systemctl enable --now docker")
    import_busybox(a, "docker")
    a.run(pool)
    a.run(containers.replace("eth0", INTERFACE).replace(" -d ", " -d --restart always --stop-signal KILL "))

    b.close()
    for switch_off in (a.shut_down, a.close):
        switch_off()
        a.power_on()
        template = "{{.NetworkSettings.Networks.lan.IPAddress}}"
        web, db = a.run(f"docker inspect --format '{template}' web db").split()
        a.repeat("test $(weaveipam allocations | grep -cE ' (web|db) ') = 2")
        assert {"web": web, "db": db}.items() <= allocated(a).items()
        assert db == "192.168.7.200"
    b.power_on()
    a.run(remove)
    assert allocated(a) == {}
    require_health(hosts)


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.timeout(600)
@needs()
def test_the_netbox_unit_reaches_its_server(hosts: list[SystemdHost]) -> None:
    """The hardened process reads its token, asks the daemon, and sends a request to another host."""
    a, b = hosts
    install(hosts)
    b.run("systemd-run --unit=web busybox httpd -f -vv -h /root")
    settings = files("netbox.md", "toml")[0].replace("https://netbox.example.org", f"http://{b.address}")
    a.write("/etc/weaveipam/netbox.token", "token")
    a.write("/etc/weaveipam/config.toml", f"{a.run('cat /etc/weaveipam/config.toml')}\n{settings}")
    a.run("install -m 0644 deploy/systemd/weaveipam-netbox.service /etc/systemd/system/")
    a.run("systemctl enable --now weaveipam-netbox")

    b.repeat("journalctl --unit=web | grep url:/api/")
    require_hardening(a, "weaveipam-netbox")


@pytest.mark.nightly
@pytest.mark.sources
@pytest.mark.root
@pytest.mark.timeout(1800)
@needs(cc="gcc", git="git")
def test_pip_installs_a_checkout_and_an_archive(hosts: list[SystemdHost], tmp_path: Path) -> None:
    """Both variants of step 1 give a working host. The hosts' pip uses packages downloaded beforehand."""
    a, b = hosts
    from_checkout, pack, from_archive = INSTALL[PACKAGE]
    checkout, packages = a.root / "root", tmp_path / "packages"
    locks = [f"--requirement=requirements/{name}.lock" for name in ("runtime", "build")]
    subprocess.run([sys.executable, "-m", "pip", "download", *locks, "-d", packages], cwd=ROOT, check=True)
    subprocess.run(["sh", "-c", 'git ls-files | xargs cp --parents -t "$0"', checkout], cwd=ROOT, check=True)
    # Unlike `make wheel`, this compiles the plugin only for this machine, which saves minutes.
    build = f"{sys.executable} -m build --wheel --no-isolation --outdir dist"
    builder = shutil.copytree(checkout, tmp_path / "builder")
    subprocess.run(["sh", "-ec", pack.replace("make wheel", build)], cwd=builder, check=True)
    shutil.copy(builder / "dist/hosts.tar.gz", b.root / "root")

    for host, commands in ((a, from_checkout), (b, from_archive)):
        host.shared["/opt/packages"] = packages
        host.write("/etc/pip.conf", "[global]\nno-index = true\nfind-links = /opt/packages\n")
        host.power_on()
        host.run(commands)
    set_up(hosts)

    require_health(hosts)
