"""
Marks NetBox records as belonging to a cluster, with a tag at the start of their description.

A mark has a *use*: `block` for the records of a pool's blocks, `service` for Service addresses, and none for
mirrored allocations.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import Self

from weaveipam.integrations.netbox.client import Filters, Record

DESCRIPTION_CHARACTERS = 200
"""The longest description that NetBox accepts."""
_PLAIN_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")


@dataclass(frozen=True, slots=True)
class Mark:
    """The description prefix that identifies one cluster's records for one use."""

    text: str

    @classmethod
    def of(cls, cluster: str, use: str = "") -> Self:
        """
        Returns the mark `[weaveipam:CLUSTER]`, or `[weaveipam-USE:CLUSTER]` if `use` is given.

        A cluster name that is too long or has special characters is replaced by its hash.
        """
        if not _PLAIN_NAME.fullmatch(cluster):
            cluster = hashlib.sha256(cluster.encode(errors="backslashreplace")).hexdigest()[:16]
        return cls(f"[weaveipam{'-' if use else ''}{use}:{cluster}]")

    @property
    def filters(self) -> Filters:
        """The query filters for records with this mark. They ignore case, so check results with `is_on`."""
        return {"description__isw": self.text}

    @property
    def filters_of_others(self) -> Filters:
        """The query filters for records that do not have this mark in any letter case."""
        return {"description__nisw": self.text}

    def is_on(self, record: Record) -> bool:
        """Returns whether a record has this mark."""
        return record["description"].startswith(self.text)

    def describe(self, text: str) -> str:
        """Returns the mark followed by `text`, escaped and truncated so that NetBox stores it unchanged."""
        shown = "".join(
            character if character.isprintable() else character.encode("unicode_escape").decode()
            for character in f"{self.text} {text}"
        ).rstrip()
        return shown if len(shown) <= DESCRIPTION_CHARACTERS else shown[: DESCRIPTION_CHARACTERS - 1] + "…"


def has_any_mark(record: Record) -> bool:
    """Returns whether a record has the mark of any cluster, for any use."""
    return re.match(r"\[weaveipam[-:]", record["description"]) is not None


def vrf_of(record: Record) -> str:
    """Returns the name of a record's VRF, or "" for the global table."""
    return record["vrf"]["name"] if record["vrf"] else ""
