"""The image that `make image` builds from deploy/Dockerfile is small and complete, and runs on a cluster."""

from __future__ import annotations

import json
import platform
import re
import shlex
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from cni.conflists import STANDARD_PLUGINS, Example, NetworkKind
from simulations.testbeds.docker import Engine, why_no_docker
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.kubernetes import checks, dockerfile, install, observe, workload
from simulations.testbeds.kubernetes.cluster import Cluster, remove_leftovers
from simulations.testbeds.kubernetes.dockerfile import ARCHIVE, ROOT
from simulations.testbeds.kubernetes.image import NAME
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.netbox.server import TOKEN, NetBoxServer
from simulations.testbeds.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.sources, pytest.mark.root, pytest.mark.usefixtures("built")]

GROWTH = 1.1
"""By how much the image may exceed the size that the manual states."""
PODS_COUNT = 4
PLUGINS = STANDARD_PLUGINS[NetworkKind.VETH]
_PATIENCE_S = 240.0

IMPORT_ALL = """
import importlib, pkgutil, ssl
for name in ("ring", "weaveipam", "cni"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, name + "."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
print(len(ssl.create_default_context().get_ca_certs()))
"""
"""Imports all our modules, and prints how many certificate authorities it trusts."""


@pytest.fixture(scope="module")
def built() -> None:
    """Skips the test, with the reason, if there is no image of the present sources."""
    reason = dockerfile.why_not_built()
    if reason is not None:
        pytest.skip(reason)


@pytest.fixture(scope="module")
def docker() -> Iterator[Engine]:
    """A dockerd that has the image, and no connection to this machine's network."""
    reason = why_no_docker() or why_unavailable()
    if reason is not None:
        pytest.skip(reason)
    with dockerfile.engine() as engine:
        engine.docker(f"load --input {ARCHIVE}", _PATIENCE_S)
        yield engine


def run(docker: Engine, options: str, *arguments: str) -> str:
    """The output of a container, which must succeed."""
    command = ["docker", "run", "--rm", "--network=none", *shlex.split(options), NAME, *arguments]
    return docker.run(command, _PATIENCE_S)


def test_the_manual_states_its_size() -> None:
    """The image is at most a tenth larger or smaller than the manual says."""
    page = (ROOT / "docs" / "kubernetes.md").read_text()
    (stated,) = re.findall(r"(\d+) MB to download, and (\d+) MB unpacked", page)
    size = dockerfile.size(ARCHIVE)

    assert 1 / GROWTH < size.compressed_bytes / (int(stated[0]) * 1e6) < GROWTH
    assert 1 / GROWTH < size.unpacked_bytes / (int(stated[1]) * 1e6) < GROWTH


def test_it_has_only_what_containers_need(docker: Engine) -> None:
    """The image has no build tools, but has the bytecode of each module and the licence of each package."""
    container = docker.docker(f"create {NAME}")
    listed = docker.run(["sh", "-c", f"docker export {container} | tar --list"], _PATIENCE_S)
    paths = {Path("/", line) for line in listed.splitlines()}
    programs = {path.name for path in paths if path.parent.name in {"bin", "sbin"}}
    compiled = {
        path.parents[1] / f"{path.name.rsplit('.', 2)[0]}.py" for path in paths if path.suffix == ".pyc"
    }
    modules = {path for path in paths if path.suffix == ".py" and "etc" not in path.parts}
    packages = {path.name for path in paths if path.parent.name == "status.d"}
    licensed = run(docker, "--entrypoint=sh", "-c", "ls /usr/share/doc/*/copyright").splitlines()

    assert programs & {"apt", "dpkg", "gcc", "go", "perl", "pip", "strip"} == set()
    assert {name for name in programs if name.startswith("weaveipam-")} == {f"weaveipam-{platform.machine()}"}
    assert {path.name for path in paths} & {"pip", "pip.conf", "simulator", "tests", "ziglang"} == set()
    assert modules - compiled == set()
    assert {"libc6", "iptables"} <= packages <= {Path(line).parent.name for line in licensed}


def test_every_module_can_be_imported(docker: Engine) -> None:
    """The image has all libraries that the modules import, and the certificate authorities for NetBox."""
    assert int(run(docker, "--read-only --entrypoint=python", "-c", IMPORT_ALL)) > 100


@pytest.mark.parametrize("family", ["iptables", "ip6tables"])
def test_it_has_both_variants_of_iptables(docker: Engine, family: str) -> None:
    """The image has both iptables variants, as nodes use either, with the target that `routes` needs."""
    for variant, kind in {"": "nf_tables", "-nft": "nf_tables", "-legacy": "legacy"}.items():
        script = f"{family}{variant}-save --version; {family}{variant}-restore --version; "
        script += f"{family}{variant} --version; ls /usr/lib/*/xtables/lib*_MASQUERADE.so"

        assert run(docker, "--entrypoint=sh", "-ec", script).count(f"({kind})") == 3


def test_a_daemon_needs_no_root(docker: Engine) -> None:
    """The image's own user can run a daemon with the default paths, and ask it for an address."""
    container = run(
        docker, "--detach --cap-drop=ALL", "agent", "--bind=127.0.0.1:6783", "--pool=a=10.9.0.0/24"
    )
    ready = f"exec {container} sh -c 'weaveipam allocate --key one || true'"
    wait_until(lambda: "10.9.0." in docker.docker(ready), timeout_s=TIMEOUT_S + _PATIENCE_S)
    (settings,) = json.loads(docker.docker(f"inspect {NAME}"))

    assert docker.docker(f"exec {container} stat --format=%u /proc/1") == "65532"
    assert [settings["Config"][name] for name in ("User", "Entrypoint", "Cmd")] == [
        "65532:65532",
        ["weaveipam"],
        ["agent"],
    ]


