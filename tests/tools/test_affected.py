"""`make test-changed` selects the tests that are closest to a change."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tools.affected import ROOT, changed_files, nearby_tests, own_tests

pytestmark = pytest.mark.sources

ALL = {str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("test_*.py")}


@pytest.mark.parametrize(
    ("changed", "included"),
    [
        pytest.param(
            "weaveipam/controller/nodes/removal.py", "controller/nodes/test_controller", id="mirror"
        ),
        pytest.param("cni/native/veth.c", "cni/test_shim", id="parent of a missing mirror"),
        pytest.param("weaveipam/routing/check/findings.py", "routing/services/test_calico", id="importer"),
        pytest.param("weaveipam/core/access.py", "core/requests/test_query_cache", id="rules of access"),
        pytest.param(
            "weaveipam/core/protocol/kept_out.py", "controller/pools/test_derived", id="no own test"
        ),
        pytest.param("docs/python.md", "client/test_public_api", id="reader of a page"),
        pytest.param("tests/ring/test_space.py", "ring/test_space", id="test"),
        pytest.param("tests/cni/conftest.py", "cni/test_shim", id="fixture"),
        pytest.param("tests/lib/support/holding.py", "routing/services/test_responder", id="helper"),
        pytest.param("weaveipam/core/README.md", "architecture/test_links", id="always"),
    ],
)
def test_a_change_selects_nearby_tests(changed: str, included: str) -> None:
    """Tests are selected by their directory and by what they use, and unrelated tests are not."""
    selected = nearby_tests([changed])

    assert f"tests/{included}.py" in selected
    assert "tests/ring/test_ring.py" in ALL.difference(selected)


@pytest.mark.parametrize("changed", ["weaveipam/core/protocol/values.py", "Makefile", "tests/conftest.py"])
def test_a_central_file_selects_few_tests(changed: str) -> None:
    """A file that can affect every test still selects a small part of them."""
    assert 0 < len(nearby_tests([changed])) < len(ALL) / 8


def test_slow_tests_run_only_for_their_own_module() -> None:
    """Slow tests run if their file has changed or is named after a changed module, unless it was deleted."""
    changed = ["ring/space.py", "tests/cni/test_shim.py", "tests/cni/test_deleted.py", "docs/faq.md"]

    assert own_tests(changed) == ["tests/cni/test_shim.py", "tests/ring/test_space.py"]


def test_no_change_selects_no_test() -> None:
    """Not even the tests of the sources' rules run if nothing has changed."""
    assert nearby_tests([]) == []


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_renamed_and_untracked_files_count(tmp_path: Path) -> None:
    """A renamed file counts under both names, and a new file counts before it is added."""
    script = (
        "git init; echo a > old; git add old; git -c user.name=a -c user.email=a@example.org commit -m a; "
        "git mv old moved; touch 'a new file'"
    )
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)

    assert {"old", "moved", "a new file"} == set(changed_files("HEAD", tmp_path))
