"""Real dockerd on hosts in namespaces, with containers on one LAN."""

from __future__ import annotations

import itertools
import re
import shlex
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path

import pytest

from simulations.testbeds.docker import (
    CONTAINERD,
    DOCKERD,
    IMAGE,
    NEW_DOCKERD,
    DockerError,
    DockerHost,
    find_runc,
    why_no_docker,
)
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.namespaces import HOST_BRIDGE, Lab, why_unavailable
from simulations.testbeds.hosts.processes import WEAVEIPAM, http_request
from support.patience import PATIENCE_S

WHY_NOT = why_unavailable() or why_no_docker()
pytestmark = [pytest.mark.root, pytest.mark.skipif(WHY_NOT is not None, reason=f"{WHY_NOT}")]

PAGE = Path(__file__).parents[2] / "docs" / "docker.md"
UNIT = Path(__file__).parents[2] / "deploy" / "systemd" / "weaveipam-docker.service"
POOL = "pods=10.7.0.0/28,fd07::/64"
CREATE = f"network create -d macvlan -o parent={HOST_BRIDGE} --ipam-driver weaveipam --ipam-opt pool=pods"
OPTIONS = "--ipv6 --subnet 10.7.0.0/28 --ip-range 10.7.0.8/29 --gateway 10.7.0.8"
OPTIONS += " --aux-address nas=10.7.0.9 --aux-address printer=10.7.0.10"
FOR_CONTAINERS = [f"10.7.0.{number}" for number in (11, 12, 13, 14)]
"""What these options leave."""

Build = Callable[..., list[DockerHost]]


@pytest.fixture
def lab() -> Iterator[Lab]:
    """The LAN."""
    with Lab() as made:
        yield made


@pytest.fixture(params=[pytest.param(DOCKERD, marks=pytest.mark.nightly), NEW_DOCKERD])
def dockerd(request: pytest.FixtureRequest) -> str:
    """The machine's dockerd, and that of Debian's testing."""
    if find_runc(request.param) is None:
        pytest.skip("needs dockerd and runc from Debian testing: make kubernetes")
    return str(request.param)


@pytest.fixture
def build(lab: Lab, dockerd: str, program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Build]:
    """Starts hosts with these names. Each has a daemon, a driver, dockerd and the image."""
    with ExitStack() as stack:

        def start(*names: str) -> list[DockerHost]:
            for number, name in enumerate(names, 11):
                lab.add_host(name, f"192.168.7.{number}/24")
            plans = plan_cluster(names, lab, tmp_path_factory.mktemp("d"), (POOL,))
            cluster = stack.enter_context(Cluster(plans, program))
            cluster.start()
            hosts = [stack.enter_context(DockerHost(daemon)) for daemon in cluster.daemons.values()]
            for host in hosts:
                stack.callback(host.driver.stop)  # `make coverage` does not count a process that is killed
                host.dockerd = dockerd
                host.boot()
                host.driver.start()
                host.start_dockerd()
                host.import_image()
            return hosts

        yield start


def run(host: DockerHost, name: str, options: str = "") -> list[str]:
    """Starts a container, and returns its addresses."""
    host.docker(f"run -d --name {name} --stop-signal KILL --network lan {options} {IMAGE}")
    return host.addresses("lan")[name]


def allocated(host: DockerHost) -> list[str]:
    """The addresses that the daemon has allocated for containers, sorted."""
    found = host.daemon.ask("GET", "/v1/allocations")
    return sorted(entry["addresses"][0]["address"] for entry in found if entry["key"].startswith("docker/"))


def used(host: DockerHost) -> list[str]:
    """The addresses of the containers, sorted."""
    return sorted(itertools.chain(*host.addresses("lan").values()))


def wait_equal(host: DockerHost) -> None:
    """Waits until the allocations are exactly the addresses of the containers."""
    host.daemon.wait(lambda: allocated(host) == used(host), "equal to dockerd")


def reconcile(host: DockerHost) -> None:
    """
    Runs the driver with a short interval to repair all differences.

    No container starts meanwhile, so the short interval is safe.
    """
    host.driver.close()
    host.driver.start(interval_s=1)
    wait_equal(host)
    host.driver.close()
    host.driver.start()
    host.driver.wait_for("docker-checked")


def wait_alive(*hosts: DockerHost) -> None:
    """Waits until the daemons are ready, and see each other."""
    for daemon in (host.daemon for host in hosts):
        daemon.wait_ready()
        daemon.wait(
            lambda ask=daemon.ask: ask("GET", "/v1/status")["members_alive"] == len(hosts),  # type: ignore[misc]
            "connected",
        )


