"""
Builds the image from `deploy/Dockerfile`, using a private dockerd and a base image from debootstrap.

`make image` runs this module. It downloads packages from this machine's Debian and PyPI mirrors, and contacts
neither an image registry nor Debian's snapshot archive. The dockerd runs in its own network namespace and
reaches the outside through slirp4netns, so the machine's bridges and firewall rules are not modified.
"""

from __future__ import annotations

import gzip
import json
import os
import re
import shlex
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import NamedTuple

import click

import simulations
from simulations.testbeds import debian
from simulations.testbeds.docker import DockerError, Engine, why_no_docker
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.kubernetes.image import NAME
from simulations.testbeds.kubernetes.programs import find, program

ROOT = Path(simulations.__path__[0]).parent
DOCKERFILE = ROOT / "deploy" / "Dockerfile"
CACHE = ROOT / ".cache" / "image"
"""The cache directory, which holds the archive, the base image and the layers of earlier builds."""
ARCHIVE = CACHE / "weaveipam.tar"

_PROGRAMS = ("debootstrap", "slirp4netns")
"""The binaries that a build requires. Their Debian packages have the same names."""
_RESOLVER = "10.0.2.3"
"""The address at which slirp4netns forwards DNS queries to the machine's resolver."""
_TIMEOUT_S = 3600.0
_CACHE_BYTES_MAX = 3 * 10**9
"""The size limit for the build cache."""


class Size(NamedTuple):
    """The size of an image."""

    unpacked_bytes: int
    """The total size of the image's layers."""
    compressed_bytes: int
    """The total size of the layers after gzip, which is what a node downloads."""


def why_not_buildable() -> str | None:
    """Returns the reason why this machine cannot build the image, or None if it can."""
    missing = [name for name in _PROGRAMS if find(name) is None]
    if missing:
        return f"needs apt-get install {' '.join(missing)}"
    return why_no_docker() or why_unavailable()


def why_not_built() -> str | None:
    """Returns a message if `ARCHIVE` is missing or older than the sources, or None if it is up to date."""
    if not ARCHIVE.exists():
        return "the image is not built: run `make image`"
    built_ns = ARCHIVE.stat().st_mtime_ns
    for path in _sources():
        if path.stat().st_mtime_ns > built_ns:
            return f"{path.relative_to(ROOT)} is newer than the image: run `make image`"
    return None


def copied_paths(dockerfile: Path) -> list[str]:
    """Returns the files and directories that a Dockerfile copies from the checkout."""
    lines = re.findall(r"^COPY (?!--from=)(.*) \S+$", dockerfile.read_text(), re.MULTILINE)
    return " ".join(lines).split()


def size(archive: Path) -> Size:
    """Returns the size of the image in an archive written by `docker save`."""
    unpacked_bytes = compressed_bytes = 0
    with tarfile.open(archive) as image:
        for name in json.loads(_member(image, "manifest.json"))[0]["Layers"]:
            layer = _member(image, name)
            unpacked_bytes += len(layer)
            compressed_bytes += len(gzip.compress(layer, compresslevel=6))
    return Size(unpacked_bytes, compressed_bytes)


@contextmanager
def engine(kept: Path | None = None, *, online: bool = False) -> Iterator[Engine]:
    """
    Runs a private dockerd inside a `with` block.

    Its containers have no network, unless they share the dockerd's namespace with `--network=host`.

    Args:
        kept: A directory in which to keep the images afterwards, or None to discard them.
        online: Whether to give the dockerd access to the networks that this machine can reach.

    Raises:
        DockerError: the dockerd did not start.
    """
    # Unix socket paths must be short, so the host's directory cannot be under `kept`.
    with tempfile.TemporaryDirectory(prefix="weaveipam-docker-") as folder, Lab() as lab:
        directory, namespace = Path(folder), Path(lab.add_pod())
        if kept is not None:
            kept.mkdir(parents=True, exist_ok=True)
            (directory / "lib").symlink_to(kept)
        with Engine(namespace.name, directory) as docker, _connected(namespace) if online else nullcontext():
            docker.boot()
            (directory / "resolv.conf").write_text(f"nameserver {_RESOLVER}\n")
            docker.run(["mount", "--bind", "resolv.conf", "/etc/resolv.conf"])
            docker.start_dockerd(storage="overlay2")
            yield docker


