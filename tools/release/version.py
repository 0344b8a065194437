"""
Copies the version from `weaveipam/__init__.py` to the manifests and pages that name it.

`make generate` runs this. With `--check` it changes nothing, and fails if a file has another version.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[2]
METADATA = "tools/release/metadata.yaml"
"""It keeps the series of all earlier releases, because `clusterctl upgrade` looks up the installed one."""
CONTRACT = "v1beta2"
"""The contract of Cluster API that a new series follows."""

_FILES = ("README.md", "CONTRIBUTING.md", "docs/**/*.md", "deploy/**/*")
_BEFORE_THE_VERSION = (
    r"\bweaveipam[:/-]v?",  # an image, a provider of clusterctl and its directory, a file of a release
    r"\bnewName: weaveipam\n +newTag: ",  # a kustomization
    r'^(?:version|appVersion): "?',  # the chart
)
_VERSION = re.compile(rf"({'|'.join(_BEFORE_THE_VERSION)})\d+\.\d+\.\d+(?!\.?\d)", re.MULTILINE)


def with_version(text: str, version: str) -> str:
    """Replaces the version wherever it is part of a name. Sentences about earlier releases stay."""
    return _VERSION.sub(lambda match: match[1] + version, text)


def with_series(text: str, version: str) -> str:
    """Adds the series of a version to clusterctl's metadata, if it is new."""
    major, minor, _ = version.split(".")
    series = f"  - major: {major}\n    minor: {minor}\n"
    return text if series in text else f"{text}{series}    contract: {CONTRACT}\n"


def outdated(root: Path, version: str) -> dict[Path, str]:
    """The files that name another version, with their new text."""
    files = sorted(file for pattern in _FILES for file in root.glob(pattern) if file.is_file())
    changes = dict.fromkeys(files, with_version) | {root / METADATA: with_series}
    texts = {file: file.read_text(errors="surrogateescape") for file in changes}
    return {file: new for file, text in texts.items() if (new := changes[file](text, version)) != text}


def problem(root: Path, version: str) -> str | None:
    """An error message if files name another version, or None."""
    names = ", ".join(str(file.relative_to(root)) for file in outdated(root, version))
    return f"these files name another version than {version}: {names}. Run `make generate`" if names else None


if __name__ == "__main__":
    if "--check" in sys.argv[1:]:
        sys.exit(problem(ROOT, __version__))
    for path, content in outdated(ROOT, __version__).items():
        path.write_text(content, errors="surrogateescape")
