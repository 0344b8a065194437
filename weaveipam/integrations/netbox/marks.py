"""How a cluster recognises its records in NetBox: by the beginning of their description."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import Self

from weaveipam.integrations.netbox.client import Filters, Record

DESCRIPTION_CHARACTERS = 200
"""NetBox refuses longer descriptions."""
_PLAIN_NAME = re.compile(r"[A-Za-z0-9._-]{1,63}")


@dataclass(frozen=True, slots=True)
class Mark:
    """The mark of one cluster for one use."""

    text: str

    @classmethod
    def of(cls, cluster: str, use: str = "") -> Self:
        """`[weaveipam:CLUSTER]` or `[weaveipam-USE:CLUSTER]`. An unusual name is replaced by its hash."""
        if not _PLAIN_NAME.fullmatch(cluster):
            cluster = hashlib.sha256(cluster.encode(errors="backslashreplace")).hexdigest()[:16]
        return cls(f"[weaveipam{'-' if use else ''}{use}:{cluster}]")

    @property
    def filters(self) -> Filters:
        """Asks NetBox for the records with this mark. It ignores letter case, so check with `is_on`."""
        return {"description__isw": self.text}

    @property
    def filters_of_others(self) -> Filters:
        """Asks NetBox for the records without this mark, in any letter case."""
        return {"description__nisw": self.text}

    def is_on(self, record: Record) -> bool:
        """Whether a record has this mark."""
        return str(record["description"]).startswith(self.text)

    def describe(self, text: str) -> str:
        """A description with the mark that NetBox stores unchanged: one line, and not too long."""
        shown = "".join(
            character if character.isprintable() else character.encode("unicode_escape").decode()
            for character in f"{self.text} {text}"
        ).rstrip()
        return shown if len(shown) <= DESCRIPTION_CHARACTERS else shown[: DESCRIPTION_CHARACTERS - 1] + "…"


def has_any_mark(record: Record) -> bool:
    """Whether any cluster has marked a record, for any use."""
    return re.match(r"\[weaveipam[-:]", record["description"]) is not None


def vrf_of(record: Record) -> str:
    """The name of a record's VRF. Empty: the global table."""
    return str(record["vrf"]["name"]) if record["vrf"] else ""
