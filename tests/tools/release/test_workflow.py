"""The workflows for GitHub are valid, and publish a release only for the tag of the version."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[3]
FILE = ROOT / ".github" / "workflows" / "release.yml"

pytestmark = pytest.mark.sources


def workflow() -> dict[str, Any]:
    """The contents of the file."""
    document: dict[str, Any] = yaml.safe_load(FILE.read_text())
    return document


def test_actionlint_accepts_it() -> None:
    """The workflows pass actionlint, which checks syntax, expressions, and the inputs of common actions."""
    places = os.pathsep.join([os.environ.get("KUBEBUILDER_ASSETS", ""), os.environ["PATH"]])
    program = shutil.which("actionlint", path=places)
    if program is None:
        pytest.skip("actionlint is not installed; see `make kubernetes`")
    ran = subprocess.run(
        [program, *FILE.parent.iterdir()], capture_output=True, text=True, timeout=60, check=False
    )

    assert (0, "") == (ran.returncode, ran.stdout + ran.stderr)


def test_each_job_has_the_least_rights() -> None:
    """No job can write both images and releases, and the files appear only when their image exists."""
    jobs = workflow()["jobs"]

    assert {} == workflow()["permissions"]
    assert (
        {"contents": "read", "packages": "write", "id-token": "write"}
        == jobs["image"]["permissions"]
        == jobs["chart"]["permissions"]
    )
    assert ({"contents": "write"}, "image") == (jobs["files"]["permissions"], jobs["files"]["needs"])


def test_nothing_is_published_before_the_tests() -> None:
    """The quick tests on the oldest and newest Python, `.ci/run` and the image tests gate a release."""
    jobs = workflow()["jobs"]
    tests = yaml.safe_load((ROOT / jobs["test"]["uses"]).read_text())["jobs"]["test"]
    oldest, *_, newest = re.findall(r"Python :: (3\.\d+)", (ROOT / "pyproject.toml").read_text())

    assert [None, None, ["test", "ci"], "image", "files"] == [job.get("needs") for job in jobs.values()]
    assert {"command": "CI_ALL_CASES=1 .ci/run && make image && .ci/run fresh image"} == jobs["ci"]["with"]
    assert [oldest, newest] == tests["strategy"]["matrix"]["python"]


def test_the_schedule_covers_all_nightly_tests() -> None:
    """The nightly workflow has a job for each part of `make sim-nightly`."""
    job = yaml.safe_load(FILE.with_name("nightly.yml").read_text())["jobs"]["nightly"]

    assert f"\nPARTS := {' '.join(job['strategy']['matrix']['part'])}\n" in (ROOT / "Makefile").read_text()


def test_a_rehearsal_skips_only_the_publishing() -> None:
    """Only a pushed tag publishes the image, the files and the chart, and a manual run does all the rest."""
    pushed = "github.event_name == 'push'"
    jobs = workflow()["jobs"]

    *_, build, _sign = jobs["image"]["steps"]
    assert f"${{{{ {pushed} }}}}" == build["with"]["push"]
    assert {"chart": pushed} == {name: job["if"] for name, job in jobs.items() if "if" in job}
    for step in jobs["image"]["steps"] + jobs["files"]["steps"]:
        publishes = "GH_TOKEN" in step.get("env", {}) or "cosign sign" in step.get("run", "")
        assert publishes == (step.get("if") == pushed), step


@pytest.mark.parametrize("ref", ["main", f"v{__version__}", __version__, f"v{__version__}-rc1", "v0.1.0"])
def test_only_the_tag_of_the_version_is_released(ref: str, tmp_path: Path) -> None:
    """
    The tag must match the version before anything is pushed, whereas a branch can be rehearsed.

    The image is the lowercase repository name.
    """
    _checkout, step, *_ = workflow()["jobs"]["image"]["steps"]
    output = tmp_path / "output"
    environ = {"GITHUB_REF_NAME": ref, "GITHUB_REPOSITORY": "Example/WeaveIPAM", "GITHUB_OUTPUT": str(output)}
    environ["GITHUB_REF_TYPE"] = "branch" if ref == "main" else "tag"
    command = ["bash", "-e", "-c", step["run"]]
    ran = subprocess.run(
        command, cwd=ROOT, env=os.environ | environ, capture_output=True, text=True, timeout=60, check=False
    )

    if ref in {"main", f"v{__version__}"}:
        outputs = f"image=ghcr.io/example/weaveipam:{__version__}\ntag=v{__version__}\n"
        assert (0, outputs) == (ran.returncode, output.read_text())
    else:
        assert (1, False) == (ran.returncode, output.exists())
        assert f"The tag is {ref}, but weaveipam/__init__.py has the version {__version__}." in ran.stdout
