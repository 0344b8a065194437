"""
The `weaveipam support-bundle` command, which archives the state of the daemon and the cluster.

A bundle has one file for each recorded API response, so that `--bundle` can later serve requests from it. If
the daemon is not running, as many responses as possible are reconstructed from its data directory.
"""

from __future__ import annotations

import contextlib
import gzip
import io
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

import click

from weaveipam import __version__
from weaveipam.cli.common import Failure, client, common
from weaveipam.cli.flags import config_option
from weaveipam.cli.output import Table, emit
from weaveipam.client import api
from weaveipam.client.bundle import NOTES
from weaveipam.client.errors import DaemonError, UnreachableError
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:
    from weaveipam.client.sync_transport import Transport

T = TypeVar("T")

RECORDED_PATHS: Mapping[str, str] = {
    "/v1/status": "the state of this daemon",
    "/v1/members": "the members of the cluster",
    "/v1/ring": "the owners of all addresses",
    "/v1/pools": "the pools",
    "/v1/networks": "the networks",
    "/v1/allocations": "the allocations of this daemon, with the names of pods",
    "/v1/conflicts": "duplicate IPs",
    "/v1/check": "problems",
    "/v1/decisions": "pending consensus decisions",
    "/v1/leave": "whether the daemon is leaving",
    "/v1/keyring": "the IDs of the encryption keys, without the keys",
    "/v1/config": "the configuration, without keys",
    "/v1/events": "the latest events",
    "/v1/cluster/pools": "how full the pools are in the whole cluster",
    "/v1/cluster/check": "state and problems of all members",
    "/v1/cluster/allocations": "the allocations of all daemons",
    "/metrics": "metrics, as Prometheus reads them",
}
"""The API paths whose responses a bundle records, each with a description for the user."""
CONFIG_FILE = Path("/etc/weaveipam/config.toml")
"""The location of the configuration file that the manual recommends."""
TOKEN_NAME = "http.token"  # noqa: S105 - a file name
LOG = "log.txt"
"""The name of the log file in a bundle."""
LOG_LINES = 5000

_KEY = re.compile(rb"(?<![A-Za-z0-9+/=])(?:[A-Za-z0-9+/]{22}==|[A-Za-z0-9+/]{43}=)(?![A-Za-z0-9+/=])")
"""Matches a base64-encoded encryption key of 16 or 32 bytes, as written in a keyring file."""
_REMOVED = b"(removed)"
_OWN_ALLOCATIONS, _ALL_ALLOCATIONS = "/v1/allocations", "/v1/cluster/allocations"


class _File(NamedTuple):
    """The content of a file, which is compressed, because the command shares the daemon's memory limit."""

    size: int
    compressed: bytes

    @classmethod
    def of(cls, pieces: Iterable[bytes]) -> _File:
        buffer = io.BytesIO()
        with gzip.GzipFile(fileobj=buffer, mode="wb", compresslevel=1) as file:
            size = sum(map(file.write, pieces))
        return cls(size, buffer.getvalue())

    def open(self) -> gzip.GzipFile:
        return gzip.GzipFile(fileobj=io.BytesIO(self.compressed))


@dataclass(slots=True)
class _Contents:
    """The files of a bundle."""

    files: dict[str, _File] = field(default_factory=dict)
    descriptions: dict[str, str] = field(default_factory=dict)
    """A description of each file, by file name."""
    missing: dict[str, str] = field(default_factory=dict)
    """The API paths whose responses could not be recorded, each with the reason."""

    def add(self, name: str, content: bytes | Iterable[bytes], description: str) -> None:
        self.files[name] = _File.of([content] if isinstance(content, bytes) else content)
        self.descriptions[name] = description

    def response(self, call: api.Call[T]) -> T | None:
        """Returns the response to a request, or None if it was not recorded."""
        content = self.files.get(_file_of(call.target))
        return None if content is None else call.read(json.load(content.open()))


@common(
    "weaveipam support-bundle",
    "weaveipam support-bundle - > node-7.tar.gz",
    "weaveipam --bundle node-7.tar.gz status",
    remote=False,
)
@click.command("support-bundle")
@click.argument("file", metavar="[FILE]", required=False)
@config_option(
    f"The configuration file, in case the daemon is not running. Default: {CONFIG_FILE}, if it exists."
)
def support_bundle(*, file: str | None, config: Path | None) -> None:
    """
    Collect diagnostics from this daemon and the cluster into an archive.

    Attach the archive when you ask for help. The recipient can inspect it with commands such as weaveipam
    --bundle FILE status. It contains the addresses and names of pods and hosts, but no encryption keys or
    tokens. If the daemon is not running, the command reads its data directory instead.
    """
    contents = _Contents()
    status_error = _ask_daemon(contents)
    if status_error:
        _read_disk(contents, config or (CONFIG_FILE if CONFIG_FILE.exists() else None), status_error)
    _read_log(contents)
    at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    status = contents.response(api.STATUS)
    node = status["name"] if status else socket.gethostname()
    notes = {
        "at": at,
        "node": node,
        "version": __version__,
        "trouble": status_error,
        "missing": contents.missing,
    }
    contents.add(NOTES, _json(notes), "when and where this was written, and what is missing")
    name = re.sub(r"[^\w.-]", "_", f"weaveipam-{node}-{at.replace(':', '')}")
    path = file or f"{name}.tar.gz"
    _write(path, name, _without_secrets(contents))
    if path != "-":
        _list_files(path, contents, status_error)


