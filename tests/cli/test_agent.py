"""Real daemons as processes, with the real command line."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from cni.install import program_path
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import WEAVEIPAM, Process
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.client.sync_transport import Transport

HOME = Path(__file__).parents[2]
SERVES = "STATUS=ready"
"""The daemon sends this to systemd when it can allocate."""

pytestmark = pytest.mark.slow


class Agent:
    """A daemon with its own directory, on a loopback address."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.socket = directory / "run" / "api.sock"
        self.data = directory / "data"
        self.process: Process | None = None
        self.is_forked = True
        """Otherwise it has a new interpreter, with its own imports, hash seed and exit."""

    def command(self, *more: str) -> list[str]:
        """The command that starts the daemon."""
        base = ["agent", "--name", "n1", "--bind", "127.0.0.1:0", "--preset", "test", "--log-format", "json"]
        places = ["--data-dir", str(self.data), "--socket", str(self.socket)]
        return [*WEAVEIPAM, *base, *places, "--pool", "p=10.32.0.0/24", *more]

    def launch(self, *more: str, before: Sequence[str] = (), **environ: str) -> None:
        """Starts the daemon, and receives its messages for systemd from then on."""
        self._notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._notify.bind(str(self.directory / f"notify-{time.monotonic_ns()}"))
        self._notify.settimeout(PATIENCE_S)
        environ["NOTIFY_SOCKET"] = self._notify.getsockname()
        if self.is_forked and not before:
            self.process = forks.start(self.command(*more)[len(WEAVEIPAM) :], self.directory / "log", environ)
            return
        with (self.directory / "log").open("ab") as log:
            command = [*before, *self.command(*more)]
            self.process = subprocess.Popen(command, cwd=HOME, env=environ, stderr=log)

    def hear(self, line: str) -> list[str]:
        """Waits for this message to systemd, and returns all messages until then."""
        heard: list[str] = []
        while line not in heard:
            try:
                heard.append(self._notify.recv(1024).decode())
            except TimeoutError:
                pytest.fail(f"did not say {line} but {heard}:\n{self.log()}")
        return heard

    def start(self, *more: str) -> None:
        """Starts the daemon, and waits until it is ready."""
        self.launch(*more)
        self.hear(SERVES)

    def api(self, method: str, path: str, body: object = None) -> Any:
        """Returns the daemon's response to an HTTP request."""
        return Transport(str(self.socket)).ask(method, path, body)

    def kill(self) -> None:
        """Kills the daemon if it runs."""
        if self.process is not None:
            self._notify.close()
            self.process.kill()
            self.process.wait()

    def wait(self, holds: Callable[[], bool]) -> None:
        """Waits until a condition is true."""
        wait_until(holds, pause_s=0.05, details=self.log)

    def fails(self, *more: str) -> tuple[int, str]:
        """Exit status and standard error of a start that must fail."""
        ran = forks.run(*self.command(*more)[len(WEAVEIPAM) :], environ={}, directory=HOME)
        return ran.returncode, ran.stderr

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command with the socket of this daemon."""
        return forks.run("--socket", self.socket, *arguments)

    def ask(self, *arguments: str) -> Any:
        """The document of a command that must succeed."""
        ran = self.run(*arguments, "-o", "json")
        assert (0, "") == (ran.returncode, ran.stderr)
        return json.loads(ran.stdout)

    def end(self, number: signal.Signals) -> int:
        """The exit status after a signal."""
        assert self.process is not None
        self.process.send_signal(number)
        return self.process.wait(PATIENCE_S)

    def log(self) -> str:
        """The whole log of the daemon."""
        return (self.directory / "log").read_text()

    def events(self) -> list[str]:
        """The events in its log, in order."""
        return [json.loads(line)["event"] for line in self.log().splitlines()]


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[Agent]:
    """A daemon that does not run yet."""
    made = Agent(tmp_path)
    yield made
    made.kill()


def addresses(document: Any) -> list[str]:
    """The addresses of an allocation."""
    return [item["address"] for item in document["addresses"]]


@pytest.mark.essential("command")
def test_an_address_is_allocated_and_released(agent: Agent) -> None:
    """Each command that shows or changes an allocation works."""
    agent.is_forked = False
    agent.start()

    given = agent.ask("allocate", "--key", "web", "--pool", "p")
    assert given == agent.ask("allocate", "--key", "web")
    assert [given] == agent.ask("allocations")
    assert [given] == agent.ask("allocations", "--pool", "p")
    claimed = agent.ask("claim", "--key", "a/b c", "10.32.0.77")
    assert ["10.32.0.77"] == addresses(claimed)
    assert claimed == agent.ask("lookup", "10.32.0.77")["allocation"]
    assert "n1" == agent.ask("lookup", "a/b c")["owner"]
    block = agent.ask("allocate", "--key", "block", "--prefix-length", "28", "--durable")
    assert "/28" in block["addresses"][0]["range"]
    assert [claimed] == agent.ask("release", "--address", "10.32.0.77")["released"]
    assert [] == agent.ask("release", "--key", "a/b c")["released"]
    assert [17, 254] == [agent.ask("pools")[0][field] for field in ("used", "owned")]
    assert ["n1"] == [item["name"] for item in agent.ask("members")]
    # The release of a durable allocation splits the ring, until the daemon merges its runs again.
    assert {"n1"} == {run["owner"] for run in agent.ask("ring", "--family", "4")}


def test_an_allocation_with_a_ttl_ends(agent: Agent) -> None:
    """An allocation with a TTL shows its expiry time, and ends a second later unless it is renewed."""
    agent.start()
    agent.ask("claim", "--key", "long", "--ttl", "1m", "10.32.0.9")
    given = agent.ask("allocate", "--key", "short", "--ttl", "1s")
    assert (1, 1.0) == (given["ttl"], given["expires_in"])
    assert given["expires_at"].endswith("Z")
    until = time.monotonic() + PATIENCE_S
    while len(agent.ask("allocations")) > 1 and time.monotonic() < until:
        assert 60 == agent.ask("allocate", "--key", "long")["expires_in"]

    (left,) = agent.ask("allocations")
    assert ("long", 60) == (left["key"], left["ttl"])
    assert 50 < left["expires_in"] < 60
    assert "lease-expired" in agent.events()
    wide = agent.run("allocations", "-o", "wide").stdout
    assert left["expires_at"][:14] in wide
    assert "EXPIRES_AT" in wide


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("claim", "--key", "k", "10.32.0.1"), "in-use: "),
        (("claim", "--key", "k", "10.33.0.1"), "not-found: "),
        (("claim", "--key", "k", "10.32.0"), "invalid: address: "),
        (("claim", "--key", "taker", "10.32.0.2"), "conflict: "),
        (("allocate", "--key", "k", "--pool", "q"), "no-such-pool: "),
        (("allocate", "--key", "k", "--family", "6"), "invalid: "),
        (("allocate", "--key", "k", "--prefix-length", "8"), "exhausted: "),
        (("allocations", "--pool", "q"), "no-such-pool: "),
        (("lookup", "nobody"), "not-found: "),
        (("lookup", "10.99.0.1"), "not-found: "),
        (("ring", "--network", "blue"), "not-found: "),
    ],
)
def test_a_refusal_is_status_1_and_one_line(shared: Agent, arguments: tuple[str, ...], reason: str) -> None:
    """A rejected request exits with status 1, and prints one line with the stable reason and a message."""
    ran = shared.run(*arguments)

    assert (1, "", 1) == (ran.returncode, ran.stdout, len(ran.stderr.splitlines()))
    assert ran.stderr.startswith(f"weaveipam: {reason}")


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Agent]:
    """One daemon for all refusals, which change nothing. The key `taker` has 10.32.0.1."""
    made = Agent(tmp_path_factory.mktemp("shared"))
    made.start()
    assert ["10.32.0.1"] == addresses(made.ask("claim", "--key", "taker", "10.32.0.1"))
    yield made
    made.kill()


def test_a_killed_daemon_keeps_every_acknowledged_allocation(agent: Agent) -> None:
    """After kill -9 the daemon has the same identity and allocations, and replaces the old sockets."""
    agent.start()
    life = agent.api("GET", "/v1/status")["incarnation"]
    given = [agent.api("POST", "/v1/allocations", {"key": f"k{number}"}) for number in range(5)]
    agent.api("DELETE", "/v1/allocations/k0")
    agent.kill()
    assert agent.socket.exists()

    agent.start()

    assert life == agent.api("GET", "/v1/status")["incarnation"]
    assert given[1:] == agent.api("GET", "/v1/allocations")


def test_a_deletion_survives_a_reboot(agent: Agent) -> None:
    """A container that ends after the daemon has its address released, even if `/run` is emptied."""
    agent.start()
    call(agent, "ADD", "c1")
    call(agent, "ADD", "c2")
    agent.end(signal.SIGTERM)
    agent.kill()
    call(agent, "DEL", "c1")
    shutil.rmtree(agent.socket.parent)
    agent.start()

    agent.wait(lambda: [item["key"] for item in agent.api("GET", "/v1/allocations")] == ["cni/net/c2/eth0"])


def call(agent: Agent, verb: str, container: str) -> None:
    """Makes a call of a container runtime, which must succeed."""
    attachment = {"CNI_CONTAINERID": container, "CNI_IFNAME": "eth0", "CNI_NETNS": "/run/netns/x"}
    subprocess.run(
        [program_path()],
        env={
            "CNI_COMMAND": verb,
            "WEAVEIPAM_CNI_SOCKET": str(agent.socket.with_name("cni.sock")),
            **attachment,
        },
        input=b'{"cniVersion": "1.0.0", "name": "net", "ipam": {"type": "weaveipam"}}',
        stdout=subprocess.DEVNULL,
        check=True,
    )


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("loop", ["--uvloop", "--no-uvloop"])
def test_a_signal_ends_the_daemon(agent: Agent, number: signal.Signals, loop: str) -> None:
    """On a signal, the daemon exits with status 0, removes its sockets, and logs no error."""
    agent.is_forked = False
    agent.start(loop)

    assert 0 == agent.end(number)
    assert ["data", "name", "spool"] == sorted(
        {re.split("[-.]", path.name)[0] for path in agent.socket.parent.iterdir()}
    )
    # A new cluster makes a decision by itself, which can end while the daemon stops.
    assert "stopping" == [event for event in agent.events() if event != "decided"][-1]
    assert not {"internal-error"} & set(agent.events())


def waiting_request(agent: Agent) -> socket.socket:
    """The connection of an allocation that waits in the daemon, and may do so for longer than any test."""
    client, body = socket.socket(socket.AF_UNIX), b'{"key": "k"}'
    client.settimeout(PATIENCE_S)
    client.connect(str(agent.socket))
    head = (
        f"POST /v1/allocations?wait=3600 HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    )
    client.sendall(head.encode() + body)
    agent.wait(lambda: " 1 waiting" in agent.run("status").stdout)
    return client


@pytest.mark.parametrize("loop", ["--uvloop", "--no-uvloop"])
def test_waiting_requests_are_refused_when_the_daemon_ends(agent: Agent, loop: str) -> None:
    """On shutdown, the daemon rejects waiting requests, including those that wait for a cluster."""
    agent.launch(loop, "--join", "127.0.0.1:9", "--init", "observe")
    agent.wait(lambda: agent.run("status").returncode == 0)
    with waiting_request(agent) as client, socket.socket(socket.AF_UNIX) as idle:
        idle.connect(str(agent.socket))

        assert 0 == agent.end(signal.SIGTERM)

        answer = http.client.HTTPResponse(client)
        answer.begin()
        problem = json.load(answer)
    assert (503, "not-ready") == (answer.status, problem["type"])
    assert problem["detail"].startswith("the daemon has stopped")


@pytest.mark.parametrize("loop", ["--uvloop", "--no-uvloop"])
def test_a_killed_client_cancels_its_request(agent: Agent, loop: str) -> None:
    """Killing a client cancels its waiting request in the daemon."""
    agent.launch(loop, "--join", "127.0.0.1:9", "--init", "observe")
    agent.wait(lambda: agent.run("status").returncode == 0)

    waiting_request(agent).close()

    agent.wait(lambda: " 0 waiting" in agent.run("status").stdout)


def test_a_damaged_store_is_a_new_identity(agent: Agent) -> None:
    """A store without any readable record is set aside with an error in the log."""
    agent.start()
    before = agent.api("GET", "/v1/status")["incarnation"]
    agent.api("POST", "/v1/allocations", {"key": "k"})
    agent.kill()
    for file in agent.data.glob("weaveipam.db*"):
        file.write_bytes(b"\0" * file.stat().st_size)

    agent.start()

    assert agent.api("GET", "/v1/status")["incarnation"] > before
    assert [] == agent.api("GET", "/v1/allocations")
    lines = [json.loads(line) for line in agent.log().splitlines()]
    loud = [line for line in lines if line["level"] == "error"]
    assert ["store-set-aside", "new-incarnation"] == [line["event"] for line in loud]
    assert "not an SQLite database" in loud[0]["detail"]
    assert (agent.data / "weaveipam.db.corrupt-1").exists()


def test_a_failing_disk_ends_the_daemon(agent: Agent) -> None:
    """If the disk fails, the daemon exits with status 1 and a message, and has stored what it confirmed."""
    limited = ["sh", "-c", 'ulimit -f 300; exec "$@"', "sh"]  # no file over 150 KiB: stands for a full disk
    agent.launch(before=limited, PYTHONDONTWRITEBYTECODE="1")  # the limit would truncate cached modules
    agent.hear(SERVES)
    confirmed = set()
    # The write that fails can also be a timer's, so the next request is rejected or finds no daemon.
    with contextlib.suppress(DaemonError):
        for number in range(250):
            agent.api("POST", "/v1/allocations", {"key": f"k{number}"})
            confirmed.add(f"k{number}")
    assert agent.process is not None

    assert 1 == agent.process.wait(PATIENCE_S)
    assert "weaveipam: cannot write to the store" in agent.log()
    assert "Traceback" not in agent.log()
    agent.kill()
    agent.start()
    assert confirmed
    assert confirmed <= {allocation["key"] for allocation in agent.ask("allocations")}


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
def test_a_full_disk_refuses_requests_until_there_is_room(agent: Agent) -> None:
    """While the disk is full, requests are rejected with advice. The process then resumes without losses."""
    agent.data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", agent.data], check=True)
    try:
        agent.start()
        ballast = agent.data / "ballast"
        with contextlib.suppress(OSError), ballast.open("wb", buffering=0) as file:
            while file.write(b"x" * 4096):
                pass
        given = allocate_until_refused(agent)
        agent.wait(lambda: "disk-full" in agent.events())
        refused = agent.run("status")
        assert (1, True) == (refused.returncode, "free some space" in refused.stderr), refused.stderr
        assert given == keys_in_bundle(agent)

        ballast.unlink()
        agent.wait(lambda: agent.run("allocate", "--key", "later").returncode == 0)

        assert given | {"later"} <= {item["key"] for item in agent.ask("allocations")}
        agent.kill()
        agent.start()
        assert given | {"later"} <= {allocation["key"] for allocation in agent.ask("allocations")}
        assert ["disk-full", "disk-has-room"] == [
            event for event in agent.events() if event.startswith("disk")
        ]
        assert "store-cut" not in agent.events()
    finally:
        agent.kill()
        subprocess.run(["umount", agent.data], check=True)


def keys_in_bundle(agent: Agent) -> set[str]:
    """The keys with addresses in a support bundle, which has what is on the disk."""
    config, bundle = (str(agent.data.with_name(name)) for name in ("config.toml", "bundle.tar.gz"))
    Path(config).write_text(f'name = "n1"\ndata_dir = "{agent.data}"\n')
    assert agent.run("support-bundle", bundle, "--config", config).returncode == 0
    return {allocation["key"] for allocation in agent.ask("allocations", "--bundle", bundle)}


def allocate_until_refused(agent: Agent) -> set[str]:
    """The keys that got an address before the disk was full."""
    given: set[str] = set()
    while len(given) < 250:
        key = f"k{len(given)}"
        try:
            agent.api("POST", "/v1/allocations", {"key": key, "durable": True})
        except RefusedError as error:
            assert "free some space" in str(error)  # noqa: PT017 - which one is refused is not known
            break
        given.add(key)
    return given


def test_two_daemons_never_share_data_or_name(agent: Agent, tmp_path: Path) -> None:
    """A second daemon with the same data directory, name or socket is refused in one line."""
    agent.start()
    other = tmp_path / "other"

    same_data = agent.fails("--name", "n2", "--socket", str(other / "api.sock"))
    same_name = agent.fails("--data-dir", str(other))
    same_socket = agent.fails("--name", "n2", "--data-dir", str(other))

    for status, sentence in (same_data, same_name, same_socket):
        assert (1, 1) == (status, sum(line.startswith("weaveipam: ") for line in sentence.splitlines()))
        assert "Traceback" not in sentence
    assert "data directory" in same_data[1]
    assert "under the name 'n1'" in same_name[1]
    assert "another program listens" in same_socket[1]
    assert agent.api("GET", "/v1/status")["ready"]


def test_a_data_directory_belongs_to_one_name(agent: Agent) -> None:
    """A daemon with another name does not start with this data."""
    agent.start()
    agent.end(signal.SIGTERM)

    status, sentence = agent.fails("--name", "n2")

    assert 1 == status
    assert "--name n1" in sentence


def test_a_port_in_use_is_refused(agent: Agent) -> None:
    """If its port is in use, the daemon fails to start with a one-sentence error."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        status, sentence = agent.fails("--bind", f"127.0.0.1:{taken.getsockname()[1]}")
        http = agent.fails("--http", f"127.0.0.1:{taken.getsockname()[1]}")

    assert (1, 1) == (status, http[0])
    assert "cannot listen on 127.0.0.1" in sentence
    assert "cannot serve HTTP on 127.0.0.1" in http[1]
    assert "cluster-joined" not in http[1], "who cannot serve joins nothing"


