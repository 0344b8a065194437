"""Files in the encodings of common editors, with the real commands and a daemon."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cni.install import program_path
from simulations.testbeds.hosts import forks
from support.lone_daemon import lone_daemon
from weaveipam.errors import ConfigError

MARK = b"\xef\xbb\xbf"
CONFIG = """# node a, Zürich
name = "node-a"
bind = "10.0.0.11:6783"
join = ["node-b.example:6783", "node-c.example:6783"]
init = "seeds=node-a,node-b,node-c"

[[pool]]
name = "pods"
ranges = ["10.32.0.0/16"]
"""

pytestmark = pytest.mark.slow


@pytest.fixture
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The directory of a daemon with pools p (10.32.0.0/24) and tiny (10.33.0.0/28)."""
    directory = tmp_path_factory.mktemp("daemon")
    with lone_daemon(directory, "p=10.32.0.0/24,fd00::/64", "tiny=10.33.0.0/28"):
        run(directory, "claim", "--key", "first", "10.32.0.200").check_returncode()
        yield directory


def run(place: Path, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs a command with that daemon."""
    return forks.run("--socket", place / "api.sock", "-o", "json", *words)


def allocated(place: Path, key: str) -> list[str]:
    """The addresses of a key."""
    found = json.loads(run(place, "allocations").stdout)
    return [
        address["address"]
        for allocation in found
        if allocation["key"] == key
        for address in allocation["addresses"]
    ]


def add(place: Path, ipam: dict[str, Any]) -> dict[str, Any]:
    """Returns the CNI plugin's response to an ADD."""
    try:
        program = program_path()
    except ConfigError as error:
        pytest.skip(str(error))
    config = {"cniVersion": "1.0.0", "name": "pods", "type": "bridge", "ipam": {"type": "weaveipam", **ipam}}
    environ = {
        "CNI_COMMAND": "ADD",
        "CNI_CONTAINERID": "c1",
        "CNI_NETNS": "/run/netns/x",
        "CNI_IFNAME": "eth0",
        "CNI_PATH": "/opt/cni/bin",
        "WEAVEIPAM_CNI_SOCKET": str(place / "cni.sock"),
    }
    ran = subprocess.run(
        [program], env=environ, input=json.dumps(config).encode(), capture_output=True, check=False
    )
    answer: dict[str, Any] = json.loads(ran.stdout)
    return answer


def test_keys_in_any_letter_case(place: Path) -> None:
    """Keys of a CNI configuration are case-insensitive, as in host-local."""
    answer = add(
        place,
        {"Subnet": "10.32.0.128/26", "rangestart": "10.32.0.150", "Routes": [{"dst": "0.0.0.0/0"}]},
    )

    assert [{"address": "10.32.0.150/26", "gateway": "10.32.0.129"}] == answer["ips"]
    assert [{"dst": "0.0.0.0/0"}] == answer["routes"]


@pytest.mark.parametrize(
    ("ipam", "wrong", "nearest"),
    [
        ({"pool": "tiny"}, "pool", "pools"),
        (
            {"ranges": [[{"subnet": "10.32.0.128/26", "rangeStrat": "10.32.0.170"}]]},
            "rangeStrat",
            "rangeStart",
        ),
    ],
)
def test_unknown_keys_of_a_network_are_refused(
    place: Path, ipam: dict[str, Any], wrong: str, nearest: str
) -> None:
    """An unknown key in a network configuration is rejected, and the message suggests the intended key."""
    answer = add(place, ipam)

    assert 7 == answer["code"]
    assert wrong in answer["msg"]
    assert nearest in answer["msg"]


@pytest.mark.parametrize(
    ("content", "addresses"),
    [
        (b"10.32.0.48/28 KEY\n", [f"10.32.0.{number}" for number in range(48, 64)]),
        (MARK + b"10.32.0.10 KEY\n10.32.0.11 KEY\n", ["10.32.0.10", "10.32.0.11"]),
        (b"ip,name\r\n10.32.0.20,KEY\r\n10.32.0.21,KEY\r\n", ["10.32.0.20", "10.32.0.21"]),
        ("10.32.0.12 KEY\n10.32.0.13 KEY\n".encode("utf-16"), ["10.32.0.12", "10.32.0.13"]),
        (b"# in use\r10.32.0.14 KEY\r10.32.0.15 KEY\r", ["10.32.0.14", "10.32.0.15"]),
    ],
    ids=["block", "mark", "csv", "utf-16", "cr"],
)
def test_a_list_is_imported(place: Path, tmp_path: Path, content: bytes, addresses: list[str]) -> None:
    """A list of addresses is imported from any common encoding, and each address gets its key."""
    file, key = tmp_path / "list.txt", f"vm/{addresses[0]}"
    encoding = "utf-16-le" if content[:2] == b"\xff\xfe" else "utf-8"
    file.write_bytes(content.replace("KEY".encode(encoding), key.encode(encoding)))

    assert 0 == run(place, "import", "addresses", file).returncode
    assert addresses == allocated(place, key)


@pytest.mark.parametrize(
    ("content", "status", "said"),
    [
        (CONFIG.encode("utf-8-sig"), 0, ""),
        (CONFIG.encode("utf-16"), 2, "the file is UTF-16: save it as UTF-8"),
        (CONFIG.encode("cp1252"), 2, "line 1: not UTF-8; save the file as UTF-8"),
        (b"", 0, "warning: {} sets no option. Check"),
    ],
    ids=["mark", "utf-16", "cp1252", "empty"],
)
def test_a_configuration_is_checked(tmp_path: Path, content: bytes, status: int, said: str) -> None:
    """Valid files are accepted, wrong ones are refused with what to do, and empty ones cause a warning."""
    file = tmp_path / "config.toml"
    file.write_bytes(content)
    ran = run(tmp_path, "agent", "--config", file, "--check-config")

    assert (status, "" if status else "OK\n") == (ran.returncode, ran.stdout)
    assert said.format(file) in ran.stderr
    assert bool(said) == bool(ran.stderr)


@pytest.mark.parametrize(
    "content",
    [
        MARK + b'{"name":"red","ranges":["10.80.0.0/24"],"gateway":"10.80.0.1"}',
        b"name: red\nranges: [10.80.0.0/24]\n",
    ],
    ids=["json", "yaml"],
)
def test_a_pool_is_created(place: Path, tmp_path: Path, content: bytes) -> None:
    """A pool can be created from JSON with a byte order mark, or from YAML as `-o yaml` prints it."""
    file = tmp_path / "pool"
    file.write_bytes(content)
    ran = run(place, "pool", "create", "red", "--file", file)
    run(place, "pool", "delete", "red")

    assert 0 == ran.returncode
    assert ["10.80.0.0/24"] == json.loads(ran.stdout)["pool"]["ranges"]


def test_a_pool_with_a_wrong_key_is_refused(place: Path, tmp_path: Path) -> None:
    """A pool file with an unknown key is rejected, and the message suggests the intended key."""
    file = tmp_path / "pool.toml"
    file.write_text('name = "red"\nrange = "10.80.0.0/24"\n')

    assert (
        "there is no 'range'; did you mean ranges?"
        in run(place, "pool", "create", "red", "--file", file).stderr
    )


def test_a_key_ring_with_a_mark_is_read(tmp_path: Path) -> None:
    """The byte order mark is not part of the first key."""
    file = tmp_path / "keyring"
    file.write_bytes(MARK + b"plain\n")
    file.chmod(0o600)

    assert "OK\n" == run(tmp_path, "agent", "--keyring", file, "--check-config").stdout


def test_an_empty_file_of_host_local_is_an_address_in_use(place: Path, tmp_path: Path) -> None:
    """An empty host-local file counts as an address in use, because a power failure can empty it."""
    network = tmp_path / "pods"
    network.mkdir()
    (network / "10.32.0.180").write_text("bbbb\r\neth0")
    (network / "10.32.0.184").touch()
    (network / "lock").touch()

    assert 0 == run(place, "import", "host-local", network).returncode
    assert ["10.32.0.184"] == allocated(place, "imported/10.32.0.184")
    assert ["10.32.0.180"] == allocated(place, "cni/pods/bbbb/eth0")
