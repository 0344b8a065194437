"""The CNI binary with a daemon, without one, and with one that misbehaves."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cni.framing import AGAIN, HEAD, INPUT_BYTES_MAX, decode_request, encode_reply
from cni.install import program_path
from cni.netconf import VERSIONS
from simulations.testbeds.waiting import async_wait_until
from weaveipam.core.protocol.requests import Reason, Refusal

Conf = Callable[..., bytes]
TIMEOUT_S = 10
"""How long the program waits for the daemon, unless a test shortens that."""
SHORT = {"WEAVEIPAM_CNI_TIMEOUT_MS": "200"}

PARTS_OF = {
    "0.1.0": ("ADD", "DEL", "VERSION"),
    "0.2.0": ("ADD", "DEL", "VERSION"),
    "0.3.0": ("ADD", "DEL", "VERSION"),
    "0.3.1": ("ADD", "DEL", "VERSION"),
    "0.4.0": ("ADD", "CHECK", "DEL", "VERSION"),
    "1.0.0": ("ADD", "CHECK", "DEL", "VERSION"),
    "1.1.0": ("STATUS", "ADD", "CHECK", "GC", "DEL", "VERSION"),
}
"""The commands of each version, in the order of an attachment's life cycle."""


@asynccontextmanager
async def listening(host: Any, answer: Callable[[bytes], bytes | None]) -> Any:
    """A daemon that responds to a request with these bytes. With None, it never responds."""
    calls: list[bytes] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        calls.append(await reader.read(65536))
        reply = answer(calls[-1])
        if reply is None:
            await reader.read()
        else:
            writer.write(reply)
        writer.close()

    host.socket.parent.mkdir(exist_ok=True)
    server = await asyncio.start_unix_server(serve, host.socket)
    try:
        yield calls
    finally:
        server.close()


@pytest.mark.parametrize("version", VERSIONS)
async def test_all_commands_work_in_each_version(host: Any, conf: Conf, version: str) -> None:
    """For each command and version, the binary prints the daemon's output and exits with its status."""
    await host.serve()
    extra: dict[str, Any] = {"cni.dev/valid-attachments": [{"containerID": "c1", "ifname": "eth0"}]}
    for verb in PARTS_OF[version]:
        status, printed = await host.run(verb, conf(version, **extra))

        assert status == 0, printed
        if verb == "ADD":
            extra["prevResult"] = printed
            addresses = printed["ips"] if version >= "0.3.0" else [printed["ip4"], printed["ip6"]]
            assert (printed["cniVersion"], len(addresses)) == (version, 2)
        elif verb == "VERSION":
            assert (printed["cniVersion"], printed["supportedVersions"]) == (version, list(VERSIONS))
        else:
            assert printed is None
    assert host.allocator.held == {}


async def test_an_error_is_printed_with_its_status(host: Any) -> None:
    """A refusal is printed in the format of the specification, with exit status 1."""
    await host.serve()
    status, error = await host.run("ADD", CNI_CONTAINERID="", CNI_IFNAME="")

    assert (status, error["code"]) == (1, 4)
    assert error["msg"] == "CNI_CONTAINERID is missing; CNI_IFNAME is missing"


async def test_only_cni_variables_are_sent(host: Any) -> None:
    """The daemon gets the variables that start with CNI_, and the input, unchanged."""
    async with listening(host, lambda _: encode_reply(7, b"text")) as calls:
        status, _ = await run_raw(host, "ADD", b"\xff\0{", CNI_ARGS="A=b;C=\udcff", OTHER="x")

    call = decode_request(calls[0])
    assert (status, call.stdin, call.environ["CNI_ARGS"]) == (7, b"\xff\0{", "A=b;C=\udcff")
    assert sorted(call.environ) == [
        "CNI_ARGS",
        "CNI_COMMAND",
        "CNI_CONTAINERID",
        "CNI_IFNAME",
        "CNI_NETNS",
        "CNI_PATH",
    ]


