"""`make test-changed` selects the tests that a change can affect."""

from __future__ import annotations

import fnmatch
import shutil
import subprocess
from pathlib import Path

import pytest

from tools.affected import AFFECTED, ROOT, affected_tests, changed_files

pytestmark = pytest.mark.sources

ALL = sorted(str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("test_*.py"))


@pytest.mark.parametrize(
    ("changed", "included", "excluded"),
    [
        ("weaveipam/controller/nodes/removal.py", "controller/nodes/test_controller", "e2e/test_veth"),
        ("weaveipam/cli/history.py", "e2e/test_history", "e2e/test_backup"),
        ("weaveipam/core/README.md", "architecture/test_links", "ring/test_ring"),
        ("tests/ring/test_space.py", "ring/test_space", "ring/test_ring"),
        ("tests/cni/conftest.py", "cni/test_shim", "ring/test_ring"),
        ("tests/lib/support/kubernetes_page.py", "e2e/test_helm", "ring/test_ring"),
        ("tests/lib/support/loopback.py", "controller/test_free_list", "ring/test_ring"),
    ],
)
def test_a_local_change_selects_some_tests(changed: str, included: str, excluded: str) -> None:
    """Tests are selected by the table, by their directory, and by the helpers and fixtures that they use."""
    selected = affected_tests([changed])

    assert f"tests/{included}.py" in selected
    assert f"tests/{excluded}.py" in {*ALL} - {*selected}


@pytest.mark.parametrize("changed", ["ring/space.py", "weaveipam/new/a.py", "Makefile", "tests/conftest.py"])
def test_any_other_change_selects_all_tests(changed: str) -> None:
    """A file that the table does not know can affect anything."""
    assert ALL == affected_tests([changed])


def test_the_table_is_up_to_date() -> None:
    """Every pattern matches a file, so that renaming a test cannot drop it unnoticed."""
    patterns = {pattern for tests in AFFECTED.values() for pattern in tests.format(name="").split()}

    assert [] == [pattern for pattern in patterns if not fnmatch.filter(ALL, f"tests/{pattern}*")]
    assert [] == [source for source in AFFECTED if not any(ROOT.glob(f"{source}*"))]


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_renamed_and_untracked_files_count(tmp_path: Path) -> None:
    """A renamed file counts under both names, and a new file counts before it is added."""
    script = (
        "git init; echo a > old; git add old; git -c user.name=a -c user.email=a@example.org commit -m a; "
        "git mv old moved; touch 'a new file'"
    )
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)

    assert {"old", "moved", "a new file"} == set(changed_files("HEAD", tmp_path))
