"""Real daemons and the CNI plugin take over containers from host-local."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from simulations.demo import install_cni, why_no_namespaces
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import CNI_NETWORK, Cluster, plan_cluster
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    PluginError,
    addresses_of,
    call_plugin,
)
from simulations.testbeds.hosts.namespaces import Lab, ping
from support.kubernetes_page import ROOT, sections

HOST_LOCAL = DEBIAN_PLUGINS / "host-local"

pytestmark = pytest.mark.slow


def weaveipam(cluster: Cluster, name: str, *words: str) -> tuple[int, dict[str, Any], str]:
    """The exit status, JSON output and standard error of a command for a daemon."""
    ran = forks.run("--socket", str(cluster.daemons[name].socket), "-o", "json", *words)
    return ran.returncode, json.loads(ran.stdout), ran.stderr


def given(directory: Path, container: str) -> dict[str, Any]:
    """The result of host-local for a container. Its state is in a directory."""
    ranges = [[{"subnet": "10.32.0.0/24", "rangeStart": "10.32.0.2"}], [{"subnet": "fd32::/64"}]]
    ipam = {"type": "host-local", "dataDir": str(directory), "ranges": ranges}
    config = {"cniVersion": "1.0.0", "name": CNI_NETWORK, "type": "bridge", "ipam": ipam}
    pod = Attachment(container, f"/var/run/netns/{container}")
    return call_plugin(HOST_LOCAL, "ADD", pod, config, [DEBIAN_PLUGINS])


def keys(cluster: Cluster, name: str) -> list[str]:
    """The keys of a daemon's allocations."""
    return [allocation["key"] for allocation in cluster.daemons[name].ask("GET", "/v1/allocations")]


@pytest.mark.skipif(not HOST_LOCAL.exists(), reason=f"there is no {HOST_LOCAL}")
def test_running_containers_move_from_host_local(
    build_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """Imported containers keep their addresses, and CHECK, ADD, DEL and GC work for them."""
    cluster = build_cluster("a", "b", pool="10.32.0.0/24,fd32::/64")
    results = {container: given(tmp_path / "networks", container) for container in ("c1", "c2", "c3", "c4")}
    addresses = {name: [ip["address"].partition("/")[0] for ip in results[name]["ips"]] for name in results}
    assert all(len(each) == 2 for each in addresses.values())
    source = ("import", "host-local", str(tmp_path / "networks" / CNI_NETWORK))
    status, answer, _ = weaveipam(cluster, "a", *source)
    assert (0, 8) == (status, answer["taken"])

    runtime = cluster.runtimes["a"]
    runtime.call("CHECK", "c1", prevResult=results["c1"])
    assert addresses["c1"] == list(runtime.add("c1"))
    assert set(runtime.add("new")).isdisjoint(address for each in addresses.values() for address in each)
    runtime.call("DEL", "c1")
    with pytest.raises(PluginError):
        runtime.call("CHECK", "c1", prevResult=results["c1"])
    valid = {"cni.dev/valid-attachments": [{"containerID": "c2", "ifname": "eth0"}]}
    runtime.call("GC", None, cniVersion="1.1.0", **valid)
    assert [f"cni/{CNI_NETWORK}/c2/eth0"] == keys(cluster, "a")


@pytest.mark.root
@pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}")
def test_a_pod_of_the_bridge_plugin_moves(program: Path, tmp_path: Path) -> None:
    """After only its IPAM type is changed, a bridge conflist serves old and new pods, and can roll back."""
    ipam = {"type": "host-local", "dataDir": str(tmp_path / "networks"), "subnet": "10.32.0.0/24"}
    bridge = {"type": "bridge", "bridge": "mig0", "isGateway": True, "ipam": ipam}
    with Lab() as lab:
        lab.add_host("a", "172.30.0.11/24")
        with Cluster(plan_cluster("a", lab, tmp_path, ("pods=10.32.0.0/16",)), program) as cluster:
            cluster.start()
            daemon = cluster.daemons["a"]
            installed = install_cni(tmp_path / "a", daemon.socket)
            conflist = tmp_path / "10-pods.conflist"
            paths = (installed.program.parent, DEBIAN_PLUGINS)

            def runtime() -> ConflistRunner:
                listed = {"cniVersion": "1.0.0", "name": "pods", "plugins": [bridge]}
                conflist.write_text(json.dumps(listed))
                return ConflistRunner(conflist, paths, daemon.plan.place.namespace)

            old, new = Attachment("old", lab.add_pod()), Attachment("new", lab.add_pod())
            before = runtime()
            (address,) = addresses_of(before.add(old))
            source = ("import", "host-local", str(tmp_path / "networks" / "pods"))
            assert 0 == weaveipam(cluster, "a", *source)[0]
            ipam |= {"type": "weaveipam", "socket": str(daemon.cni_socket)}
            after = runtime()
            after._results = before._results
            after.check(old)
            assert addresses_of(after.add(new)) != (address,)
            assert ping(new.netns, address) is not None
            after.delete(old)
            assert ["cni/pods/new/eth0"] == keys(cluster, "a")
            after.delete(new)
            assert [] == keys(cluster, "a")

            _, restore = sections(ROOT / "docs" / "migration" / "host-local.md")["Roll back to host-local"]
            restore = re.sub("(?<= )/(etc/cni/net.d/|var/lib/cni/)?", "./", restore)
            subprocess.run(["sh", "-euc", restore], cwd=tmp_path, check=True)
            restored = ConflistRunner(conflist, paths, daemon.plan.place.namespace)
            assert (address,) == addresses_of(restored.add(new))  # the old pod's address has not leaked
            assert (address,) != addresses_of(restored.add(old))
            assert ping(old.netns, address) is not None
            assert [] == keys(cluster, "a")


def test_addresses_of_a_daemon_that_is_gone_are_told_at_once(
    build_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    """An import gets addresses from reachable owners, and lists each one whose owner is unreachable."""
    cluster = build_cluster("a", "b")
    cluster.wait_agreed()
    (far,) = (entry for entry in cluster.daemons["a"].ask("GET", "/v1/ring") if entry["owner"] == "b")
    base = far["range"].rpartition(".")[0]
    first = int(far["range"].rpartition(".")[2].partition("/")[0])
    listed = tmp_path / "list"
    listed.write_text("".join(f"{base}.{first + number}\n" for number in range(1, 9)))
    assert (0, 8) == (weaveipam(cluster, "a", "import", "addresses", str(listed))[0], len(keys(cluster, "a")))

    cluster.daemons["b"].kill()
    cluster.daemons["a"].wait(lambda: cluster.states("a")["b"] == "dead", "sure that b is gone")
    listed.write_text("".join(f"{base}.{first + number}\n" for number in range(1, 31)))
    status, answer, said = weaveipam(cluster, "a", "import", "addresses", str(listed))

    assert (1, 8, 22) == (status, answer["held"], answer["failed"])
    # The command detects this itself. The daemon's message, after waiting for the owner, is different.
    detail = "is owned by b, which is unreachable. Run weaveipam check"
    assert {("not-owner", True)} == {
        (row["reason"], row["detail"] == f"{row['address']} {detail}")
        for row in answer["addresses"]
        if row["outcome"] != "held"
    }
    assert said.endswith("\nweaveipam: 22 of 30 could not be imported\n")