def _ask_daemon(contents: _Contents) -> str:
    """Records the daemon's responses. Returns why its status is unavailable, or "" if it is available."""
    daemon = client()
    for path, description in RECORDED_PATHS.items():
        try:
            contents.add(_file_of(path), _fetch(daemon, path), description)
        except DaemonError as error:
            if isinstance(error, UnreachableError) and not contents.files:
                return str(error)
            contents.missing[path] = str(error)
    return contents.missing.get(api.STATUS.target, "")


def _fetch(daemon: Transport, path: str) -> Iterator[bytes]:
    """Yields a response in pieces. Allocations are streamed, each on its own line."""
    if path not in {_OWN_ALLOCATIONS, _ALL_ALLOCATIONS}:
        yield daemon.fetch(path)
        return
    unanswered, separator = [], b""
    yield b"[" if path == _OWN_ALLOCATIONS else b'{"allocations": ['
    for name, entry in daemon.entries(path):
        if name == "unanswered":
            unanswered.append(entry)
        else:
            yield separator + json.dumps(entry).encode()
            separator = b",\n"
    yield b"]" if path == _OWN_ALLOCATIONS else b'], "unanswered": ' + _json(unanswered) + b"}"


def _read_disk(contents: _Contents, file: Path | None, status_error: str) -> None:
    """
    Adds the configuration file and the stored state of a daemon that cannot report its status.

    Such a daemon is either not running, or rejects requests because its disk is full.
    """
    from weaveipam.config.config import load  # noqa: PLC0415 - slow to import
    from weaveipam.daemon.offline import stored_responses  # noqa: PLC0415 - slow to import

    why = status_error
    try:
        if file is not None:
            contents.add(f"config{file.suffix}", file.read_bytes(), f"the file {file}")
        config = load({}, os.environ, file, host_name=socket.gethostname())
        for path, document in stored_responses(config, status_error).items():
            if _file_of(path) not in contents.files:
                contents.add(_file_of(path), _json(document), f"{RECORDED_PATHS[path]}, as on the disk")
        if contents.response(api.STATUS) is None:
            why = f"{status_error}; {config.data_dir} contains no daemon data. Specify the daemon's --config"
    except (OSError, WeaveipamError) as error:
        why = f"{status_error}; {error}"
    contents.missing = {path: why for path in RECORDED_PATHS if _file_of(path) not in contents.files}


def _read_log(contents: _Contents) -> None:
    """Adds the daemon's log, if the daemon runs as a systemd service."""
    program = shutil.which("journalctl")
    if program is None:
        return
    command = [program, "--unit=weaveipam", f"--lines={LOG_LINES}", "--no-pager", "--quiet", "--output=cat"]
    log = subprocess.run(command, capture_output=True, check=False).stdout  # noqa: S603 - a fixed command
    if log:
        contents.add(LOG, log, f"the last {LOG_LINES} lines of the log")


def _without_secrets(contents: _Contents) -> Mapping[str, _File]:
    """
    Returns the bundle's files with all encryption keys and the HTTP API token redacted.

    Responses and logs never contain these secrets, but users may have put them in the wrong place, such as a
    comment in the configuration file.
    """
    config = contents.response(api.CONFIG)
    token = b""
    if config is not None:
        with contextlib.suppress(OSError):  # there is no token, or only the daemon can read it
            token = (Path(config["options"]["data_dir"]["value"]) / TOKEN_NAME).read_bytes().strip()

    def redact(line: bytes) -> bytes:
        line = _KEY.sub(_REMOVED, line)
        return line.replace(token, _REMOVED) if token else line

    return {name: _File.of(map(redact, file.open())) for name, file in contents.files.items()}


def _write(path: str, directory: str, files: Mapping[str, _File]) -> None:
    """Writes the archive to `path`, readable only by its owner, or to standard output if `path` is `-`."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, content in sorted(files.items()):
            member = tarfile.TarInfo(f"{directory}/{name}")
            member.size, member.mtime, member.mode = content.size, int(time.time()), 0o600
            archive.addfile(member, content.open())
    try:
        if path == "-":
            sys.stdout.buffer.write(buffer.getvalue())
            sys.stdout.buffer.flush()
        else:
            with open(path, "wb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
                file.write(buffer.getvalue())
    except OSError as error:
        raise Failure(f"cannot write {path}: {error.strerror}") from None


def _list_files(path: str, contents: _Contents, status_error: str) -> None:
    """Prints the path of the archive, and the files that it contains."""
    rows = [
        {"file": name, "contents": description} for name, description in sorted(contents.descriptions.items())
    ]
    facts = {"archive": path} | ({"the daemon did not answer": status_error} if status_error else {})
    if LOG not in contents.files:
        facts["without"] = "the log, which is not in the systemd journal. Attach it separately"
    emit({"archive": path, "trouble": status_error, "files": rows}, Table("file contents", rows), facts=facts)


def _file_of(path: str) -> str:
    """Returns the name of the bundle file that records the response for an API path."""
    return "metrics.txt" if path == "/metrics" else f"{path.removeprefix('/')}.json"


def _json(document: object) -> bytes:
    return json.dumps(document, indent=1, sort_keys=True).encode()
