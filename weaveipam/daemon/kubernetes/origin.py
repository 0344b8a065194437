"""
Records where the daemon's state was last used: in which Kubernetes cluster, ServiceAccount and Node.

This *origin* is stored in the data directory. The pod's token contains the UIDs of its ServiceAccount and
Node, so a daemon can recognize an ordinary restart without the API server.

Source: https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/
"""

from __future__ import annotations

import base64
import json
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access
from weaveipam.system import files

ORIGIN_NAME = "kubernetes-origin"
"""The file in the data directory that stores the origin."""
SET_ASIDE_NAME = "set-aside"
"""The subdirectory whose presence marks the state as left over (see `set_aside.py`)."""


class Origin(NamedTuple):
    """The UIDs of the Kubernetes objects that identify where a daemon runs. An unknown UID is empty."""

    account: str = ""
    """The UID of the daemon's ServiceAccount. It changes when weaveipam is reinstalled."""
    node: str = ""
    """The UID of the daemon's Node. Tokens have contained it since Kubernetes 1.30."""
    kubernetes: str = ""
    """
    The UID of the daemon's namespace, which identifies the Kubernetes cluster and survives an etcd restore.
    """


def origin_of_pod(access: Access) -> Origin:
    """Returns the UIDs in the pod's token. The kubelet wrote the token, so its signature is not verified."""
    try:
        bearer = dict(access.headers()).get("Authorization", "")
        payload = bearer.split(".")[1]
        claims = json.loads(base64.urlsafe_b64decode(payload + "=="))
        if legacy := claims.get("kubernetes.io/serviceaccount/service-account.uid"):  # Kubernetes 1.20
            return Origin(str(legacy))
        bound = claims["kubernetes.io"]
        return Origin(str(bound["serviceaccount"]["uid"]), str(bound.get("node", {}).get("uid", "")))
    except (ConfigError, LookupError, ValueError, TypeError, AttributeError):
        return Origin()


def read_origin(data_dir: Path) -> Origin | None:
    """Returns the recorded origin, or None if the file is missing or damaged."""
    try:
        stored = json.loads((data_dir / ORIGIN_NAME).read_bytes())
        return Origin(*(str(stored[name]) for name in Origin._fields))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def write_origin(data_dir: Path, origin: Origin) -> None:
    """Records the origin if it has changed. If the disk is full, the next start tries again."""
    with suppress(OSError):
        files.put(data_dir / ORIGIN_NAME, json.dumps(origin._asdict()).encode() + b"\n", 0o600)
