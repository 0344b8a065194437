"""
Gives a daemon a new identity at startup if an operator has marked its data directory as restored.

A data directory from a snapshot may lack votes and transfers that the daemon made later, so the old identity
must not continue. The marker is an empty file, so an operator can also create it in a disk image, or on a
host that does not have the `weaveipam` binary.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from random import Random

from ring.ring import Peer
from weaveipam.config.config import Config
from weaveipam.core.forming.new_identity import INCARNATION_RANDOM_BITS
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import Effect, Persist, Report, TakeNewIdentity
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.storage.identity import identity_record
from weaveipam.daemon.storage.store import Opened
from weaveipam.errors import StorageError
from weaveipam.system import files

RESTORED_NAME = "restored"
"""The name of the marker file in the data directory."""
_WHY = "its data directory is marked as restored"


def renew_if_restored(config: Config, opened: Opened, reporter: Reporter) -> Opened:
    """
    Gives the store a new identity if it is marked as restored, and returns it with its current records.

    The marker is deleted last, so that a crash cannot skip the identity change.

    Raises:
        StorageError: the store cannot be written, or the marker cannot be deleted.
    """
    marker = config.data_dir / RESTORED_NAME
    if not marker.exists():
        return opened
    if (identity := identity_record(opened.records)) is not None:
        # The node is only restored to compute the writes, so its endpoint and session are placeholders.
        settings = replace(config.settings(Endpoint("localhost", 1)), session=bytes(SESSION_BYTES))
        incarnation = time.time_ns() // 1_000_000 << INCARNATION_RANDOM_BITS
        effects = renewal_effects(identity.peer, settings, opened.records, incarnation, Random())
        opened.store.write([effect for effect in effects if isinstance(effect, Persist)])
        for report in (effect for effect in effects if isinstance(effect, Report)):
            reporter(report)
        opened = replace(opened, records=opened.store.read())
    try:
        marker.unlink()
        files.sync(config.data_dir)
    except OSError as error:
        raise StorageError(f"cannot delete {marker} ({error.strerror}): delete it yourself") from error
    return opened


def renewal_effects(
    peer: Peer, settings: NodeSettings, records: Sequence[Record], incarnation: int, rng: Random
) -> Sequence[Effect]:
    """
    Returns the writes and reports that give a restored store a new identity. Performs no I/O.

    Args:
        peer: The identity in the store.
        settings: The daemon's settings.
        records: All records in the store.
        incarnation: The current time as an incarnation number. The new identity gets a higher number, because
            the daemon may have taken other identities since the snapshot.
        rng: Supplies the random bits of the new identity.
    """
    node = Node.restore(peer, settings, rng, records, now=0.0)
    return node.end_identity(TakeNewIdentity(_WHY, Peer(peer.name, incarnation), keeps_names=True))
