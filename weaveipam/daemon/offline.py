"""
Reconstructs the API responses of a stopped daemon from its configuration and its store.

Support bundles use this when the daemon is down. It restores a node from a copy of the store and queries that
node directly, without any network access.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from weaveipam.config.config import Config
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.node.former_member import StateMachine, restore
from weaveipam.core.protocol.effects import Reply
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.requests import Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.pools import PoolList
from weaveipam.core.protocol.requests.status import GetRing
from weaveipam.core.protocol.values import RingId
from weaveipam.daemon.documents import Document, response_document
from weaveipam.daemon.file_keys import KEYS_NAME
from weaveipam.daemon.http.application import QUERIES_BY_PATH
from weaveipam.daemon.http.config import config_document
from weaveipam.daemon.keyring import COPY_NAME, KeyringFile
from weaveipam.daemon.storage.identity import identity_record
from weaveipam.daemon.storage.store import STORE_NAME, Store
from weaveipam.errors import ConfigError


def stored_responses(config: Config, why: str) -> Mapping[str, Any]:
    """
    Returns the JSON documents that the daemon would serve, by URL path. Only some routes are covered.

    Args:
        config: The daemon's configuration.
        why: Why the daemon is not responding, which is shown in its status.

    Raises:
        StorageError, OSError: the store cannot be read.
    """
    records = _read_records(config.data_dir / STORE_NAME)
    identity = identity_record(records)
    if identity is None:
        return {"/v1/config": config_document(config, None)}
    endpoint = config.advertise or config.bind
    # Port 0 (any free port) cannot be advertised, and the real port is unknown, so use the default.
    settings = config.settings(endpoint._replace(port=endpoint.port or 6783))
    settings = replace(settings, keyring=_read_keyring(config), session=bytes(SESSION_BYTES))
    node = restore(identity.peer, settings, Random(0), records, now=0.0)
    responses = {path: _ask(node, request) for path, request in QUERIES_BY_PATH.items()}
    responses["/v1/allocations"] = _ask(node, GetAllocations())
    documents = {
        path: response_document(response)
        for path, response in responses.items()
        if not isinstance(response, Refusal)
    }
    pools = responses["/v1/pools"]
    uses = pools.pools if isinstance(pools, PoolList) else ()
    cluster_pools = [use.pool for use in uses if not is_automatic(use.pool)]
    rings = sorted({RingId(pool.network, part.family) for pool in cluster_pools for part in pool.ranges})
    runs = [response_document(_ask(node, GetRing(ring))) for ring in rings]
    documents["/v1/ring"] = [run for ring in runs for run in _as_list(ring)]
    documents["/v1/config"] = config_document(config, cluster_pools or None)
    status = documents["/v1/status"]
    assert isinstance(status, dict), "a daemon never refuses its status"
    status |= {"ready": False, "why_not_ready": why}
    others = [problem for problem in _as_list(documents["/v1/check"]) if problem["kind"] != "not-ready"]
    documents["/v1/check"] = [{"kind": "not-ready", "detail": why}, *others]
    return documents


def _as_list(document: Document) -> list[Any]:
    assert isinstance(document, list), document
    return document


def _read_records(path: Path) -> Sequence[Record]:
    """Returns all records in a store. It reads a copy, because opening a store can modify it."""
    with tempfile.TemporaryDirectory() as directory:
        for file in (path, path.with_name(f"{path.name}-wal")):
            if file.exists():
                shutil.copy(file, directory)
        opened = Store.open(Path(directory) / path.name)
        opened.store.close()
        return opened.records


def _ask(node: StateMachine, request: Request) -> Response:
    """Returns the node's response to a read-only request."""
    return next(effect.response for effect in node.request(0, request, 0.0) if isinstance(effect, Reply))


def _read_keyring(config: Config) -> KeyRing:
    try:
        default = config.data_dir / (COPY_NAME if config.kubernetes else KEYS_NAME)
        return KeyringFile(config.keyring or default).read()
    except ConfigError:
        return UNSEALED
