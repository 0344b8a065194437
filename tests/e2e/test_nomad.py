"""The guide for Nomad works with a real Nomad, on hosts with a real systemd."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.kubernetes.programs import find
from simulations.testbeds.systemd import INTERFACE, SystemdHost, why_no_systemd
from support.hosts_page import DOCS, allocated, files, install, new_hosts, require_health
from support.kubernetes_page import sections

NOMAD = find("nomad")
WHY_NOT = why_unavailable() or why_no_systemd() or (None if NOMAD else "needs nomad on PATH: make nomad")
pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.skipif(bool(WHY_NOT), reason=f"{WHY_NOT}")]

UNIT = """
[Service]
ExecStart=/usr/local/bin/nomad agent -config /etc/nomad.d
KillMode=process
KillSignal=SIGINT
[Install]
WantedBy=multi-user.target
"""
"""Nomad's tasks keep running while this unit restarts."""


def start_nomad(host: SystemdHost, role: dict[str, object]) -> None:
    """Starts an agent with the settings in `role`. It looks for no updates and no Consul server."""
    settings = {
        "data_dir": "/var/lib/nomad",
        "disable_update_check": True,
        "advertise": dict.fromkeys(("http", "rpc", "serf"), host.address),
        "consul": dict.fromkeys(("auto_advertise", "client_auto_join", "server_auto_join"), False),
    }
    host.write("/etc/nomad.d/agent.json", json.dumps(settings | role))
    host.write("/etc/systemd/system/nomad.service", UNIT)
    host.run("systemctl enable --now nomad")


@pytest.fixture
def hosts(program: Path, tmp_path: Path) -> Iterator[list[SystemdHost]]:  # noqa: ARG001 - skips without it
    """A Nomad client with the page's configuration and job, and a Nomad server."""
    with new_hosts(tmp_path) as (client, server):
        for host in (client, server):
            host.shared["/opt/nomad"] = Path(str(NOMAD)).resolve()
            (host.root / "local/bin/nomad").symlink_to("/opt/nomad")
        install([client, server])
        start_nomad(server, {"server": {"enabled": True, "bootstrap_expect": 1}})
        # A client that registers before the server has a key waits up to 30 s before it tries again.
        server.repeat("nomad operator root keyring list | grep active")
        config, job = files("nomad.md", "hcl")
        client.write("/etc/nomad.d/weaveipam.hcl", config)
        client.write("/root/web.nomad.hcl", job)
        client.write("/etc/nomad.d/driver.hcl", 'plugin "raw_exec" { config { enabled = true } }')
        settings = {
            "enabled": True,
            "servers": [server.address],
            "network_interface": INTERFACE,
            "cpu_total_compute": 1000,
            "options": {
                "driver.allowlist": "raw_exec",
                # The `env_` fingerprinters would contact the metadata services of clouds.
                "fingerprint.denylist": "consul,env_aws,env_azure,env_digitalocean,env_gce,vault",
            },
        }
        start_nomad(client, {"client": settings})
        client.repeat("nomad node status | grep ready")
        yield [client, server]


def require_reachable(client: SystemdHost, server: SystemdHost) -> str:
    """The job has the client's only allocation, and the other host reaches it. Returns its address."""
    running = '{{range .}}{{if eq .ClientStatus "running"}}{{.ID}}{{end}}{{end}}'
    client.repeat("pidof busybox")
    allocation = server.repeat(f"nomad job allocs -t '{running}' web | grep .")
    ((key, address),) = allocated(client).items()
    assert key == f"cni/weaveipam/{allocation}/eth0"
    server.repeat(f"nomad alloc status -t '{{{{.NetworkStatus.Address}}}}' {allocation} | grep -Fx {address}")
    server.repeat(f"busybox nc -w 1 {address} 8080 -e busybox true")
    return address


@pytest.mark.timeout(900)
def test_a_job_gets_and_releases_its_address(hosts: list[SystemdHost]) -> None:
    """A job keeps its address through restarts, and leaks none in a reboot or a power failure."""
    client, server = hosts
    run, stop = sections(DOCS / "nomad.md")["Run a job"]
    client.run(run)
    address = require_reachable(client, server)

    client.run("systemctl restart weaveipam nomad; weaveipam status --wait")
    client.repeat("nomad node status -self | grep 'Status.*ready'")
    assert require_reachable(client, server) == address

    for switch_off in (client.shut_down, client.close):
        switch_off()
        client.power_on()
        require_reachable(client, server)
    require_health(hosts)

    client.run(stop)
    client.repeat("test $(weaveipam allocations | grep -c cni/) = 0")
    assert allocated(client) == {}
