"""
Determines the daemon's name and identity at startup.

An identity is a name plus an incarnation number, and is tied to one store. A new store gets a new identity.
The store also records a hash of the host's machine ID, which distinguishes a renamed host from another host
that runs on a copy of the disk.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
import time
from collections.abc import Sequence
from pathlib import Path

from ring.ring import Peer
from weaveipam.config.config import Config, same_host
from weaveipam.core.forming.new_identity import INCARNATION_RANDOM_BITS
from weaveipam.core.protocol.effects import Durability, Level, Persist, Report
from weaveipam.core.protocol.records import Born, Identity, Record
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.storage.store import Opened
from weaveipam.errors import ConfigError, DiskFullError


def effective_name(config: Config, records: Sequence[Record], machine: str | None) -> str:
    """
    Returns the daemon's effective name. The stored name is kept even if the host has been renamed.

    Args:
        config: The configuration, as loaded with the current host name.
        records: All records in the store.
        machine: The hash of the machine ID, or None if the host has none.

    Raises:
        ConfigError: the store belongs to another daemon, or may be a copy of another host's store.
    """
    identity = identity_record(records)
    if identity is None or identity.peer.name == config.name:
        return config.name
    name = identity.peer.name
    if config.options["name"].source != "default":
        raise ConfigError(
            f"the data directory {config.data_dir} belongs to daemon {name}, not to {config.name}. "
            f"Use --name {name}, or another --data-dir"
        )
    if same_host(name, config.name) or (machine is not None and machine == identity.machine):
        return name
    raise ConfigError(
        f"the data directory {config.data_dir} belongs to daemon {name}, and this host is {config.name}. "
        f"If the disk is a copy of that of {name}, use an empty --data-dir. "
        f"If the host was renamed, use --name {name}"
    )


def ensure_identity(config: Config, opened: Opened, machine: str | None, reporter: Reporter) -> Peer:
    """
    Returns the stored identity. If the store is new, creates an identity and durably writes it first.

    Args:
        config: The configuration, with the name that `effective_name` returned.
        opened: The open store.
        machine: The hash of the machine ID, which is written to the store, or None if the host has none.
        reporter: Receives warnings about the store.
    """
    _report_damage(opened, reporter)
    identity = identity_record(opened.records)
    if identity is None:
        # The time is in the high bits, so that a later identity has a higher incarnation number.
        milliseconds = time.time_ns() // 1_000_000
        random_bits = secrets.randbits(INCARNATION_RANDOM_BITS)
        peer = Peer(config.name, milliseconds << INCARNATION_RANDOM_BITS | random_bits)
        opened.store.write([Persist((Identity(peer, machine),), (), Durability.HOST)])
        _report_new_identity(config, opened, peer, reporter)
        return peer
    if machine not in {None, identity.machine}:
        _store_machine_hash(opened, Identity(identity.peer, machine))
    if opened.set_aside is not None:
        _report_new_identity(config, opened, identity.peer, reporter)
    return identity.peer


def identity_record(records: Sequence[Record]) -> Identity | None:
    """Returns the record with the daemon's identity, or None if the store is new."""
    return next((record for record in records if isinstance(record, Identity)), None)


def warn_of_renamed_host(name: str, host_name: str, reporter: Reporter) -> None:
    """Logs a warning that the host was renamed and that the daemon keeps its stored name."""
    detail = f"the host is called {host_name} now. The daemon keeps its name, {name}"
    reporter(Report.warning("host-renamed", host=host_name, detail=detail))


def _store_machine_hash(opened: Opened, identity: Identity) -> None:
    """Stores the hash of the current machine ID. If the disk is full, the next start tries again."""
    try:
        opened.store.write([Persist((identity,), (), Durability.HOST)])
    except DiskFullError:
        opened.store.resume()


def _report_damage(opened: Opened, reporter: Reporter) -> None:
    if opened.set_aside is not None:
        summary = f": {opened.damage.cause}. {opened.damage.outcome}" if opened.damage else ""
        detail = f"the store was damaged{summary}. It is kept under another name. Run weaveipam check"
        reporter(Report.error("store-set-aside", kept=str(opened.set_aside), detail=detail))
    if opened.has_unreadable_commits:
        detail = (
            "the last records of the store cannot be read, probably because of a power failure or a bad "
            "disk. If no other daemon has them, addresses that are in use may be allocated again"
        )
        reporter(Report.error("store-cut", detail=detail))


def _report_new_identity(config: Config, opened: Opened, peer: Peer, reporter: Reporter) -> None:
    level = Level.INFO if opened.set_aside is None else Level.ERROR
    why = "there was no store" if opened.set_aside is None else "the store was damaged"
    detail = f"{why}, so the daemon has a new identity and owns nothing yet"
    reporter(Report(level, "new-incarnation", (("identity", str(peer)), ("detail", detail))))
    has_cluster = any(isinstance(record, Born) for record in opened.records)
    if (config.name in config.init.seeds or config.init.consensus) and not (config.pools or has_cluster):
        detail = (
            "no pool is configured, so a new cluster has no addresses. Create one with weaveipam pool create"
        )
        reporter(Report.warning("no-pools", detail=detail))


_APPLICATION_ID = b"weaveipam: the machine of a store"
"""
The application ID that is hashed with the machine ID as the key, so that a store does not reveal the ID.

Never change it, because existing stores contain the result. Source: machine-id(5),
sd_id128_get_machine_app_specific(3).
"""
_MACHINE_ID_FILES = ("etc/machine-id", "var/lib/dbus/machine-id")
"""The locations of the machine ID: systemd's file, and the D-Bus file on hosts without systemd."""
_MACHINE_ID = re.compile(r"(?!0{32})[0-9a-f]{32}")


def machine_hash(root: Path = Path("/"), mounts: Path = Path("/proc/self/mountinfo")) -> str | None:
    """
    Returns a hash of the host's machine ID, as 32 hexadecimal digits.

    Returns None if the host has no machine ID, or if the ID is part of a container image, because all
    containers of that image would share it. An ID that is mounted into a container is accepted.

    Args:
        root: The root of the file system.
        mounts: The mountinfo file of this process, in the format of proc(5).
    """
    for name in _MACHINE_ID_FILES:
        path = root / name
        try:
            machine_id = path.read_text(encoding="ascii").strip()
            if _MACHINE_ID.fullmatch(machine_id) and not _is_in_image(path.resolve(), mounts):
                return hmac.new(bytes.fromhex(machine_id), _APPLICATION_ID, hashlib.sha256).hexdigest()[:32]
        except (OSError, ValueError):
            continue
    return None


def _is_in_image(path: Path, mounts: Path) -> bool:
    """Returns whether a file is on an overlay file system, and so is probably part of a container image."""
    fs_types: dict[str, str] = {}
    for line in mounts.read_text(encoding="utf-8", errors="replace").splitlines():
        before, _, after = line.partition(" - ")
        # The fifth field is the mount point, and the file system type follows the separator.
        fs_types[before.split()[4]] = after.split()[0]  # the last mount at a path hides the others
    nearest = next((str(parent) for parent in (path, *path.parents) if str(parent) in fs_types), "")
    return fs_types.get(nearest) == "overlay"
