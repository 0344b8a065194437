"""Packages the kubectl plugin: the script, and the archive and manifest from which Krew installs it."""

from __future__ import annotations

import hashlib
import io
import shutil
import tarfile
from pathlib import Path

import yaml

from tools.release.version import ROOT
from weaveipam import __version__

SCRIPT = "kubectl-weaveipam"
ARCHIVE = f"{SCRIPT}-{__version__}.tar.gz"
MANIFEST = "krew-weaveipam.yaml"
"""
The Krew manifest. An index expects `weaveipam.yaml`, but in a release that is the pod network's manifest.
"""

_SOURCE = ROOT / "weaveipam" / "cli" / "kubectl_plugin.py"


def package(directory: Path, download_url: str) -> None:
    """
    Writes the plugin's three files into a directory.

    Args:
        directory: The release directory.
        download_url: The URL under which the release artifacts will be published. If it is empty, the
            manifest contains only the archive's file name, and Krew needs the `--archive` option.
    """
    # The script is also published separately, because the wheel is for Linux only.
    shutil.copy(_SOURCE, directory / SCRIPT)
    with tarfile.open(directory / ARCHIVE, "w:gz") as archive:
        for name, source, mode in ((SCRIPT, _SOURCE, 0o755), ("LICENSE", ROOT / "LICENSE", 0o644)):
            content = source.read_bytes()
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), mode
            archive.addfile(member, io.BytesIO(content))
    uri = f"{download_url.rstrip('/')}/{ARCHIVE}" if download_url else ARCHIVE
    digest = hashlib.sha256((directory / ARCHIVE).read_bytes()).hexdigest()
    (directory / MANIFEST).write_text(yaml.safe_dump(_manifest(uri, digest), sort_keys=False))


def _manifest(uri: str, digest: str) -> dict[str, object]:
    selector = {"matchExpressions": [{"key": "os", "operator": "In", "values": ["darwin", "linux"]}]}
    return {
        "apiVersion": "krew.googlecontainertools.github.com/v1alpha2",
        "kind": "Plugin",
        "metadata": {"name": "weaveipam"},
        "spec": {
            "version": f"v{__version__}",
            "shortDescription": "Inspect and manage weaveipam IP allocations",
            "description": "Runs weaveipam commands in a daemon pod, saves backups and support bundles on "
            "your workstation, and opens the web UI.",
            "caveats": "The plugin needs Python 3.9 or newer as python3 on your PATH.",
            "platforms": [{"selector": selector, "uri": uri, "sha256": digest, "bin": SCRIPT}],
        },
    }
