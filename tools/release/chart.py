"""Packages the Helm chart, with the release's image as its default."""

from __future__ import annotations

import json
import posixpath
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import yaml

from tools.release.images import Image
from tools.release.manifests import DEPLOY
from weaveipam import __version__

CHART = DEPLOY / "helm" / "weaveipam"
_RELATIVE_LINK = re.compile(r"\[([^]]+)\]\((?!#|\w+:)([^)]+)\)")


def package(helm: str, image: Image, directory: Path, download_url: str = "", source_url: str = "") -> None:
    """
    Writes `weaveipam-VERSION.tgz` into a directory.

    The chart's README installs that file from `download_url`, or else from the current directory. Its links
    point to the source files under `source_url`, or else become plain paths. That URL also gives the chart
    the home page that Artifact Hub shows.

    Raises:
        subprocess.CalledProcessError: Helm has failed, and has printed the reason.
    """
    with tempfile.TemporaryDirectory() as temporary:
        copy = shutil.copytree(CHART, Path(temporary, CHART.name))
        values = copy / "values.yaml"
        values.write_text(_with_image(values.read_text(), image))
        # The defaults for values that users leave empty.
        shutil.copy(values, copy / "manifests" / "defaults.yaml")
        readme = copy / "README.md"
        readme.write_text(_resolve_links(_adapt_readme(readme.read_text(), image, download_url), source_url))
        _add_metadata(copy / "Chart.yaml", image, source_url)
        command = [helm, "package", str(copy), "--destination", str(directory)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)  # noqa: S603 - run without a shell


def _add_metadata(path: Path, image: Image, source_url: str) -> None:
    """Names the image and the home page for Artifact Hub, which cannot render the chart without values."""
    metadata = yaml.safe_load(path.read_text())
    images = [{"name": CHART.name, "image": str(image)}]
    metadata["annotations"]["artifacthub.io/images"] = yaml.safe_dump(images)
    if source_url:
        metadata["home"] = f"{source_url.rstrip('/')}/README.md"
    path.write_text(yaml.safe_dump(metadata))


def _adapt_readme(readme: str, image: Image, download_url: str) -> str:
    """Replaces the chart's location and default image, which the README gives for a checkout."""
    file = f"{download_url.rstrip('/') or '.'}/{CHART.name}-{__version__}.tgz"
    replacements = {
        "deploy/helm/weaveipam": shlex.quote(file),
        " \\\n  --set image.repository=registry.example.org/weaveipam": "",
        "`weaveipam`, the chart's version": f"`{image.repository}`, `{image.tag}`",
    }
    for old, new in replacements.items():
        assert old in readme, f"the chart's README.md lacks {old!r}"
        readme = readme.replace(old, new)
    return readme


def _resolve_links(readme: str, source_url: str) -> str:
    """Replaces the relative links, which work only in the repository."""

    def resolve(link: re.Match[str]) -> str:
        text, path = link[1], posixpath.normpath(f"{CHART.relative_to(DEPLOY.parent)}/{link[2]}")
        return f"[{text}]({source_url.rstrip('/')}/{path})" if source_url else f"{text} (`{path}`)"

    return _RELATIVE_LINK.sub(resolve, readme)


def _with_image(values: str, image: Image) -> str:
    """Sets the image in values.yaml by editing the text, so that `helm show values` keeps the comments."""
    # An empty tag defaults to the chart's version.
    tag = "" if image.tag == __version__ else image.tag
    wanted = {"repository": image.repository, "tag": tag, "digest": image.digest}
    document = yaml.compose(values)
    assert document is not None
    (section,) = (node for key, node in document.value if key.value == "image")
    for key, node in reversed(section.value):
        if key.value in wanted:
            value = json.dumps(wanted.pop(key.value))
            values = values[: node.start_mark.index] + value + values[node.end_mark.index :]
    assert not wanted, f"values.yaml lacks {list(wanted)} in image"
    return values
