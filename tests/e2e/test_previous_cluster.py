"""A real daemon starts a new cluster on a host whose previous cluster had durable allocations."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from weaveipam.config.config import Config
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, STATEFUL_POD_LABEL
from weaveipam.daemon.kubernetes import set_aside
from weaveipam.daemon.previous_cluster.export import export_allocations
from weaveipam.daemon.storage.store import STORE_NAME, Store

pytestmark = pytest.mark.slow

StartDaemon = Callable[[DaemonPlan], Daemon]
OLD_CIDR, NEW_CIDR = "10.51.0.0/24", "10.52.0.0/24"
VMS = {"name": "vms", "ranges": ["10.40.0.0/24"], "manual": True}


def allocate(daemon: Daemon, key: str, **fields: Any) -> str:
    """The address that a key gets."""
    body = {"key": key, "durable": False, **fields}
    return str(daemon.ask("POST", "/v1/allocations", body)["addresses"][0]["address"])


def export_state(daemon: Daemon, cidr: str) -> list[Path]:
    """Stops a daemon, and exports its allocations as it does on Kubernetes. Returns the exported files."""
    assert 0 == daemon.terminate()
    data_dir = daemon.plan.directory / "data"
    pools = (parse_pool({"name": "pods", "ranges": [cidr]}),)
    opened = Store.open(data_dir / STORE_NAME)
    with closing(opened.store):
        export_allocations(Config(name=daemon.name, data_dir=data_dir, pools=pools), opened.records)
    return list(data_dir.glob("previous-cluster-*.json"))


def rebuild(daemon: Daemon, cidr: str, start_daemon: StartDaemon) -> tuple[Daemon, list[Path]]:
    """Starts a cluster of one on the host of a daemon. Returns the new daemon and the exported files."""
    exported = export_state(daemon, cidr)
    set_aside.move_state(daemon.plan.directory / "data")
    new = start_daemon(replace(daemon.plan, join=(), seeds=(daemon.name,), pools=(f"pods={cidr}",)))
    new.wait_ready()
    return new, exported


def start_cluster(names: str, relay: Relay, tmp_path: Path, start_daemon: StartDaemon) -> list[Daemon]:
    """Starts the previous cluster, with a daemon for each letter."""
    daemons = [*map(start_daemon, plan_cluster(names, relay, tmp_path, (f"pods={OLD_CIDR}",)))]
    for daemon in daemons:
        daemon.wait_ready()
    daemons[0].ask("POST", "/v1/pools", VMS)
    return daemons


def holds(daemon: Daemon) -> list[str]:
    """The held addresses of all pools."""
    return [text for pool in daemon.ask("GET", "/v1/pools") for text in pool["hold"]]


def findings(daemon: Daemon) -> dict[str, str]:
    """The output of `weaveipam check`, by kind."""
    done = forks.run("--socket", daemon.socket, "-o", "json", "check")
    return {problem["kind"]: problem["detail"] for problem in json.loads(done.stdout)}


def test_machines_keep_their_addresses_after_a_restore(
    relay: Relay, tmp_path: Path, start_daemon: StartDaemon
) -> None:
    """The export includes other hosts' replicas, and restoring it leaves the new pod CIDR in force."""
    first, *others = start_cluster("abc", relay, tmp_path, start_daemon)
    machines = {
        "local": allocate(first, "local", pools=["vms"], durable=True),
        "remote": allocate(others[0], "remote", pools=["pods"], durable=True),
        "name/db": allocate(first, "vm", pools=["pods"], name="db", sticky=True),
    }
    for other in others:
        other.terminate()

    new, (file,) = rebuild(first, NEW_CIDR, start_daemon)
    assert f"weaveipam backup restore {file}" in findings(new)["previous-allocations"]
    new.ask("POST", "/v1/pools", VMS)
    new.wait(lambda: holds(new) == [machines["local"]], "holding the address in the new pool")

    done = forks.run("--socket", new.socket, "backup", "restore", file)
    assert 0 == done.returncode, done.stdout + done.stderr
    restored = {each["key"]: each["addresses"][0]["address"] for each in new.ask("GET", "/v1/allocations")}
    assert machines == restored
    assert allocate(new, "pod").startswith("10.52.")
    file.unlink()
    assert ([], {}) == (holds(new), findings(new))


def test_addresses_are_held_from_the_start_until_they_are_dropped(
    relay: Relay, tmp_path: Path, start_daemon: StartDaemon
) -> None:
    """With an unchanged CIDR, old addresses are held, and a restart does not bring back a cleared hold."""
    (old,) = start_cluster("a", relay, tmp_path, start_daemon)
    address = allocate(old, "vm", durable=True)

    new, (file,) = rebuild(old, OLD_CIDR, start_daemon)
    assert address != allocate(new, "pod")
    assert {"previous-allocations", "restore-unfinished"} == findings(new).keys()

    assert 0 == forks.run("--socket", new.socket, "pool", "change", "pods", "--clear", "hold").returncode
    new.terminate()
    new.start()
    new.wait_ready()
    assert {"previous-allocations"} == findings(new).keys()
    assert [] == holds(new)
    assert file.exists()


def test_pods_services_and_tunnels_leave_nothing_to_restore(
    relay: Relay, tmp_path: Path, start_daemon: StartDaemon
) -> None:
    """Pod, Service and tunnel addresses are not exported, as they ended with their Kubernetes cluster."""
    (old,) = start_cluster("a", relay, tmp_path, start_daemon)
    allocate(old, "pod")
    allocate(old, "routes/a/ipv4", durable=True)
    allocate(old, "service/shop/web", durable=True, labels=dict([MANAGED_BY_SERVICES]))
    allocate(old, "db-0", name="shop/db-0", sticky=True, labels={STATEFUL_POD_LABEL: "shop/db-0"})

    assert [] == export_state(old, NEW_CIDR)


def test_an_export_of_the_current_cluster_is_discarded(
    relay: Relay, tmp_path: Path, start_daemon: StartDaemon
) -> None:
    """A clone discards its export when it joins its original's cluster, which still has the allocations."""
    (daemon,) = start_cluster("a", relay, tmp_path, start_daemon)
    allocate(daemon, "vm", durable=True)
    (file,) = export_state(daemon, OLD_CIDR)

    daemon.start()
    daemon.wait(lambda: not file.exists(), "rid of the file")
    assert [] == holds(daemon)
