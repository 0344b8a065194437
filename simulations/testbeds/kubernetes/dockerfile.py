"""
Build the image from `deploy/Dockerfile`, with a dockerd of its own, on a base that debootstrap makes.

Run `python -m simulations.testbeds.kubernetes.dockerfile`, as `make image` does. It downloads packages from
this machine's mirrors of Debian and PyPI, and asks no image registry. The dockerd has a network namespace,
from which slirp4netns passes connections on. So the bridges and the firewall of the machine stay as they are.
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
KEPT = ROOT / ".cache" / "image"
"""The directory with the archive, and with the base and the layers of earlier builds."""
ARCHIVE = KEPT / "weaveipam.tar"

_PROGRAMS = ("debootstrap", "slirp4netns")
"""Debian's packages have the same names."""
_RESOLVER = "10.0.2.3"
"""The address at which slirp4netns passes queries on to the resolver of the machine."""
_PROXIES = ("http_proxy", "https_proxy", "no_proxy")
_TIMEOUT_S = 3600.0
_KEPT_BYTES = 3 * 10**9
"""Limits the layers that are kept for the next build."""


class Size(NamedTuple):
    """The size of an image."""

    unpacked_bytes: int
    """The sum of its layers."""
    compressed_bytes: int
    """The same after gzip: what a node downloads."""


def why_not_buildable() -> str | None:
    """Why this machine cannot build the image, as a sentence; None if it can."""
    missing = [name for name in _PROGRAMS if find(name) is None]
    if missing:
        return f"needs apt-get install {' '.join(missing)}"
    return why_no_docker() or why_unavailable()


def why_not_built() -> str | None:
    """Why `ARCHIVE` is not the image of the present sources, as a sentence; None if it is."""
    if not ARCHIVE.exists():
        return "the image is not built: run `make image`"
    built_ns = ARCHIVE.stat().st_mtime_ns
    for path in _sources():
        if path.stat().st_mtime_ns > built_ns:
            return f"{path.relative_to(ROOT)} is newer than the image: run `make image`"
    return None


def copied(dockerfile: Path) -> list[str]:
    """The files and directories of the checkout that a Dockerfile copies."""
    lines = re.findall(r"^COPY (?!--from=)(.*) \S+$", dockerfile.read_text(), re.MULTILINE)
    return " ".join(lines).split()


def size(archive: Path) -> Size:
    """The size of the image in an archive that `docker save` wrote."""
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
    A running dockerd. Its containers have no network, or with `--network=host` that of the dockerd.

    Args:
        kept: A directory in which its images stay afterwards.
        online: Whether it can connect to what this machine can connect to.

    Raises:
        DockerError: it did not start.
    """
    # The path of a socket must be short, so it is not below `kept`.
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
    Writes `ARCHIVE`. With `DOCKER_BUILDKIT=0` in the environment, the classic builder does the work.

    Raises:
        DockerError: the build has failed. The message has its output.
        subprocess.CalledProcessError: the base could not be made.
    """
    (release,) = re.findall(r"^ARG BASE=debian:(\w+)-slim$", DOCKERFILE.read_text(), re.MULTILINE)
    # A name that no registry outside this machine can have.
    base = f"localhost/debian:{release}-slim"
    with engine(KEPT / "docker", online=True) as docker:
        if not docker.docker(f"images --quiet {base}"):
            say(f"Making {base} with debootstrap")
            debian.bootstrap(release, docker.directory / "base")
            docker.run(
                ["bash", "-o", "pipefail", "-c", f"tar -C base -c . | docker import - {base}"], _TIMEOUT_S
            )
        say(f"Building {DOCKERFILE.relative_to(ROOT)}. This takes minutes")
        docker.environ["DOCKER_BUILDKIT"] = os.environ.get("DOCKER_BUILDKIT", "1")
        arguments = [
            f"BASE={base}",
            *(f"{name}={os.environ[name]}" for name in _PROXIES if name in os.environ),
        ]
        command = ["docker", "build", "--network=host", f"--file={DOCKERFILE}", f"--tag={NAME}", str(ROOT)]
        docker.run([*command, *(f"--build-arg={argument}" for argument in arguments)], _TIMEOUT_S)
        docker.run(["docker", "save", f"--output={ARCHIVE}", NAME], _TIMEOUT_S)
        docker.docker(f"builder prune --force --keep-storage={_KEPT_BYTES}", _TIMEOUT_S)
        docker.docker("image prune --force --filter=until=24h", _TIMEOUT_S)


@contextmanager
def _connected(namespace: Path) -> Iterator[None]:
    """Gives a network namespace a default route, through a process that opens connections in its place."""
    reading, writing = os.pipe()
    command = [program("slirp4netns"), "--configure", "--mtu=65520", "--disable-host-loopback"]
    # It writes a byte to the pipe when it is ready, and ends when its standard input is closed.
    command += [f"--ready-fd={writing}", "--exit-fd=0", "--netns-type=path", str(namespace), "tap0"]
    with (
        os.fdopen(reading, "rb") as ready,
        subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            pass_fds=[writing],
        ),
    ):
        os.close(writing)
        if not ready.read(1):
            raise DockerError(f"{shlex.join(command)} has failed. It needs /dev/net/tun")
        yield


def _sources() -> Iterator[Path]:
    """The files from which the image is built."""
    yield DOCKERFILE
    for name in copied(DOCKERFILE):
        for path in (ROOT / name, *(ROOT / name).rglob("*")):
            if path.is_file() and path.parent.name not in {"__pycache__", "bin"}:
                yield path


def _member(archive: tarfile.TarFile, name: str) -> bytes:
    file = archive.extractfile(name)
    assert file is not None
    return file.read()


@click.command()
@click.option("--if-possible", is_flag=True, help="Do not fail if this machine lacks programs or rights.")
def main(*, if_possible: bool) -> None:
    """Build the image for the tests, and print its size."""
    reason = why_not_buildable()
    if reason is not None:
        print(f"The image cannot be built here: {reason}", file=sys.stderr)
        sys.exit(0 if if_possible else 1)
    try:
        build(lambda sentence: print(sentence, flush=True))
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
