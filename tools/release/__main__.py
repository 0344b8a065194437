"""
Builds all release artifacts in a local directory, and publishes nothing.

`make release` runs this as `python -m tools.release IMAGE DIRECTORY`.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tools.release import chart, manifests, plugin, provider, version
from tools.release.images import Image, ReleaseError
from weaveipam import __version__


def find_tool(name: str) -> str:
    """
    Returns the path of a binary that `make kubernetes` has installed, or else of the one on PATH.

    Raises:
        ReleaseError: the binary is in neither place.
    """
    tool = shutil.which(name, path=os.environ.get("KUBEBUILDER_ASSETS", "")) or shutil.which(name)
    if tool is None:
        raise ReleaseError(
            f"{name} is not in $KUBEBUILDER_ASSETS nor on PATH. Install it, or run `make kubernetes`"
        )
    return tool


def write(image: Image, directory: Path, download_url: str, source_url: str) -> None:
    """
    Creates `directory`, and writes all release artifacts into it.

    Raises:
        ReleaseError: a tool is missing, or an input is invalid or out of date. Nothing was written.
        subprocess.CalledProcessError: a build command has failed, and has printed the reason.
    """
    for kind, url in (("download", download_url), ("source", source_url)):
        if url and not url.startswith(("https://", "http://")):
            raise ReleaseError(f"the {kind} URL {url!r} must start with https:// or http://")
    helm, kubectl = find_tool("helm"), find_tool("kubectl")
    if problem := version.problem(version.ROOT, __version__):
        raise ReleaseError(problem)
    texts = manifests.files(image) | manifests.render_patched(kubectl, image) | provider.files(image)
    directory.mkdir(parents=True)
    for name, text in texts.items():
        (directory / name).write_text(text)
    plugin.package(directory, download_url)
    chart.package(helm, image, directory, download_url, source_url)
    # This builds the sdist, and then the wheel from the sdist, which proves that the sdist is complete.
    command = [sys.executable, "-m", "build", "--no-isolation", "--outdir", str(directory), str(version.ROOT)]
    subprocess.run(command, check=True)  # noqa: S603 - run without a shell
    sums = [
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n"
        for file in sorted(directory.iterdir())
    ]
    (directory / "SHA256SUMS").write_text("".join(sums))


def main() -> str | None:
    """Runs the command line. Returns an error message, or None on success."""
    parser = argparse.ArgumentParser(prog="python -m tools.release")
    parser.add_argument("image", help="the image that the files name; its default tag is the version")
    parser.add_argument("directory", type=Path, help="a new directory for the files")
    parser.add_argument("--download-url", default="", help="where the files will be published")
    parser.add_argument("--source-url", default="", help="where the release's source files can be browsed")
    arguments = parser.parse_args()
    try:
        image = Image.parse(arguments.image)
        write(image, arguments.directory, arguments.download_url, arguments.source_url)
    except (ReleaseError, OSError, subprocess.CalledProcessError) as error:
        return str(error)
    sys.stdout.write(
        f"The files name the image {image}. If it does not exist yet, build and push it:\n"
        f"  docker build --file deploy/Dockerfile --tag {image.repository}:{image.tag} .\n"
        f"  docker push {image.repository}:{image.tag}\n"
    )
    return None


if __name__ == "__main__":
    sys.exit(main())