def test_an_empty_token_is_replaced(agent: Agent) -> None:
    """An empty token file, which a power failure can leave behind, is replaced."""
    agent.data.mkdir()
    (agent.data / "http.token").touch()
    port = free_port()
    agent.start("--http", f"127.0.0.1:{port}")

    assert len((agent.data / "http.token").read_text()) > 40


def test_an_address_may_come_later(agent: Agent) -> None:
    """A daemon serves even if its host does not have the address in `bind` yet, and warns."""
    agent.start("--bind", "198.51.100.1:6783", "--http", "198.51.100.1:9090")

    assert agent.ask("allocate", "--key", "k")
    agent.wait(lambda: {"no-address", "no-http-address"} <= set(agent.events()))


def test_a_spool_that_is_no_directory_is_named(agent: Agent) -> None:
    """If the spool path is a file instead of a directory, the error includes the path."""
    agent.socket.parent.mkdir(parents=True, exist_ok=True)
    spool = agent.socket.with_name("spool")
    spool.touch()
    status, sentence = agent.fails()

    assert 1 == status
    assert f"File exists ({spool})" in sentence


def test_commands_reach_a_daemon_on_another_host(agent: Agent) -> None:
    """Commands reach a remote daemon on its HTTP port, with a token from a file or the environment."""
    port = free_port()
    agent.start("--http", f"127.0.0.1:{port}")
    file = agent.data / "http.token"

    def ask(*arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "weaveipam", "--host", f"127.0.0.1:{port}", *arguments]
        return subprocess.run(command, cwd=HOME, env=environ, capture_output=True, text=True, check=False)

    assert 0 == ask("allocate", "--key", "k", "--token-file", str(file)).returncode
    assert "k" in ask("allocations", "--all", WEAVEIPAM_TOKEN=file.read_text()).stdout
    for environ in ({}, {"WEAVEIPAM_TOKEN": "wrong"}):
        refused = ask("status", **environ)
        assert (1, 1) == (refused.returncode, len(refused.stderr.splitlines()))
        assert "--token-file" in refused.stderr


