"""`make test-changed` selects the tests that a change can affect."""

from __future__ import annotations

import fnmatch
import shutil
import subprocess
from pathlib import Path

import pytest

from tools.affected import AFFECTED, ROOT, affected_tests, changed_files, patterns_for

pytestmark = pytest.mark.sources

ALL = sorted(str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("test_*.py"))


@pytest.mark.parametrize(
    ("changed", "included", "excluded"),
    [
        ("weaveipam/controller/nodes/removal.py", "controller/nodes/test_controller", "e2e/test_veth"),
        ("weaveipam/cli/history.py", "e2e/test_history", "e2e/test_backup"),
        ("weaveipam/core/README.md", "architecture/test_links", "ring/test_ring"),
        ("weaveipam/routing/services/driver/ipvs.py", "routing/services/test_responder", "e2e/test_veth"),
        ("weaveipam/routing/kernel/own_table.py", "routing/pods/test_tunnel_tracking", "ring/test_ring"),
        ("weaveipam/routing/services/choice.py", "daemon/kubernetes/services/test_election", "e2e/test_veth"),
        ("weaveipam/daemon/kubernetes/services/terms.py", "routing/services/test_announcer", "e2e/test_veth"),
        ("weaveipam/daemon/kubernetes/pod_cache.py", "e2e/test_pod_objects", "ring/test_ring"),
        ("weaveipam/daemon/http/documents.py", "client/test_clients", "e2e/test_veth"),
        ("deploy/monitoring/rules.yaml", "e2e/test_monitoring", "e2e/test_veth"),
        ("docs/faq.md", "architecture/test_manual", "e2e/kubernetes/test_manual"),
        ("docs/python.md", "client/test_public_api", "e2e/test_tutorial"),
        ("docs/install.md", "e2e/test_systemd_hosts", "e2e/test_tutorial"),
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


@pytest.mark.parametrize("package", ["cni", "ring", "simulations", "tools", "weaveipam"])
def test_a_module_selects_its_own_tests(package: str) -> None:
    """A module selects the nearest test file with its name, even if that file does not import the module."""
    for file in (ROOT / package).rglob("*.py"):
        module = str(file.relative_to(ROOT))
        directories = Path(module.removeprefix("weaveipam/")).parents
        candidates = (f"tests/{directory}/test_{file.name}" for directory in directories)
        if own := next((test for test in candidates if test in ALL), None):
            assert any(fnmatch.fnmatch(own, f"tests/{it}*") for it in patterns_for(module)), module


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
