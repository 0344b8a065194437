"""The version is written in one place, and all other files follow it."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import yaml

from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[3]


def copy_version(root: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the tool as `make generate` does."""
    command = [sys.executable, "-m", "tools.release.version", *arguments]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=60, check=False)


def test_all_files_have_the_version() -> None:
    """All files have the current version. If they do not, run `make generate`."""
    outcome = copy_version(ROOT, "--check")

    assert (0, "") == (outcome.returncode, outcome.stderr)


def test_a_new_version_reaches_all_files(tmp_path: Path) -> None:
    """No manifest keeps the old version. Pages keep what they say about other releases, and about CNI."""
    for name in ("deploy", "tools"):
        shutil.copytree(ROOT / name, tmp_path / name)
    (tmp_path / "weaveipam").mkdir()
    (tmp_path / "weaveipam" / "__init__.py").write_text('__version__ = "7.10.3"\n')
    page = (
        "r.example.org:5000/weaveipam:{0}, dist/weaveipam-{0}.tgz, ipam-weaveipam/v{0}/ and weaveipam:v{0}.\n"
        "Upgrade weaveipam 0.1.0 first. CNI 0.2.0. `weaveipam-10.0.0.1`.\n"
    )
    (tmp_path / "README.md").write_text(page.format(__version__))
    refused = copy_version(tmp_path, "--check")
    copy_version(tmp_path).check_returncode()

    assert refused.returncode == 1
    assert re.search(r"README\.md, .*deploy/kubernetes/daemonset\.yaml.* `make generate`", refused.stderr)
    assert page.format("7.10.3") == (tmp_path / "README.md").read_text()
    series = yaml.safe_load((tmp_path / "tools" / "release" / "metadata.yaml").read_text())["releaseSeries"]
    assert {(0, 2), (7, 10)} <= {(entry["major"], entry["minor"]) for entry in series}
    old = re.compile(rf"(?<![\d.]){re.escape(__version__)}(?!\.?\d)")
    assert [] == [file for file in (tmp_path / "deploy").rglob("*.yaml") if old.search(file.read_text())]