async def test_resolv_conf_is_read_on_the_host(host: Any, conf: Conf, tmp_path: Path) -> None:
    """ADD sends the file in `ipam.resolvConf` with the unchanged input. Other commands do not."""
    file = tmp_path / "resolv.conf"
    file.write_bytes(b"nameserver 192.0.2.1\n# \xff")
    stdin = conf(ipam={"type": "weaveipam", "resolvConf": str(file)})
    async with listening(host, lambda _: encode_reply(0, b"{}")) as calls:
        for verb in ("ADD", "CHECK"):
            await host.run(verb, stdin)

    added, checked = (decode_request(call) for call in calls)
    assert added.environ["WEAVEIPAM_RESOLV_CONF"] == "nameserver 192.0.2.1\n# \udcff"
    assert not [name for name in checked.environ if name.startswith("WEAVEIPAM")]
    assert added.stdin == checked.stdin == stdin


@pytest.mark.parametrize(
    ("kind", "problem"),
    [
        ("missing", "No such file or directory"),
        ("directory", "it is not a regular file"),
        ("pipe", "it is not a regular file"),
        ("long", "it exceeds 32 KiB"),
        ("binary", "it contains NUL bytes: save it as UTF-8 text"),
    ],
)
async def test_a_resolv_conf_that_cannot_be_read(
    host: Any, conf: Conf, tmp_path: Path, kind: str, problem: str
) -> None:
    """If `resolvConf` cannot be read, the daemon gets the reason, and decides whether the file is needed."""
    file = tmp_path / kind
    if kind == "directory":
        file.mkdir()
    elif kind == "pipe":
        os.mkfifo(file)
    elif kind != "missing":
        file.write_bytes(b"#" * (32 << 10) + b"#" if kind == "long" else b"search a\0CNI_IFNAME=x")
    async with listening(host, lambda _: encode_reply(0, b"{}")) as calls:
        await host.run("ADD", conf(ipam={"type": "weaveipam", "resolvConf": str(file)}))

    own = {name: value for name, value in decode_request(calls[0]).environ.items() if "RESOLV" in name}
    assert own == {"WEAVEIPAM_RESOLV_CONF_ERROR": problem}


