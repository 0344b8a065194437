"""The traces of containers, as a daemon in a container sees them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cni.traces import Sighting, look_at, read_results

SCRIPT = """
mount -t tmpfs none /run && mkdir /run/netns && touch /run/netns/a
mount -t tmpfs none /var && mkdir /var/run
exec "$0" -c '
from cni.traces import look_at
found = [look_at(path) for path in ("/run/netns/a", "/var/run/netns/a", "/var/run/netns/b")]
print([it.created_at is not None for it in found], len({it.directory for it in found}))'
"""


@pytest.mark.parametrize(
    ("more", "expected"),
    [
        ({"netns": "/run/netns/a"}, "/run/netns/a"),
        (
            {"result": {"interfaces": [{"name": "veth1"}, {"name": "eth0", "sandbox": "/run/netns/a"}]}},
            "/run/netns/a",
        ),
        ({"netns": 7, "result": {"interfaces": [1, {"sandbox": 2}]}}, ""),
        ({"result": []}, ""),
        ({}, ""),
    ],
)
def test_the_namespace_of_a_cached_result(tmp_path: Path, more: dict[str, Any], expected: str) -> None:
    """The namespace is also read from the plugin's result, the only place where containerd 1 stores it."""
    about = {"kind": "cniCacheV1", "containerId": "c1", "ifName": "eth0", "networkName": "net"}
    (tmp_path / "net-c1-eth0").write_text(json.dumps({**about, **more}))

    assert expected == read_results(tmp_path).namespaces["c1"]


@pytest.mark.root
def test_the_hosts_run_directory_has_two_names() -> None:
    """Runtimes write /var/run, and the manifest mounts /run. Images without a link between them work too."""
    apart = ["unshare", "--mount", "--propagation", "private", "sh", "-c", SCRIPT, sys.executable]
    said = subprocess.run(apart, stdout=subprocess.PIPE, text=True, check=True).stdout

    assert "[True, True, False] 1\n" == said


def test_the_daemons_own_namespace_is_no_sandbox() -> None:
    """In a private PID namespace, the process ID of a sandbox can be that of a process of the daemon."""
    assert Sighting() == look_at(f"/proc/{os.getpid()}/ns/net")