def require_full(*hosts: DockerHost) -> None:
    """Each address for containers is in use once, and a further container gets none."""
    assert sorted(address for host in hosts for address in used(host) if "." in address) == FOR_CONTAINERS
    for host in hosts:
        with pytest.raises(DockerError, match="weaveipam: exhausted"):
            host.docker(f"run --rm --network lan {IMAGE} sleep 0")
        wait_equal(host)


@pytest.mark.slow
def test_two_hosts_share_a_pool_through_kills_and_a_partition(build: Build, lab: Lab) -> None:
    """Containers ping each other and fill the range exactly, before and after each process was killed."""
    a, b = build("a", "b")
    for host in (a, b):
        host.docker(f"{CREATE} {OPTIONS} lan")
    assert run(a, "a1", "--ip 10.7.0.11 --mac-address 02:00:00:00:07:11")[0] == "10.7.0.11"
    for address in run(b, "b1"):
        a.docker(f"exec a1 ping -c 1 -w 30 {address}")
    b.daemon.wait(lambda: b.daemon.ask("GET", "/v1/cluster/history/a1")["entries"], "aware of the name")
    shown = forks.run("lookup", "10.7.0.11", "--socket", b.daemon.socket).stdout
    assert re.search(r"a1 +a ", shown), shown
    with pytest.raises(DockerError, match=r"in use by key docker/static/\w+ at a"):
        run(b, "same", "--ip 10.7.0.11")
    run(a, "a2")
    run(b, "b2")
    require_full(a, b)

    lab.cut("b")
    b.daemon.kill()
    b.docker("rm -f b2")
    b.driver.close()  # with the release in its queue
    b.daemon.start()
    b.daemon.wait_ready()
    reconcile(b)
    run(b, "b3")
    a.end(DOCKERD)
    a.end(CONTAINERD)
    a.start_dockerd()  # it stops the containers
    a.docker("start a1 a2")
    lab.heal("b")
    wait_alive(a, b)

    require_full(a, b)
    a.docker(f"exec a1 ping -c 1 -w 30 {b.addresses('lan')['b3'][0]}")
    a.docker("rm -f a1 a2")
    a.docker("network rm lan")
    run(b, "b4")
    run(b, "b5")
    require_full(b)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("docker-compose") is None, reason="needs apt-get install docker-compose")
def test_the_examples_of_the_page_work(build: Build) -> None:
    """All commands succeed, and `lookup` and `allocations` show what the page says."""
    (host,) = build("a")
    text = PAGE.read_text().replace("eth0", HOST_BRIDGE).replace("docker compose", "docker-compose")
    (compose,) = re.findall(r"```yaml\n(.*?)```", text, re.DOTALL)
    (host.directory / "compose.yaml").write_text(compose)
    script = "".join(re.findall(r"```sh\n(.*?)```", text, re.DOTALL))

    output = host.run(["bash", "-ec", f'weaveipam() {{ {shlex.join(WEAVEIPAM)} "$@"; }}\n{script}'])

    assert re.search(r"192.168.7.200 +(db|docker/static/\w+) +a ", output), output
    assert "gateway/docker/192.168.7.193" in output
    ((address,),) = host.addresses("a_lan").values()
    assert "default via 192.168.7.1 " in host.docker(f"exec {host.docker('ps -q')} ip route")
    assert allocated(host) == [address]
    assert int(address.rpartition(".")[2]) in {192, *range(194, 255)}


@pytest.mark.slow
@pytest.mark.parametrize(
    "dockerd", [pytest.param(DOCKERD, marks=pytest.mark.essential("docker")), NEW_DOCKERD], indirect=True
)
def test_a_running_container_keeps_its_address(build: Build) -> None:
    """A running container keeps its address after a late release, and regains it if an operator frees it."""
    (host,) = build("a")
    host.daemon.ask("POST", "/v1/pools", {"name": "near", "ranges": ["192.168.7.128/25"]})
    if host.docker("version --format {{.Server.Version}}") < "27":
        with pytest.raises(DockerError, match=r"Add --subnet 192\.168\.7\.128/25"):
            host.docker(f"{CREATE.replace('pods', 'near')} near")
    host.docker(f"{CREATE} lan")
    (address,) = run(host, "web")
    reconcile(host)

    call = {"PoolID": "default,pods,10.7.0.0/28,10.7.0.0/28", "Address": address}
    assert http_request(host.driver.socket, "POST", "/IpamDriver.ReleaseAddress", call) == {}
    assert run(host, "next") != [address]  # this waits until the release is over
    host.docker("rm -f next")
    wait_equal(host)

    host.daemon.ask("DELETE", f"/v1/allocations?address={address}")
    reconcile(host)
    assert allocated(host) == [address]
    host.docker("rm -f web")
    wait_equal(host)


