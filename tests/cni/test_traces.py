"""The traces of containers, as a daemon in a container sees them."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from cni.traces import scan_host

SCRIPT = """
mount -t tmpfs none /run && mkdir /run/netns && touch /run/netns/a /run/netns/other
mount -t tmpfs none /var && mkdir /var/run
exec "$0" -c '
from pathlib import Path
from cni.traces import scan_host
found = scan_host(Path("/none"), (), ["/var/run/netns/a", "/var/run/netns/b", "/run/netns/a"])
print(sorted(found.namespaces.items()), sorted(found.unknown_namespaces))'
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

    assert expected == scan_host(tmp_path, (), ()).new_results["net-c1-eth0"].netns


@pytest.mark.root
def test_the_hosts_run_directory_has_two_names() -> None:
    """Runtimes write /var/run, and the manifest mounts /run. Images without a link between them work too."""
    apart = ["unshare", "--mount", "--propagation", "private", "sh", "-c", SCRIPT, sys.executable]
    said = subprocess.run(apart, stdout=subprocess.PIPE, text=True, check=True).stdout

    expected = [("/run/netns/a", True), ("/var/run/netns/a", True), ("/var/run/netns/b", False)]
    assert f"{expected} ['/run/netns/other']\n" == said
