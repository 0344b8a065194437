"""`make release` writes all files. Here the wheel is only for this machine, which is much quicker."""

from __future__ import annotations

import email
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
import yaml

from tools.release import chart
from tools.release.images import Image
from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[3]
IMAGE = "registry.example.org:5000/team/ipam"
DOWNLOADS = "https://files.example.org/v1/"
DIGEST = "sha256:" + "5e" * 32

pytestmark = [pytest.mark.slow, pytest.mark.sources]


@pytest.fixture(scope="module")
def helm() -> str:
    """The Helm binary."""
    program = shutil.which("helm", path=os.environ.get("KUBEBUILDER_ASSETS", "")) or shutil.which("helm")
    return program or pytest.skip("helm is not installed; see `make kubernetes`")


def run(*command: str | Path, cwd: Path = ROOT) -> str:
    """The output of a command, which must succeed."""
    ran = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=280, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran.stdout


def images(manifest: str) -> set[str]:
    """The images of all containers."""
    return set(re.findall(r"""^ +image: ["']?([^"'\s]+)""", manifest, re.MULTILINE))


@pytest.fixture(scope="module")
def dist(helm: str, tmp_path_factory: pytest.TempPathFactory) -> Path:  # noqa: ARG001 - it skips
    """The files of a release."""
    directory = tmp_path_factory.mktemp("release") / "dist"
    run(sys.executable, "-m", "tools.release", f"--download-url={DOWNLOADS}", IMAGE, directory)
    return directory


def test_the_checksums_cover_all_files(dist: Path) -> None:
    """There is one wheel, as other targets of `make` expect, and `sha256sum` accepts each file."""
    (wheel,) = dist.glob(f"weaveipam-{__version__}-*.whl")
    names = {wheel.name, f"weaveipam-{__version__}.tar.gz", f"weaveipam-{__version__}.tgz"}
    names |= {
        "weaveipam.yaml",
        "weaveipam-pod-network.yaml",
        "weaveipam-services.yaml",
        "weaveipam-uninstall.yaml",
    }
    names |= {"metadata.yaml", "ipam-components.yaml", "kubectl-weaveipam"}
    names |= {f"weaveipam-addon-{name}.yaml" for name in ("services", "secondary-networks", "all")}
    names |= {"krew-weaveipam.yaml", f"kubectl-weaveipam-{__version__}.tar.gz"}

    assert names | {"SHA256SUMS"} == {file.name for file in dist.iterdir()}
    assert {f"{name}: OK" for name in names} == set(
        run("sha256sum", "-c", "SHA256SUMS", cwd=dist).splitlines()
    )


def test_the_kubectl_plugin_needs_only_the_standard_library(dist: Path) -> None:
    """The kubectl plugin runs without the weaveipam package and its dependencies."""
    assert "Usage: kubectl weaveipam" in run(sys.executable, "-I", "-S", dist / "kubectl-weaveipam", "--help")


def test_the_krew_manifest_describes_the_archive(dist: Path) -> None:
    """Krew downloads the archive, compares its checksum, and links to the executable in it."""
    (platform,) = yaml.safe_load((dist / "krew-weaveipam.yaml").read_text())["spec"]["platforms"]
    file = dist / f"kubectl-weaveipam-{__version__}.tar.gz"
    with tarfile.open(file) as archive:
        modes = {member.name: member.mode for member in archive}

    assert DOWNLOADS + file.name == platform["uri"]
    assert hashlib.sha256(file.read_bytes()).hexdigest() == platform["sha256"]
    assert {platform["bin"]: 0o755, "LICENSE": 0o644} == modes


def test_all_files_name_the_image(dist: Path, helm: str) -> None:
    """All release files specify the image, so the chart needs no value for it."""
    texts = [(dist / name).read_text() for name in ("weaveipam.yaml", "weaveipam-uninstall.yaml")]
    texts += [file.read_text() for file in dist.glob("weaveipam-addon-*.yaml")]
    texts.append((dist / "ipam-components.yaml").read_text())
    texts.append(
        run(
            helm,
            "template",
            "weaveipam",
            "--set=podNetwork.enabled=true,networkPolicy.enabled=false",
            *dist.glob("*.tgz"),
            "--namespace=kube-system",
        )
    )

    assert [{f"{IMAGE}:{__version__}"}] * 7 == [images(text) for text in texts]


def test_the_chart_keeps_its_comments_with_a_tag_and_a_digest(helm: str, tmp_path: Path) -> None:
    """The released chart keeps its comments, and differs from the sources only in the three image values."""
    chart.package(helm, Image.parse(f"{IMAGE}:1.10@{DIGEST}"), tmp_path)
    (package,) = tmp_path.iterdir()
    before = (chart.CHART / "values.yaml").read_text().strip().splitlines()
    after = run(helm, "show", "values", package).strip().splitlines()
    (image,) = images(
        run(
            helm,
            "template",
            "weaveipam",
            "--set=podNetwork.enabled=true,networkPolicy.enabled=false",
            package,
            "--namespace=kube-system",
        )
    )

    assert 3 == sum(old != new for old, new in zip(before, after, strict=True))
    assert image in {f"{IMAGE}:1.10@{DIGEST}", f"{IMAGE}@{DIGEST}"}