def test_tcp_needs_the_token_of_the_data_directory(agent: Agent) -> None:
    """The HTTP port requires the token from the data directory, except for health with `--http-public`."""
    port = free_port()
    agent.start("--http", f"127.0.0.1:{port}", "--http-public")
    token = (agent.data / "http.token").read_text().strip()

    def status(path: str, **headers: str) -> int:
        request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers=headers)
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:  # noqa: S310 - http, above
                return int(response.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code

    assert 0o600 == (agent.data / "http.token").stat().st_mode & 0o777
    assert [200, 401] == [status("/readyz"), status("/v1/status")]
    assert 200 == status("/v1/status", Authorization=f"Bearer {token}")


def test_the_daemon_raises_its_limit_of_open_files(agent: Agent) -> None:
    """The daemon raises its open file limit, because processes start with a lower limit than is allowed."""
    agent.launch(before=["sh", "-c", 'ulimit -Sn 300; ulimit -Hn 900; exec "$@"', "sh"])
    agent.hear(SERVES)
    assert agent.process is not None

    assert (900, 900) == resource.prlimit(agent.process.pid, resource.RLIMIT_NOFILE)


def test_only_the_owner_can_use_the_sockets(agent: Agent) -> None:
    """Both sockets have mode 0600, and the data directory 0700."""
    agent.start()

    modes = [
        item.stat().st_mode & 0o777 for item in (agent.socket, agent.socket.with_name("cni.sock"), agent.data)
    ]
    assert [0o600, 0o600, 0o700] == modes


@pytest.mark.parametrize("name", ["api.sock", "cni.sock"])
def test_a_daemon_without_its_socket_exits(agent: Agent, name: str) -> None:
    """A daemon whose socket was deleted exits with a status after which systemd restarts it."""
    agent.start()
    agent.socket.with_name(name).unlink()

    assert agent.process is not None
    assert 1 == agent.process.wait(PATIENCE_S)
    assert f"{name} was deleted" in agent.log()


def test_characters_outside_the_locale_are_escaped(agent: Agent) -> None:
    """Characters that the locale cannot encode are escaped, so that every response can be printed."""
    agent.start()
    command = [sys.executable, "-m", "weaveipam", "--socket", str(agent.socket), "allocate", "--key", "ü"]
    ran = subprocess.run(
        command,
        cwd=HOME,
        env={"PYTHONIOENCODING": "ascii", "PYTHONUTF8": "1"},
        capture_output=True,
        text=True,
        check=False,
        timeout=PATIENCE_S,
    )

    assert (0, "") == (ran.returncode, ran.stderr)
    assert "\\xfc" in ran.stdout


def test_systemd_hears_ready_before_there_is_a_cluster(agent: Agent) -> None:
    """The daemon notifies systemd before a cluster exists, so later services do not wait for peers."""
    agent.launch("--init", "seeds=n1,b,c", "--join", "127.0.0.1:9")

    assert [line for line in agent.hear("READY=1") if line.startswith("STATUS=not ready: ")]
    assert agent.api("GET", "/v1/status")["state"] == "forming"


def test_messages_to_systemd(agent: Agent) -> None:
    """The daemon reports when it can allocate, that it is alive, and that it stops."""
    agent.is_forked = False
    agent.launch(WATCHDOG_USEC="300000")
    assert "READY=1" in agent.hear(SERVES)
    assert agent.api("GET", "/readyz")["ready"]
    agent.hear("WATCHDOG=1")
    agent.end(signal.SIGTERM)

    assert "READY=1" not in agent.hear("STOPPING=1")


@pytest.mark.parametrize("init", ["seeds=a,b,c", "consensus=3"])
def test_three_daemons_form_a_cluster(init: str, tmp_path: Path) -> None:
    """Three daemons form a cluster with one ring, and allocate no address twice."""
    names = ("a", "b", "c")
    agents = [Agent(tmp_path / name) for name in names]
    endpoints = [f"127.0.0.1:{free_port()}" for _ in names]
    try:
        for made, name, bind in zip(agents, names, endpoints, strict=True):
            made.directory.mkdir()
            joins = [part for endpoint in endpoints if endpoint != bind for part in ("--join", endpoint)]
            made.is_forked = False
            made.launch("--name", name, "--bind", bind, "--init", init, *joins)
        for made in agents:
            made.hear(SERVES)
        given = [
            address
            for number in range(4)
            for made in agents
            for address in addresses(made.api("POST", "/v1/allocations", {"key": f"k{number}"}))
        ]
    finally:
        for made in agents:
            made.kill()

    assert 12 == len(set(given))


def test_check_lists_problems(tmp_path: Path) -> None:
    """Without problems the exit status is 0. A missing daemon is named, and the status is 4."""
    first, second = (Agent(tmp_path / name) for name in "ab")
    ports = free_port(), free_port()
    try:
        for made, name, port, other in ((first, "a", ports[0], ports[1]), (second, "b", ports[1], ports[0])):
            made.directory.mkdir()
            where = ("--bind", f"127.0.0.1:{port}", "--join", f"127.0.0.1:{other}")
            made.launch("--name", name, "--init", "seeds=a,b", *where)
        for made in (first, second):
            made.hear(SERVES)
        assert {"foreign": [], "lent": [], "twice": []} == first.ask("conflicts")
        assert "conflicts  none\n" == first.run("conflicts").stdout
        assert (0, "problems  none\n") == ((ran := first.run("check")).returncode, ran.stdout)
        second.kill()
        first.wait(lambda: first.run("check").returncode == 4)
        assert ["owner-away"] == [
            problem["kind"] for problem in json.loads(first.run("check", "-o", "json").stdout)
        ]
    finally:
        first.kill()
        second.kill()
