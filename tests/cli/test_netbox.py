"""`weaveipam netbox` as its manual and its manifests use it, with a real daemon and NetBox over TLS."""

from __future__ import annotations

import json
import os
import re
import shlex
import ssl
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml
from click.testing import CliRunner, Result

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.netbox.database import ADDRESSES, PREFIXES, RANGES
from simulations.testbeds.netbox.server import TOKEN, NetBoxServer
from support.patience import PATIENCE_S
from weaveipam.cli.program import program
from weaveipam.controller.webhook import certificates

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[2]
START = (ROOT / "docs" / "netbox.md").read_text().partition("## Get started")[2]


class Site(NamedTuple):
    """A daemon, NetBox, and the configuration file of the manual."""

    daemon: Daemon
    server: NetBoxServer
    config: Path

    def run(self, *arguments: str) -> Result:
        """Runs a command in this process."""
        environ = {"WEAVEIPAM_CONFIG": str(self.config), "WEAVEIPAM_SOCKET": str(self.daemon.socket)}
        return CliRunner().invoke(program, arguments, env=environ, catch_exceptions=False)


def block(language: str) -> str:
    """The first example of the manual in a language."""
    return str(re.findall(rf"```{language}\n(.*?)```", START, re.DOTALL)[0])


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The daemon reads the same file."""
    home = tmp_path_factory.mktemp("nb")
    certificate = certificates.create(["127.0.0.1"], datetime.now(UTC))
    for name, text in (("ca", certificate.public), ("key", certificate.key), ("netbox.token", TOKEN)):
        (home / name).write_text(text)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(home / "ca", home / "key")
    with NetBoxServer(tls).in_thread() as server, Relay(["a"]) as relay:
        server.database.add(PREFIXES, prefix="10.64.0.0/16")
        text = block("toml").replace("https://netbox.example.org", server.url)
        config = home / "config.toml"
        config.write_text(
            text.replace("/etc/weaveipam", str(home)).replace("url", f'ca_file = "{home}/ca"\nurl')
        )
        (plan,) = plan_cluster(["a"], relay, home, ("pods=10.32.0.0/24",))
        with Daemon(replace(plan, config=config)) as daemon:
            daemon.start()
            daemon.wait_ready(PATIENCE_S)
            yield Site(daemon, server, config)


def test_the_manual_works(site: Site) -> None:
    """The manual's commands create a pool from NetBox, and write an allocation back."""
    results = [site.run(*shlex.split(line, comments=True)[1:]) for line in block("sh").splitlines()[1:]]

    assert [result.exit_code for result in results] == [0] * 5, [result.output for result in results]
    assert "10.64.0.0/24" in results[1].output
    assert results[-1].output == "differences  none\n"
    descriptions = [record["description"] for record in site.server.database.all(ADDRESSES)]
    assert "[weaveipam:production] web-1 on a" in descriptions


def test_a_missing_permission_is_named(site: Site) -> None:
    """A missing NetBox permission is a warning for IP ranges, but an error for an object in the settings."""
    site.server.database.add(PREFIXES, prefix="10.65.0.0/16")
    command = ("netbox", "sync", "--once", "--mirror=*", "--source=pool=old,prefix=10.65.0.0/16,manual=true")
    assert "let the token view it" in site.run(*command, "--tags=unseen").output
    site.server.forbidden.add(("POST", RANGES))
    try:
        result = site.run(*command)
    finally:
        site.server.forbidden.clear()

    assert (result.exit_code, "Let the token add and change IP ranges" in result.stderr) == (0, True)


def test_the_exit_status_names_the_cause(site: Site, tmp_path: Path) -> None:
    """Differences, NetBox errors, invalid settings and a missing daemon have distinct exit statuses."""
    (tmp_path / "ca").write_text(certificates.create(["other"], datetime.now(UTC)).public)
    for flags, status, text in (
        (["--mirror", "typo"], 4, "no pool typo"),
        (["--ca-file", f"{tmp_path}/ca"], 1, "is not trusted"),
        (["--netbox-token-file", f"{tmp_path}/none"], 1, "cannot read the token"),
        (["--url", "netbox"], 2, "not a valid NetBox URL"),
        (["--ca-file", f"{tmp_path}/none"], 2, "cannot read certificates"),
        (["--socket", f"{tmp_path}/none"], 3, "cannot reach the daemon"),
    ):
        result = site.run("netbox", "diff", *flags)
        assert (result.exit_code, text in result.output) == (status, True), result.output
    listed = json.loads(site.run("netbox", "diff", "--mirror", "typo", "-o", "json").output)
    assert "no-pool" in [difference["kind"] for difference in listed["differences"]]
    assert (
        site.run(
            "netbox", "sync", "--once", "--mirror", "typo,vms", "--url", f"{site.server.url}/x"
        ).exit_code
        == 1
    )


@pytest.mark.essential("netbox")
def test_the_unit_runs_until_it_is_stopped(site: Site) -> None:
    """The command of the systemd unit writes in the background, logs no token, and ends on SIGTERM."""
    unit = (ROOT / "deploy" / "systemd" / "weaveipam-netbox.service").read_text()
    (line,) = re.findall(r"ExecStart=\S+ (.*)", unit.replace("/etc/weaveipam/config.toml", str(site.config)))
    environ = {**os.environ, "WEAVEIPAM_SOCKET": str(site.daemon.socket), "WEAVEIPAM_NETBOX_MIRROR": "*"}
    site.daemon.ask("POST", "/v1/allocations", {"key": "unit", "pool": "pods"})
    command = [sys.executable, "-m", "weaveipam", *line.split(), "--http=127.0.0.1:0"]
    with subprocess.Popen(command, env=environ, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            log = next(line for line in process.stderr if "netbox-written" in line)
        finally:
            process.terminate()
        log += process.communicate(timeout=PATIENCE_S)[1]

    assert (process.returncode, TOKEN in log) == (0, False)
    assert "[weaveipam:production] unit on a" in [
        each["description"] for each in site.server.database.all(ADDRESSES)
    ]


def test_the_manifest_has_valid_settings(site: Site, tmp_path: Path) -> None:
    """The program accepts the arguments of the Deployment, and its file with all examples switched on."""
    deploy = ROOT / "deploy" / "netbox"
    pod = yaml.safe_load((deploy / "deployment.yaml").read_text())["spec"]["template"]["spec"]
    file = tmp_path / "netbox.toml"
    file.write_text(re.sub(r"(?m)^# (?!See )", "", (deploy / "netbox.toml").read_text()))
    (container,) = pod["containers"]
    variables = {each["name"]: each["value"] for each in container["env"]}
    path = variables["WEAVEIPAM_CONFIG"].replace("/etc/weaveipam/config", str(tmp_path))
    arguments = [*container["args"], f"--config={path}"]
    home = site.config.parent
    here = [f"--url={site.server.url}", f"--ca-file={home}/ca", f"--netbox-token-file={home}/netbox.token"]

    result = site.run(*arguments, *here, "--dry-run")

    assert "NetBox has no prefix 198.51.100.0/24 in the global table" in result.output
