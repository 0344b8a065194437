"""
Copies the version from `weaveipam/__init__.py` to the manifests and manual pages that mention it.

`make generate` runs this. With `--check` it changes nothing, and fails if a file has a different version.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from weaveipam import __version__

ROOT = Path(__file__).resolve().parents[2]
METADATA = "tools/release/metadata.yaml"
"""clusterctl's metadata. It keeps every release series, because `clusterctl upgrade` looks up the old one."""
CONTRACT = "v1beta2"
"""The Cluster API contract version that a new release series implements."""

_FILES = ("README.md", "docs/**/*.md", "deploy/**/*")
_BEFORE_THE_VERSION = (
    r"\bweaveipam[:/-]v?",  # an image, a clusterctl provider or its directory, or a release artifact
    r"\bnewName: weaveipam\n +newTag: ",  # a kustomization
    r"\b(?:ref: \{tag|targetRevision): v",  # the git tag in a source of Flux or Argo CD
    r"\(ready\), version ",  # sample output of `status`
    r'^(?:version|appVersion): "?',  # the chart
)
_VERSION = re.compile(rf"({'|'.join(_BEFORE_THE_VERSION)})\d+\.\d+\.\d+(?!\.?\d)", re.MULTILINE)


def with_version(text: str, version: str) -> str:
    """Replaces the version wherever it is part of a name. Prose about earlier releases is left unchanged."""
    return _VERSION.sub(lambda match: match[1] + version, text)


def with_series(text: str, version: str) -> str:
    """Adds a version's release series to clusterctl's metadata, unless it is already listed."""
    major, minor, _ = version.split(".")
    series = f"  - major: {major}\n    minor: {minor}\n"
    return text if series in text else f"{text}{series}    contract: {CONTRACT}\n"


def outdated(root: Path, version: str) -> dict[Path, str]:
    """Returns the updated text of each file that mentions a different version, by path."""
    files = sorted(file for pattern in _FILES for file in root.glob(pattern) if file.is_file())
    changes = dict.fromkeys(files, with_version) | {root / METADATA: with_series}
    texts = {file: file.read_text(errors="surrogateescape") for file in changes}
    return {file: new for file, text in texts.items() if (new := changes[file](text, version)) != text}


def problem(root: Path, version: str) -> str | None:
    """Returns an error message if any file mentions a different version, and otherwise None."""
    names = ", ".join(str(file.relative_to(root)) for file in outdated(root, version))
    return f"these files name another version than {version}: {names}. Run `make generate`" if names else None


if __name__ == "__main__":
    if "--check" in sys.argv[1:]:
        sys.exit(problem(ROOT, __version__))
    for path, content in outdated(ROOT, __version__).items():
        path.write_text(content, errors="surrogateescape")
