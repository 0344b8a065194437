"""
The copy of the policies on disk, under which pods start after a reboot while the API server is unreachable.

It omits the pods of other nodes, because their addresses may have changed hands by then.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from weaveipam.daemon.kubernetes.policies.model import Labels
from weaveipam.daemon.kubernetes.policies.store import PolicyStore

FILE_NAME = "policies.jsonl"
"""The file in the data directory. A line with the switch and the namespaces precedes the policies."""


class Stored(NamedTuple):
    """The content of the file."""

    is_enabled: bool | None
    """None if the file is missing or damaged."""
    namespace_labels: Mapping[str, Labels]
    store: PolicyStore

    @classmethod
    def read(cls, path: Path) -> Stored:
        """Reads the file."""
        try:
            first, *others = path.read_bytes().splitlines()
            header = json.loads(first)
            if header["policies"] == len(others):
                return cls(bool(header["enabled"]), dict(header["namespaces"]), PolicyStore.decode(others))
        except (OSError, ValueError, KeyError, TypeError):
            pass
        return cls(None, {}, PolicyStore())

    def encode(self) -> bytes:
        """Returns the content of the file."""
        policies = self.store.encode()
        header = {
            "enabled": self.is_enabled,
            "namespaces": self.namespace_labels,
            "policies": policies.count(b"\n"),
        }
        return json.dumps(header).encode() + b"\n" + policies