@pytest.mark.slow
@pytest.mark.parametrize("dockerd", [NEW_DOCKERD], indirect=True)
def test_the_new_dockerd_uses_the_runc_of_its_suite(build: Build, dockerd: str) -> None:
    """Both dockerd and the shim of a container find the downloaded runc, instead of the machine's."""
    (host,) = build("a")
    runc = str(find_runc(dockerd))
    version = subprocess.check_output([runc, "--version"], text=True).split()[2]

    host.docker(f"run -d --name web --network none {IMAGE}")

    assert version in host.docker("version").split()
    pid = host.docker("inspect --format {{.State.Pid}} web")
    shim = host.run(["awk", "/^PPid/ { print $2 }", f"/proc/{pid}/status"])
    environ = dict(
        entry.partition("=")[::2] for entry in host.run(["cat", f"/proc/{shim}/environ"]).split("\0")
    )
    assert runc == shutil.which("runc", path=environ["PATH"])


@pytest.mark.slow
def test_a_restarted_container_is_reachable_immediately(build: Build) -> None:
    """
    A restarted container keeps its address, so its neighbour's ARP cache stays valid.

    The history shows the container's name.
    """
    (host,) = build("a")
    host.docker(f"{CREATE} {OPTIONS} lan")
    inherited = ""
    if host.docker("version --format {{.Server.Version}}") >= "28":
        # Containers inherit the unit's setting from the initial namespace, which a test must not change.
        (setting,) = re.findall(r"^ExecStartPre=.*sysctl -qw (.*)", UNIT.read_text(), re.MULTILINE)
        inherited = f"--sysctl {setting}"
    before = {"db": run(host, "db", f"--ip 10.7.0.14 {inherited}"), "web": run(host, "web", inherited)}
    run(host, "client")
    for name, addresses in before.items():
        host.docker(f"exec client ping -c 1 -w 30 {addresses[0]}")
        path = f"/v1/cluster/history/{name}"
        host.daemon.wait(lambda path=path: host.daemon.ask("GET", path)["entries"], "aware of the name")  # type: ignore[misc]

        host.docker(f"restart {name}")

        assert host.addresses("lan")[name] == addresses
        mac = host.docker(f"inspect -f {{{{.NetworkSettings.Networks.lan.MacAddress}}}} {name}")
        assert mac in host.docker(f"exec client ip neigh show {addresses[0]}")
        assert "released" in [entry["ended"] for entry in host.daemon.ask("GET", path)["entries"]]


@pytest.mark.slow
def test_containers_come_back_when_the_daemon_is_late(build: Build) -> None:
    """
    If the daemon starts late, a container with a restart policy regains its address.

    This works while another host is down, and stopped containers stay stopped.
    """
    host, other = build("a", "b")
    host.docker(f"{CREATE} lan")
    before = run(host, "web", "--restart always")
    run(host, "stopped", "--restart unless-stopped")
    host.docker("stop stopped")
    other.close()
    host.close()
    host.boot()
    host.driver.start(interval_s=3)
    host.start_dockerd()
    assert host.addresses("lan") == {}

    host.daemon.start()
    host.driver.wait_for("docker-started")

    assert host.addresses("lan") == {"web": before}
    wait_equal(host)


@pytest.mark.slow
def test_uninstall_waits_for_containers(build: Build) -> None:
    """Uninstalling keeps the store while dockerd shows a container, or is down while the store has one."""
    (host,) = build("a")
    host.docker(f"{CREATE} lan")
    run(host, "web")
    host.daemon.kill()
    data = shutil.copytree(host.directory / "data", host.directory / "var/lib/weaveipam")
    command = [*WEAVEIPAM, "uninstall", f"--root={host.directory}"]

    with pytest.raises(DockerError, match=r"from weaveipam: web\. Stop them first"):
        host.run([*command, "--force"])
    host.end(DOCKERD)
    with pytest.raises(DockerError, match="Start dockerd"):
        host.run(command)
    assert any(data.iterdir())
    host.run([*command, "--force"])
    assert not any(data.iterdir())