async def run_raw(host: Any, verb: str, stdin: bytes, **more: str) -> tuple[int, bytes]:
    """The exit status and output of the binary."""
    process = await asyncio.create_subprocess_exec(
        host.program,
        env={
            "CNI_COMMAND": verb,
            "CNI_CONTAINERID": "c1",
            "CNI_NETNS": "/x",
            "CNI_IFNAME": "eth0",
            "CNI_PATH": "/x",
            "WEAVEIPAM_CNI_SOCKET": str(host.socket),
            **more,
        },
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    output, _ = await process.communicate(stdin)
    assert process.returncode is not None
    return process.returncode, output


@pytest.mark.parametrize(
    ("verb", "code"), [("ADD", 11), ("CHECK", 11), ("GC", 11), ("STATUS", 50), ("WHAT", 4)]
)
async def test_without_a_daemon(host: Any, conf: Conf, verb: str, code: int) -> None:
    """Without a daemon, the error is in the version of the caller, and explains what to do."""
    status, error = await host.run(verb, conf("0.4.0"), **SHORT)

    assert (status, error["code"], error["cniVersion"], bool(error["details"])) == (1, code, "0.4.0", True)


async def test_check_without_a_daemon_passes_at_once(host: Any, conf: Conf) -> None:
    """CHECK passes immediately without a daemon, because CRI-O replaces pods that fail it when it starts."""
    async with asyncio.timeout(2):
        assert (await host.run("CHECK", conf("0.4.0", prevResult={"ips": []})))[0] == 0


async def test_versions_without_a_daemon(host: Any, conf: Conf) -> None:
    """VERSION prints the same with and without a daemon."""
    alone = [await host.run("VERSION", stdin) for stdin in (conf("0.3.1"), b"", b"{}")]
    await host.serve()

    assert alone == [await host.run("VERSION", stdin) for stdin in (conf("0.3.1"), b"", b"{}")]


async def test_status_without_a_daemon_fails_at_once(host: Any, conf: Conf) -> None:
    """STATUS fails immediately without a daemon, because runtimes call it every few seconds."""
    async with asyncio.timeout(2):
        assert (await host.run("STATUS", conf("1.1.0")))[1]["code"] == 50


async def test_deletions_without_a_daemon_are_recorded_and_carried_out(host: Any, conf: Conf) -> None:
    """Without a daemon, DEL succeeds, and the spool has the bytes that the daemon would have received."""
    await host.serve()
    for container in ("c1", "c2", "c3"):
        await host.run("ADD", container=container)
    await host.stop()
    results = [await host.run("DEL", conf(), container) for container in ("c1", "c2")]
    names = host.drafts()
    calls = [decode_request((host.spool / name).read_bytes()) for name in names]

    assert results == [(0, None), (0, None)]
    assert [("DEL", "c1"), ("DEL", "c2")] == [
        (call.environ["CNI_COMMAND"], call.environ["CNI_CONTAINERID"]) for call in calls
    ]
    assert all(call.stdin == conf() for call in calls)
    assert [(host.spool / name).stat().st_mode & 0o7777 for name in names] == [0o600, 0o600]

    await host.serve()
    await host.run("STATUS", conf("1.1.0"))
    assert (list(host.allocator.held), host.drafts()) == (["cni/net/c3/eth0"], [])


async def test_deletions_survive_a_reboot(host: Any, conf: Conf) -> None:
    """Deletions after the stop of the daemon are carried out even if a reboot empties /run."""
    await host.serve()
    for container in ("c1", "c2"):
        await host.run("ADD", container=container)
    await host.stop()
    assert await host.run("DEL") == (0, None)
    shutil.rmtree(host.socket.parent)

    await host.serve()
    await host.run("STATUS", conf("1.1.0"))
    assert (list(host.allocator.held), host.drafts()) == (["cni/net/c2/eth0"], [])


async def test_a_link_that_leads_nowhere_loses_no_deletion(host: Any, conf: Conf) -> None:
    """If the binary cannot write to the daemon's disk, it records the deletion beside the socket."""
    await host.serve()
    await host.run("ADD")
    await host.run("ADD", container="c2")
    shutil.rmtree(host.disk.parent)
    host.allocator.responses = [Refusal(Reason.NOT_READY, "soon")]
    assert await host.run("DEL") == (0, None)
    fallback = host.spool.with_name("spool.local")
    assert len(list(fallback.glob("*.del"))) == 1

    await host.run("STATUS", conf("1.1.0"))
    assert (list(host.allocator.held), list(fallback.glob("*"))) == (["cni/net/c2/eth0"], [])


async def test_the_spool_is_created_if_needed(host: Any, conf: Conf, tmp_path: Path) -> None:
    """The first deletion before any daemon creates its directories. Only the owner can use the spool."""
    path = tmp_path / "a" / "b" / "cni.sock"
    ipam = {"type": "weaveipam", "socket": str(path)}

    assert await host.run("DEL", conf(ipam=ipam)) == (0, None)
    assert len(list((path.parent / "spool").glob("*.del"))) == 1
    assert (path.parent / "spool").stat().st_mode & 0o7777 == 0o700


async def test_a_deletion_that_cannot_be_recorded_fails(host: Any) -> None:
    """DEL fails if the deletion cannot be recorded anywhere."""
    host.socket.parent.mkdir()
    host.spool.write_text("in the way")
    status, error = await host.run("DEL")

    assert (status, error["code"], "spool" in error["msg"]) == (1, 11, True)


@pytest.mark.slow
async def test_a_daemon_that_never_answers(host: Any) -> None:
    """If the daemon never responds, ADD times out with error 11, and DEL is recorded."""
    async with listening(host, lambda _: None), asyncio.timeout(TIMEOUT_S):
        added = await host.run("ADD", **SHORT)
        deleted = await host.run("DEL", **SHORT)

    assert (added[0], added[1]["code"], deleted) == (1, 11, (0, None))
    assert len(host.drafts()) == 1


@pytest.mark.parametrize(
    "reply",
    [
        b"",
        b"wip1",
        HEAD.pack(b"wip2", 0, 0),
        HEAD.pack(b"wip1", AGAIN + 1, 0),
        HEAD.pack(b"wip1", 0, 2**32 - 1),
        HEAD.pack(b"wip1", 0, 5) + b"cut",
        encode_reply(AGAIN, b""),
    ],
)
async def test_an_invalid_reply(host: Any, reply: bytes) -> None:
    """An incomplete or invalid reply counts as no reply."""
    async with listening(host, lambda _: reply) as calls:
        added = await host.run("ADD", **SHORT)
        attempts = len(calls)
        deleted = await host.run("DEL", **SHORT)

    assert (added[0], added[1]["code"], deleted) == (1, 11, (0, None))
    assert attempts > 1
    assert (len(calls), len(host.drafts())) == (attempts + 1, 1)


async def test_a_busy_daemon_is_asked_again(host: Any) -> None:
    """A call that gets AGAIN is repeated until it is served."""
    replies = [encode_reply(AGAIN, b""), b"", encode_reply(0, b"{}")]
    async with listening(host, lambda _: replies.pop(0)):
        assert await host.run("ADD") == (0, {})


async def test_an_add_waits_for_the_daemon_to_start(host: Any) -> None:
    """ADD repeats its attempts to connect, so a restart of the daemon causes no error."""
    running = asyncio.ensure_future(host.run("ADD"))
    host.socket.parent.mkdir()
    async with listening(host, lambda _: b"") as attempts:
        await async_wait_until(lambda: len(attempts) > 0)
    host.socket.unlink(missing_ok=True)
    await host.serve()

    assert (await running)[0] == 0


@pytest.mark.slow
async def test_many_at_once(host: Any) -> None:
    """Calls for different containers at the same time get different addresses."""
    await host.serve(connections_max=8)
    results = await asyncio.gather(*(host.run("ADD", container=f"c{number}") for number in range(24)))

    assert {status for status, _ in results} == {0}
    assert len({result["ips"][0]["address"] for _, result in results}) == 24


@pytest.mark.parametrize(
    "config",
    [
        '{"ipam": {"socket": "%s"}}',
        '{"ipam"\n:\t{ "socket"  :  "%s" } }',
        '{"socket": "/outer", "ipam": {"socket": "%s"}, "socket": "/outer"}',
        '{"a": "socket", "b": "\\"socket\\": \\"/x\\"", "ipam": {"type": "socket", "socket": "%s"}}',
    ],
)
async def test_the_configuration_names_the_socket(host: Any, config: str) -> None:
    """`ipam.socket` overrides the environment."""
    await host.serve()
    for path in (str(host.socket), str(host.socket).replace("/", "\\/")):
        status, output = await run_raw(
            host, "VERSION", (config % path).encode(), WEAVEIPAM_CNI_SOCKET="/gone"
        )
        assert (status, b"supportedVersions" in output) == (0, True)
        status, output = await run_raw(
            host, "ADD", (config % path).encode(), WEAVEIPAM_CNI_SOCKET="/gone", **SHORT
        )
        assert json.loads(output)["msg"].startswith("name: "), "the daemon answers"


@pytest.mark.parametrize("path", ["/" + "x" * 107, "/a\\u0000b"])
async def test_an_invalid_path_of_a_socket(host: Any, path: str) -> None:
    """An invalid socket path is error 7, and no other path is tried."""
    status, output = await run_raw(host, "DEL", f'{{"ipam": {{"socket": "{path}"}}}}'.encode())

    assert (status, json.loads(output)["code"]) == (1, 7)


async def test_the_hosts_own_namespace_is_refused(host: Any) -> None:
    """ADD into the binary's own namespace is error 8, unless it is allowed."""
    await host.serve()
    own = {"CNI_NETNS": "/proc/self/ns/net"}

    assert (await host.run("ADD", **own))[1]["code"] == 8
    assert (await host.run("ADD", CNI_NETNS_OVERRIDE="1", **own))[0] == 0
    assert (await host.run("DEL", **own))[0] == 0


async def test_large_configurations(host: Any, conf: Conf) -> None:
    """A configuration can have 1 MiB. A longer one is error 5."""
    await host.serve()
    base = len(conf(pad=""))
    most = conf(pad="x" * (INPUT_BYTES_MAX - base))
    status, printed = await host.run("ADD", most)

    assert (len(most), status, len(printed["ips"])) == (INPUT_BYTES_MAX, 0, 2)
    status, error = await host.run("ADD", most + b" ")
    assert (status, error["code"]) == (1, 5)


def test_large_variables(program: Path) -> None:
    """Variables that do not fit into a request are error 4."""
    env = {"CNI_COMMAND": "ADD", "CNI_ARGS": "x" * (64 << 10)}
    done = subprocess.run([program], env=env, stdin=subprocess.DEVNULL, capture_output=True, check=False)

    assert json.loads(done.stdout)["code"] == 4


def test_without_a_command_the_program_introduces_itself(program: Path) -> None:
    """Without a command, the binary prints its name and the supported versions on standard error."""
    for env in ({}, {"CNI_COMMAND": ""}):
        done = subprocess.run([program], env=env, check=True, capture_output=True)

        assert (done.stdout, ", ".join(VERSIONS).encode() in done.stderr) == (b"", True)


def test_closed_descriptors(program: Path) -> None:
    """Without standard input, ADD is error 5. VERSION needs none."""
    for verb, expected in (("ADD", b'"code":5'), ("VERSION", b"supportedVersions")):
        script = f"CNI_COMMAND={verb} WEAVEIPAM_CNI_SOCKET=/gone {program} <&- 2>&-"
        done = subprocess.run(["sh", "-c", script], check=False, capture_output=True)
        assert expected in done.stdout


def test_a_full_output_is_no_success(program: Path) -> None:
    """If the result cannot be written, the exit status is not 0, and no signal ends the binary."""
    reader, writer = os.pipe()
    os.close(reader)
    done = subprocess.run([program], env={"CNI_COMMAND": "VERSION"}, input=b"", stdout=writer, check=False)
    os.close(writer)

    assert done.returncode == 1


INPUTS = st.lists(
    st.one_of(
        st.binary(max_size=20),
        st.sampled_from(
            [
                b'"socket"',
                b'"ipam"',
                b'"cniVersion"',
                b":",
                b'"',
                b"\\",
                b'"/nowhere/cni.sock"',
                b"{",
                b" ",
                b'"1.0.0"',
            ]
        ),
    ),
    max_size=12,
).map(b"".join)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(INPUTS)
@pytest.mark.native
def test_any_input_is_survived(stdin: bytes) -> None:
    """For any input, the binary exits normally and prints one JSON object."""
    done = subprocess.run(
        [program_path()],
        env={"CNI_COMMAND": "STATUS", "WEAVEIPAM_CNI_SOCKET": "/nowhere/cni.sock"},
        input=stdin,
        check=False,
        capture_output=True,
    )

    assert done.returncode == 1
    assert json.loads(done.stdout)["code"] in (7, 50)


async def test_a_chained_plugin_returns_the_previous_result(host: Any) -> None:
    """Without `ipam`, the binary needs no daemon, and returns the previous result with any interfaces."""
    interfaces = [{"name": "none0", "mac": "0a:00:00:00:00:01"}, {"name": "eth0", "sandbox": "/x"}]
    for named in ([], interfaces[1:], interfaces):
        result = {"cniVersion": "0.4.0", "interfaces": named}
        chained = {"cniVersion": "0.4.0", "name": "net", "type": "weaveipam", "prevResult": result}
        stdin = json.dumps(chained).encode()
        assert (0, result) == await host.run("ADD", stdin)
        for verb in ("CHECK", "DEL", "GC", "STATUS"):
            assert (0, None) == await host.run(verb, stdin)

    assert [] == host.drafts()


async def test_a_plugin_without_ipam_is_not_the_main_one(host: Any) -> None:
    """Used as the main plugin without `ipam`, the binary fails and explains where to put the plugin."""
    status, error = await host.run("ADD", b'{"cniVersion": "0.4.0", "name": "net", "type": "weaveipam"}')

    assert (1, 7, "0.4.0") == (status, error["code"], error["cniVersion"])
    assert error["details"] == "place it behind the main plugin, or give it as the type of ipam"


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_skip_dad_never_changes_the_host(program: Path, tmp_path: Path) -> None:
    """An ADD with `skipDad` into the host's own namespace leaves duplicate address detection on."""
    setting = "cat /proc/sys/net/ipv6/conf/default/accept_dad"
    ipam = {"type": "weaveipam", "socket": f"{tmp_path}/none.sock", "skipDad": True}
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", f"{setting}; {program}; {setting}"],
        input=json.dumps({"cniVersion": "0.4.0", "name": "net", "type": "ptp", "ipam": ipam}),
        env={**os.environ, **SHORT, "CNI_COMMAND": "ADD", "CNI_NETNS": "/proc/self/ns/net"},
        capture_output=True,
        text=True,
        check=True,
    )
    before, _, after = done.stdout.splitlines()
    assert before == after == "1"
