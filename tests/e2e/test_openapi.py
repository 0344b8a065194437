"""`openapi.json` describes a real daemon."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.lone_daemon import lone_daemon
from support.loopback import own_host
from support.openapi import DOCUMENT, closed

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[2]
SETTINGS = """
[parameters]
"query.wait" = 0.1
[checks]
enabled = false
not_a_server_error = { enabled = true, expected-statuses = ["2xx", "4xx", "503"] }
status_code_conformance.enabled = true
content_type_conformance.enabled = true
response_headers_conformance.enabled = true
response_schema_conformance.enabled = true
negative_data_rejection.enabled = true
"""
PROGRAM = """
import sys
from weaveipam_client import AuthenticatedClient
from weaveipam_client.api.allocations import allocate
from weaveipam_client.models import AllocationRequest

client = AuthenticatedClient(sys.argv[1], token=sys.argv[2])
print(allocate.sync(client=client, body=AllocationRequest(key="generated")).addresses[0].address)
assert "weaveipam" not in sys.modules
"""


class Served(NamedTuple):
    """A daemon, and its TCP port."""

    daemon: Daemon
    url: str
    token: str


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    """A daemon with an allocation, which also listens on loopback."""
    endpoint, config = f"{own_host(91)}:6784", tmp_path / "config.toml"
    config.write_text(f'http = "{endpoint}"\n')
    with lone_daemon(tmp_path / "n1", "pods=10.32.0.0/24,fd00::/64", config=config) as daemon:
        daemon.ask("POST", "/v1/allocations", {"key": "vm-1", "family": "dual", "ttl": 3600})
        yield Served(daemon, f"http://{endpoint}", (tmp_path / "n1/data/http.token").read_text().strip())


def python(directory: Path, *arguments: str) -> str:
    """The output of Python, which must succeed. It gets no proxy or other setting from the environment."""
    environ = {"PATH": os.environ["PATH"]}
    done = subprocess.run(
        [sys.executable, *arguments], cwd=directory, env=environ, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.sources
def test_the_file_is_current() -> None:
    """`make generate` would change nothing."""
    assert "" == python(ROOT, "-m", "tools.openapi", "--check")


@pytest.mark.skipif(find_spec("schemathesis") is None, reason="schemathesis is not installed")
@pytest.mark.parametrize(
    ("phases", "examples"),
    [("examples,fuzzing", 8), pytest.param("examples,coverage,fuzzing", 25, marks=pytest.mark.nightly)],
)
def test_all_answers_are_described(served: Served, tmp_path: Path, phases: str, examples: int) -> None:
    """No response is a 500 or violates the OpenAPI document, and requests that violate it are rejected."""
    (tmp_path / "openapi.json").write_text(json.dumps(closed(DOCUMENT)))
    (tmp_path / "schemathesis.toml").write_text(SETTINGS)

    output = python(
        tmp_path,
        *("-m", "schemathesis.cli", "run", "openapi.json", "--url", served.url, "--no-color", "--no-shrink"),
        *("--header", f"Authorization: Bearer {served.token}", "--phases", phases, "--seed", "1"),
        *("--max-examples", str(examples), "--generation-database", "none", "--suppress-health-check", "all"),
    )

    assert f"Tested: {sum(map(len, DOCUMENT['paths'].values()))}" in output, output
    served.daemon.assert_running()


@pytest.mark.skipif(
    find_spec("openapi_python_client") is None, reason="openapi-python-client is not installed"
)
def test_a_generated_client_allocates(served: Served, tmp_path: Path) -> None:
    """A client generated only from the document that the daemon serves can allocate an address."""
    assert served.daemon.ask("GET", "/v1/openapi.json") == DOCUMENT
    (tmp_path / "openapi.json").write_text(json.dumps(DOCUMENT))
    (tmp_path / "generator.yaml").write_text("post_hooks: []\n")
    python(
        tmp_path,
        *("-m", "openapi_python_client", "generate", "--path", "openapi.json", "--meta", "none"),
        *("--config", "generator.yaml", "--fail-on-warning"),
    )

    address = python(tmp_path, "-c", PROGRAM, served.url, served.token).strip()

    assert served.daemon.ask("GET", f"/v1/lookup/{address}")["allocation"]["key"] == "generated"