@pytest.mark.nightly
def test_a_network_is_created_while_the_other_host_is_off(build: Build) -> None:
    """
    A network can be created and start containers while another host is down.

    That host's auxiliary addresses are allocated when it returns.
    """
    a, b = build("a", "b")
    b.close()
    a.docker(f"{CREATE} --subnet 10.7.0.0/28 --aux-address low=10.7.0.2 --aux-address high=10.7.0.14 lan")
    assert run(a, "web")[0] not in {"10.7.0.2", "10.7.0.14"}
    assert a.driver.events("docker-gateway-waits")

    b.daemon.start()
    wait_alive(a, b)
    a.driver.close()
    a.driver.start(interval_s=1)
    keys = {"gateway/docker/10.7.0.2", "gateway/docker/10.7.0.14"}
    a.daemon.wait(lambda: keys <= {found["key"] for found in a.daemon.ask("GET", "/v1/allocations")}, "done")


@pytest.mark.nightly
@pytest.mark.parametrize("order", [*itertools.permutations(("daemon", "driver", "dockerd"))], ids="-".join)
def test_a_host_boots_in_any_order(build: Build, order: tuple[str, ...]) -> None:
    """After a power cut, the containers of a full range start again, and no address is left over."""
    (host,) = build("a")
    host.docker(f"{CREATE} {OPTIONS} lan")
    run(host, "c0", "--ip 10.7.0.11 --restart always")
    for name in ("c1", "c2", "c3"):
        run(host, name)
    host.close()

    host.boot()
    starts = {"daemon": host.daemon.start, "driver": host.driver.start, "dockerd": host.start_dockerd}
    with ThreadPoolExecutor() as lanes:
        started = []
        for name in order:
            started.append(lanes.submit(starts[name]))
            wait(started[-1:], timeout=4)  # dockerd answers only when the others are there
        for start in started:
            start.result()
    host.daemon.wait_ready()
    host.docker("start c0 c1 c2 c3")

    require_full(host)


@pytest.mark.nightly
def test_live_restore_keeps_addresses_and_a_stop_releases_them(build: Build) -> None:
    """Containers that outlive dockerd keep their allocations, and those it stops lose them immediately."""
    (host,) = build("a")
    host.docker(f"{CREATE} {OPTIONS} lan")
    run(host, "stopped")
    host.end(DOCKERD, signal.SIGTERM)
    host.daemon.wait(lambda: not allocated(host), "without allocations")

    host.start_dockerd("--live-restore")
    kept = run(host, "kept")
    run(host, "ended")
    host.end(DOCKERD)
    host.driver.close()
    host.driver.start(interval_s=1)
    host.driver.wait_for("docker-unchecked")
    host.start_dockerd("--live-restore")
    host.docker("rm -f ended")
    wait_equal(host)

    assert allocated(host) == sorted(kept)
    assert host.driver.events("docker-adopted") == []


@pytest.mark.nightly
def test_addresses_that_dockerd_does_not_release_are_collected(build: Build) -> None:
    """
    The driver collects the addresses that dockerd fails to release, also on bridge networks.

    Such leaks occur while the driver is down, and when a container gets IPv4 but no IPv6.
    """
    (host,) = build("a")
    host.docker("network create --ipam-driver weaveipam --ipam-opt pool=pods --ipv6 --subnet fd07::/64 lan")
    kept = run(host, "kept", "--ip6 fd07::7")
    with pytest.raises(DockerError, match="in use"):
        run(host, "half", "--ip6 fd07::7")
    run(host, "gone")
    host.driver.close()
    host.docker("rm -f gone")
    assert len(allocated(host)) > len(kept)

    reconcile(host)

    assert allocated(host) == sorted(kept)


@pytest.mark.nightly
def test_a_command_can_be_repeated_if_the_driver_was_killed_in_it(build: Build) -> None:
    """
    If the driver is killed during a Docker command, the error advises repeating the command.

    Dockerd's own retry cannot succeed, because it repeats the call without the body.
    """
    (host,) = build("a")
    host.docker(f"{CREATE} lan")
    reconcile(host)
    host.daemon.kill()
    host.daemon.socket.unlink()
    with ThreadPoolExecutor() as lanes, socket.socket(socket.AF_UNIX) as silent:
        silent.bind(str(host.daemon.socket))
        silent.listen()
        silent.settimeout(PATIENCE_S)
        started = lanes.submit(run, host, "web")
        with silent.accept()[0]:  # the driver has the call now
            host.driver.close()
        host.driver.start()
        with pytest.raises(DockerError, match="Repeat the command"):
            started.result()
    host.daemon.start()
    host.docker("start web")

    wait_equal(host)