def test_the_chart_accepts_its_own_tag(helm: str, tmp_path: Path) -> None:
    """The tag with which a chart was packaged works, even if it looks like an older release."""
    chart.package(helm, Image.parse(f"{IMAGE}:0.1.0"), tmp_path)

    assert {f"{IMAGE}:0.1.0"} == images(
        run(
            helm,
            "template",
            "weaveipam",
            "--set=podNetwork.enabled=true,networkPolicy.enabled=false",
            *tmp_path.iterdir(),
        )
    )


@pytest.mark.parametrize("url", ["", DOWNLOADS])
def test_the_chart_shows_no_placeholder(helm: str, url: str, tmp_path: Path) -> None:
    """`helm show` prints the release's image, and a command that needs no checkout."""
    chart.package(helm, Image.parse("ghcr.io/team/ipam"), tmp_path, url)
    (package,) = tmp_path.iterdir()
    shown = run(helm, "show", "all", package)

    assert f"helm install weaveipam {url or './'}{package.name} -n kube-system\n" in shown
    assert f"`ghcr.io/team/ipam`, `{__version__}`" in shown
    assert "registry.example.org" not in shown


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("", "routing (`docs/routes.md#options`)"),
        ("https://git.example.org/v1/", "[routing](https://git.example.org/v1/docs/routes.md#options)"),
    ],
)
def test_the_chart_has_no_relative_link(helm: str, url: str, expected: str, tmp_path: Path) -> None:
    """The packaged README links to the published sources, or else gives each file's path."""
    chart.package(helm, Image.parse(IMAGE), tmp_path, source_url=url)
    readme = run(helm, "show", "readme", *tmp_path.iterdir())

    assert expected in readme
    assert not re.findall(r"\]\((?!#|https://).*", readme)


def test_the_chart_names_its_image_for_artifact_hub(helm: str, tmp_path: Path) -> None:
    """Artifact Hub cannot render the chart with its defaults, so an annotation lists the image."""
    chart.package(helm, Image.parse(f"{IMAGE}:1.10"), tmp_path)
    annotations = yaml.safe_load(run(helm, "show", "chart", *tmp_path.iterdir()))["annotations"]

    assert yaml.safe_load(annotations["artifacthub.io/images"]) == [
        {"name": "weaveipam", "image": f"{IMAGE}:1.10"}
    ]


def test_the_wheel_of_the_source_archive_is_complete(dist: Path) -> None:
    """The wheel that is built from the source archive has the version, all modules, and the CNI plugin."""
    (wheel,) = dist.glob("*.whl")
    with zipfile.ZipFile(wheel) as archive:
        names = set(archive.namelist())
        metadata = email.message_from_bytes(archive.read(f"weaveipam-{__version__}.dist-info/METADATA"))
    sources = {
        str(file.relative_to(ROOT))
        for package in ("weaveipam", "ring", "cni", "simulations")
        for file in (ROOT / package).rglob("*")
        if file.is_file() and file.suffix not in {".c", ".h", ".md", ".pyc"} and file.parent.name != "bin"
    }

    assert (__version__, "text/markdown") == (metadata["Version"], metadata["Description-Content-Type"])
    assert sources <= names
    assert any(name.startswith("cni/bin/weaveipam-") for name in names)


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="this is no checkout of Git")
def test_the_source_archive_has_the_whole_project(dist: Path) -> None:
    """The source archive has the whole project, so no directory is missing from pyproject.toml."""
    with tarfile.open(dist / f"weaveipam-{__version__}.tar.gz") as archive:
        packed = {name.split("/")[1] for name in archive.getnames()}

    assert {name.split("/")[0] for name in run("git", "ls-files").splitlines()} == packed - {"PKG-INFO"}


@pytest.mark.parametrize(
    ("image", "message"),
    [
        ("Weaveipam", "'Weaveipam' is not the name of an image."),
        (IMAGE, "helm is not in $KUBEBUILDER_ASSETS"),
    ],
)
def test_a_mistake_is_one_line(image: str, message: str, tmp_path: Path) -> None:
    """An invalid image name or a missing Helm binary causes a one-line error, and nothing is written."""
    command = [sys.executable, "-m", "tools.release", image, str(tmp_path / "dist")]
    environ = {**os.environ, "PATH": str(tmp_path), "KUBEBUILDER_ASSETS": str(tmp_path)}
    ran = subprocess.run(
        command, cwd=ROOT, env=environ, capture_output=True, text=True, timeout=60, check=False
    )

    assert (1, 1) == (ran.returncode, ran.stderr.count("\n"))
    assert ran.stderr.startswith(message)
    assert [] == list(tmp_path.iterdir())