def test_the_demo_runs(docker: Engine) -> None:
    """`weaveipam demo` has all that it needs of the simulations. Its status is 0 only if all claims hold."""
    assert "three daemons on loopback addresses" in " ".join(run(docker, "", "demo").split())


@pytest.fixture
def cluster(kubernetes_machine: None) -> Iterator[Cluster]:  # noqa: ARG001 - skips elsewhere
    """Two nodes that have the image, and no CNI plugins."""
    remove_leftovers()
    cluster = Cluster("test-dockerfile")
    try:
        cluster.start(2, lambda _: None)
        for node in cluster.nodes:
            node.import_images(ARCHIVE)
            for plugin in (node.directory / "disk" / "opt" / "cni" / "bin").iterdir():
                plugin.unlink()
        yield cluster
    finally:
        cluster.stop()


def kubectl(cluster: Cluster, arguments: str) -> str:
    """The output of a command, which must succeed."""
    done = cluster.control.kubectl(shlex.split(arguments))
    assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"
    return done.stdout


def wait_rolled_out(cluster: Cluster, *names: str) -> None:
    """Returns when all pods of these DaemonSets and Deployments are ready."""
    for name in names:
        kubectl(cluster, f"-n kube-system rollout status {name} --timeout={_PATIENCE_S:g}s")


def use_standard_plugins(node: Node) -> None:
    """Gives a node the configuration with `ptp` and `portmap`, under a name that comes before ours."""
    content = Example(Path("/run/weaveipam/cni.sock"), network=NetworkKind.ROUTED).content()
    script = "mkdir -p /etc/cni/net.d; cat > /etc/cni/net.d/05-routed.conflist"
    assert node.run(["sh", "-ec", script], text=content.decode()).returncode == 0


def integrations_work(cluster: Cluster, copy: Path) -> None:
    """The gRPC server becomes ready, and pod addresses arrive in NetBox."""
    kubectl(cluster, "cordon node-2")
    with ExitStack() as stack:
        netbox = in_network(cluster.network.node(1), lambda: stack.enter_context(NetBoxServer().in_thread()))
        shutil.copytree(ROOT / "deploy" / "netbox", copy)
        config = copy / "netbox.toml"
        config.write_text(config.read_text().replace("https://netbox.example.org", netbox.url))
        kubectl(
            cluster, f"-n kube-system create secret generic weaveipam-netbox --from-literal=token={TOKEN}"
        )
        for directory in (copy, ROOT / "deploy" / "grpc"):
            kubectl(cluster, f"apply --kustomize {directory}")
        wait_rolled_out(cluster, "deployment/weaveipam-netbox", "deployment/weaveipam-grpc")
        wait_until(
            lambda: ("POST", "/api/ipam/ip-addresses/") in netbox.requests, timeout_s=TIMEOUT_S + _PATIENCE_S
        )
        statuses = [
            status
            for pod in observe.objects(cluster, "pods")
            for status in pod["status"].get("containerStatuses", ())
        ]
        assert [status["name"] for status in statuses if status["restartCount"]] == []
        for directory in (copy, ROOT / "deploy" / "grpc"):
            kubectl(cluster, f"delete --kustomize {directory}")


@pytest.mark.cluster
@pytest.mark.timeout(1800)
def test_it_runs_on_a_cluster(cluster: Cluster, tmp_path: Path) -> None:
    """Each container of the manifests does its job, from the first pod to the removal from the nodes."""
    manifests = install.shipped_manifests()
    use_standard_plugins(cluster.node(2))
    install.install(cluster, manifests)
    wait_rolled_out(cluster, "daemonset/weaveipam", "deployment/weaveipam-controller")
    workload.start(cluster, PODS_COUNT)

    assert checks.wait_healthy(cluster, PODS_COUNT, _PATIENCE_S) == []
    assert len({pod.node for pod in observe.pods(cluster)}) == 2
    status = kubectl(
        cluster, "-n kube-system exec daemonset/weaveipam -c weaveipam -- weaveipam status -o json"
    )
    assert json.loads(status)["sealed"]
    wait_until(lambda: observe.objects(cluster, "weavepools"), timeout_s=TIMEOUT_S + _PATIENCE_S)

    for name in PLUGINS:
        assert "not a dynamic executable" in cluster.node(2).run(["ldd", f"/opt/cni/bin/{name}"]).stderr
    cluster.node(2).run(["rm", "/etc/cni/net.d/05-routed.conflist"])

    integrations_work(cluster, tmp_path / "netbox")

    kubectl(cluster, f"delete deployment {workload.NAME}")
    wait_until(lambda: not observe.pods(cluster), timeout_s=TIMEOUT_S + _PATIENCE_S)
    kubectl(cluster, f"delete --kustomize {manifests}")
    kubectl(cluster, f"apply --kustomize {manifests / 'uninstall'}")
    wait_rolled_out(cluster, "daemonset/weaveipam-uninstall")
    for node in cluster.nodes:
        assert node.run(["ls", "-A", "/opt/cni/bin"]).stdout == ""
        assert "WEAVEIPAM" not in node.run(["iptables-save"]).stdout