def build(say: Callable[[str], None]) -> None:
    """
    Builds the image and saves it as `ARCHIVE`. Set `DOCKER_BUILDKIT=0` to use the classic builder.

    Raises:
        DockerError: the build failed. The message includes its output.
        subprocess.CalledProcessError: debootstrap could not create the base image.
    """
    (release,) = re.findall(r"^ARG BASE=debian:(\w+)-slim$", DOCKERFILE.read_text(), re.MULTILINE)
    # The `localhost` prefix ensures that the name never resolves to an external registry.
    base = f"localhost/debian:{release}-slim"
    with engine(CACHE / "docker", online=True) as docker:
        if not docker.docker(f"images --quiet {base}"):
            say(f"Creating {base} with debootstrap")
            debian.bootstrap(release, docker.directory / "base")
            docker.run(
                ["bash", "-o", "pipefail", "-c", f"tar -C base -c . | docker import - {base}"], _TIMEOUT_S
            )
        say(f"Building {DOCKERFILE.relative_to(ROOT)}. This takes several minutes")
        docker.environ["DOCKER_BUILDKIT"] = os.environ.get("DOCKER_BUILDKIT", "1")
        arguments = [
            f"BASE={base}",
            "SNAPSHOT=",
            *(f"{name}={value}" for name, value in debian.proxy_variables().items()),
        ]
        command = ["docker", "build", "--network=host", f"--file={DOCKERFILE}", f"--tag={NAME}", str(ROOT)]
        docker.run([*command, *(f"--build-arg={argument}" for argument in arguments)], _TIMEOUT_S)
        docker.run(["docker", "save", f"--output={ARCHIVE}", NAME], _TIMEOUT_S)
        docker.docker(f"builder prune --force --keep-storage={_CACHE_BYTES_MAX}", _TIMEOUT_S)
        docker.docker("image prune --force --filter=until=24h", _TIMEOUT_S)


@contextmanager
def _connected(namespace: Path) -> Iterator[None]:
    """Gives a network namespace outbound connectivity through slirp4netns inside a `with` block."""
    read_end, write_end = os.pipe()
    command = [program("slirp4netns"), "--configure", "--mtu=65520", "--disable-host-loopback"]
    # slirp4netns writes a byte to the pipe when it is ready, and exits when its stdin is closed.
    command += [f"--ready-fd={write_end}", "--exit-fd=0", "--netns-type=path", str(namespace), "tap0"]
    with (
        os.fdopen(read_end, "rb") as ready,
        subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=[write_end],
        ),
    ):
        os.close(write_end)
        if not ready.read(1):
            raise DockerError(f"{shlex.join(command)} failed. It needs /dev/net/tun")
        yield


def _sources() -> Iterator[Path]:
    """Yields the files from which the image is built."""
    yield DOCKERFILE
    for name in copied_paths(DOCKERFILE):
        for path in (ROOT / name, *(ROOT / name).rglob("*")):
            if path.is_file() and path.parent.name not in {"__pycache__", "bin"}:
                yield path


def _member(archive: tarfile.TarFile, name: str) -> bytes:
    file = archive.extractfile(name)
    assert file is not None
    return file.read()


@click.command()
@click.option(
    "--if-possible",
    is_flag=True,
    help="Do not fail if this machine lacks the required binaries or privileges.",
)
def main(*, if_possible: bool) -> None:
    """Build the image for the tests, and print its size."""
    reason = why_not_buildable()
    if reason is not None:
        print(f"The image cannot be built here: {reason}", file=sys.stderr)
        sys.exit(0 if if_possible else 1)
    try:
        build(lambda message: print(message, flush=True))
    except DockerError as error:
        sys.exit(str(error))
    except subprocess.CalledProcessError as error:
        sys.exit(f"{error}\n{error.stdout}{error.stderr}")
    unpacked_mb, compressed_mb = (count / 1e6 for count in size(ARCHIVE))
    print(
        f"Built {ARCHIVE.relative_to(ROOT)}: {compressed_mb:.0f} MB compressed, {unpacked_mb:.0f} MB unpacked"
    )


if __name__ == "__main__":
    main()
