"""
Converts bodies, paths and parameters of HTTP requests to requests for the node.

`documents` converts the answers. docs/reference/http.md describes both for users.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any, NoReturn, TypeVar

from ring.address import Family, Range, format_address, parse_address, parse_range
from weaveipam.config.pool_settings import name_problem
from weaveipam.config.tables import Table
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    GetAllocations,
    Lookup,
    Release,
    Subject,
    Want,
)
from weaveipam.core.protocol.requests.conflicts import ResolveConflict
from weaveipam.core.protocol.requests.membership import RemovePeers, ReplaceElectors
from weaveipam.core.protocol.values import (
    ADDRESSES_MAX,
    DEFAULT_NETWORK,
    KEY_BYTES_MAX,
    LABEL_BYTES_MAX,
    LABELS_MAX,
    NAME_CHARACTERS_MAX,
    TTL_MAX_S,
)
from weaveipam.errors import RequestError

T = TypeVar("T")

ADDRESSES_CHARACTERS_MAX = 91
"""Most characters of a range: two IPv6 addresses, with their last 32 bits written as IPv4."""
KEY_LINE_CHARACTERS_MAX = 256
"""Most characters of a packet key with a comment."""
OWNER_CHARACTERS_MAX = 253
"""Most characters of a daemon's name, as for DNS names."""
POOLS_MAX = 64
"""Most pools in one request."""
SELECTOR_CHARACTERS_MAX = 4096
_UNFIT = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
"""Control characters and lone surrogates."""
_ALLOCATE = (
    *("network", "pool", "pools", "selector", "fallback", "kind", "family", "address", "addresses"),
    *("index", "prefix_length", "name", "sticky", "cluster_key", "subject", "durable", "labels", "ttl"),
    "within",
)
_EXCLUDED: Mapping[str, tuple[str, ...]] = {
    "index": ("address", "prefix_length"),
    "addresses": ("address", "family", "prefix_length", "index"),
    "within": ("address", "addresses", "family", "index"),
    "pools": ("pool",),
    "selector": ("pool", "pools"),
}
"""Fields that an allocation cannot have beside another one."""


class Fields(Table):
    """
    The fields of an object in a request. Null counts as absent.

    The methods raise an RequestError for a wrong value.
    """

    noun = "object"
    takes_single = False

    def __init__(
        self, values: Mapping[str, Any], keys: Collection[str], _problems: object = None, place: str = ""
    ) -> None:
        super().__init__(values, keys, [], place)
        if self.problems:
            raise RequestError("; ".join(self.problems))

    def wrong(self, key: str, sentence: str) -> NoReturn:
        """Refuses the value of a field."""
        raise RequestError(f"{self.place}{key}: {sentence}")

    def line(self, key: str, characters_max: int = NAME_CHARACTERS_MAX) -> str:
        """A string without control characters. Only an absent one is empty."""
        return "" if self.get(key) is None else self.fitting(key, self.text(key), characters_max)

    def lines(self, key: str, characters_max: int = NAME_CHARACTERS_MAX) -> tuple[str, ...]:
        """A list of such strings, none of them empty."""
        return tuple(self.fitting(key, text, characters_max) for text in self.texts(key))

    def fitting(self, key: str, text: str, characters_max: int) -> str:
        """Returns a text of a field if its length and characters are allowed."""
        if not 0 < len(text) <= characters_max:
            self.wrong(key, f"expected 1 to {characters_max} characters, not {len(text)}")
        if _UNFIT.search(text):
            self.wrong(key, "control characters and lone surrogates are not allowed")
        return text

    def parse(self, key: str, text: str, parse: Callable[[str], T]) -> T:
        """Converts a text of a field to an address or a range."""
        fitting = self.fitting(key, text, ADDRESSES_CHARACTERS_MAX)
        try:
            return parse(fitting)
        except ValueError as error:
            self.wrong(key, str(error))


def _fields(document: Mapping[str, Any], required: Collection[str], optional: Collection[str] = ()) -> Fields:
    fields = Fields(document, (*required, *optional))
    for key in required:
        if fields.get(key) is None:
            fields.wrong(key, "missing")
    return fields


def allocate_request(document: Mapping[str, Any]) -> Allocate:
    """
    Reads the body of `POST /v1/allocations`.

    Raises:
        RequestError: a field is unknown, missing, of a wrong type, or contradicts another.
    """
    fields = _fields(document, ("key",), _ALLOCATE)
    return Allocate(
        key=_key(fields),
        network=_network(fields),
        wants=_wants(fields),
        durable=bool(fields.switch("durable")),
        labels=_labels(fields, "labels"),
        name=fields.line("name", KEY_BYTES_MAX),
        sticky=bool(fields.switch("sticky")),
        cluster_wide=bool(fields.switch("cluster_key")),
        subject=_subject(fields.table("subject", ("namespace", "name", "labels", "namespace_labels"))),
        ttl_s=fields.number("ttl", 1, TTL_MAX_S),
    )


def release_request(key: str | None, address: str | None, network: str | None) -> Release:
    """
    The request to release the addresses of a key, or an address with all that were allocated with it.

    Raises:
        RequestError: both or none are given, or the address is invalid.
    """
    if (key is None) == (address is None):
        raise RequestError("key, address: name one of the two, and not both")
    values = {"key": key, "address": address, "network": network}
    fields = Fields(values, values)
    if address is None:
        return Release(key=_key(fields), network=_network(fields))
    return Release(address=fields.parse("address", address, parse_address), network=_network(fields))


def lookup_request(subject: str, network: str | None) -> Lookup:
    """
    The request to look up a key or an address. A text that can be an address is treated as one.

    Raises:
        RequestError: the key is empty or too long.
    """
    values = {"key": subject, "network": network}
    fields = Fields(values, values)
    try:
        return Lookup(address=parse_address(subject), network=_network(fields))
    except ValueError:
        return Lookup(key=_key(fields), network=_network(fields))


def list_request(asked: Mapping[str, str]) -> GetAllocations:
    """
    The request for allocations with `pool`, `network`, `namespace`, `label` and `range` of a URL.

    Raises:
        RequestError: a parameter has no valid text, or `range` is no range.
    """
    fields = Fields(asked, asked)
    within = fields.parse("range", asked["range"], parse_range) if "range" in asked else None
    labels = (("namespace", fields.line("namespace", LABEL_BYTES_MAX)),) if "namespace" in asked else ()
    if "label" in asked:
        name, equals, value = fields.line("label", 2 * LABEL_BYTES_MAX).partition("=")
        if not name or not equals:
            raise RequestError(f"label: write it as NAME=VALUE, not {asked['label']!r}")
        labels = (*labels, (name, value))
    return GetAllocations(
        fields.line("pool") or None, fields.line("network") or None, labels=labels, within=within
    )


def resolve_request(document: Mapping[str, Any]) -> ResolveConflict:
    """
    Reads the body of `POST /v1/conflicts/resolve`.

    Raises:
        RequestError: a field is unknown, missing or of a wrong type.
    """
    fields = _fields(document, ("range", "owner"), ("network",))
    family, addresses = fields.parse("range", fields.text("range"), parse_range)
    return ResolveConflict(family, addresses, fields.line("owner", OWNER_CHARACTERS_MAX), _network(fields))


def key_line(document: Mapping[str, Any]) -> str:
    """
    Reads the key in the body of `POST /v1/keyring/keys`.

    Raises:
        RequestError: the message names the field, but never contains the key.
    """
    key = _fields(document, ("key",)).get("key")
    if not isinstance(key, str) or not 0 < len(key) <= KEY_LINE_CHARACTERS_MAX:
        raise RequestError(f"key: expected a string of 1 to {KEY_LINE_CHARACTERS_MAX} characters")
    return key


def key_id(document: Mapping[str, Any]) -> str:
    """
    Reads the id in the body of `PUT /v1/keyring/used`.

    Raises:
        RequestError: a field is unknown, missing or of a wrong type.
    """
    return _fields(document, ("id",)).line("id")


def remove_request(name: str, document: Mapping[str, Any]) -> RemovePeers:
    """
    Reads a request `POST /v1/peers/{name}/remove`.

    Raises:
        RequestError: a field is unknown or of a wrong type.
    """
    fields = _fields(document, (), ("also", "force", "survivors"))
    names = {fields.fitting("name", name, OWNER_CHARACTERS_MAX), *fields.lines("also", OWNER_CHARACTERS_MAX)}
    survivors = None if fields.get("survivors") is None else _daemons(fields, "survivors")
    return RemovePeers(tuple(sorted(names)), bool(fields.switch("force")), survivors)


def electors_request(document: Mapping[str, Any]) -> ReplaceElectors:
    """
    Reads the body of `POST /v1/electors/replace`.

    Raises:
        RequestError: a field is unknown, missing or of a wrong type.
    """
    return ReplaceElectors(_daemons(_fields(document, ("names",)), "names"))


def _daemons(fields: Fields, key: str) -> tuple[str, ...]:
    """Names of daemons, sorted and without repeats."""
    return tuple(sorted(set(fields.lines(key, OWNER_CHARACTERS_MAX))))


def new_network(document: Mapping[str, Any]) -> str:
    """
    Reads the name in the body of `POST /v1/networks`.

    Raises:
        RequestError: a field is unknown, missing or wrong.
    """
    fields = _fields(document, ("name",))
    if problem := name_problem(fields.get("name")):
        fields.wrong("name", problem)
    return fields.text("name")


def name_of(field: str, name: str | None) -> str | None:
    """The name of a pool or network in a parameter, or None.  Raises RequestError for an invalid name."""
    return Fields({field: name}, (field,)).line(field) or None


def family_of(text: str | None) -> Family | None:
    """The family for "4" or "6", or None.  Raises RequestError for anything else."""
    if text not in {None, "4", "6"}:
        Fields({"family": text}, ("family",)).expected("family", "4 or 6")
    return None if text is None else Family(int(text))


def _key(fields: Fields) -> str:
    key = fields.line("key", KEY_BYTES_MAX)
    if len(key.encode()) > KEY_BYTES_MAX:
        fields.wrong("key", f"expected at most {KEY_BYTES_MAX} bytes of UTF-8, not {len(key.encode())}")
    return key


def _network(fields: Fields) -> str:
    return fields.line("network") or DEFAULT_NETWORK


def _labels(fields: Fields, key: str) -> tuple[tuple[str, str], ...]:
    labels = fields.pairs(key)
    if len(labels) > LABELS_MAX:
        fields.wrong(key, f"expected at most {LABELS_MAX} labels, not {len(labels)}")
    for text in (*labels, *filter(None, labels.values())):
        fields.fitting(key, text, LABEL_BYTES_MAX)
    return tuple(sorted(labels.items()))


def _subject(fields: Fields) -> Subject:
    """The pod that gets the address. Labels that are absent are unknown."""
    labels, namespace_labels = (
        None if fields.get(key) is None else _labels(fields, key) for key in ("labels", "namespace_labels")
    )
    namespace, name = (fields.line(key, LABEL_BYTES_MAX) for key in ("namespace", "name"))
    return Subject(namespace, name, labels, namespace_labels)


def _wants(fields: Fields) -> tuple[Want, ...]:
    """The wanted addresses: one, or several with `addresses` or `dual`."""
    for key, others in _EXCLUDED.items():
        if _is_given(fields, key) and any(_is_given(fields, other) for other in others):
            fields.wrong(key, f"leave out {' and '.join(others)}")
    pools = (fields.line("pool"),) if _is_given(fields, "pool") else fields.lines("pools")
    if len(pools) > POOLS_MAX:
        fields.wrong("pools", f"expected at most {POOLS_MAX} names, not {len(pools)}")
    family, address = fields.get("family"), fields.get("address")
    if family not in (None, "dual") and (type(family) is not int or family not in set(Family)):
        fields.expected("family", '4, 6, "dual" or null')
    want = Want(
        family=Family(family) if isinstance(family, int) else None,
        pools=pools,
        prefix_length=fields.number("prefix_length", 0, Family.V6.bits),
        selector=fields.line("selector", SELECTOR_CHARACTERS_MAX),
        index=fields.number("index", 0),
        fallback=bool(fields.switch("fallback")),
        kind=fields.line("kind"),
    )
    if fields.get("addresses") is not None:
        return _listed(fields, want)
    if fields.get("within") is not None:
        version, addresses = fields.parse("within", fields.text("within"), parse_range)
        return (replace(want, family=version, within=(addresses,), ranged=True),)
    if family == "dual":
        if address is not None or want.prefix_length is not None:
            fields.wrong("family", "with dual, leave out address and prefix_length")
        return tuple(replace(want, family=version) for version in Family)
    return (want if address is None else _exactly(fields, "address", fields.text("address"), want),)


def _is_given(fields: Fields, key: str) -> bool:
    return fields.get(key) not in (None, [])


def _listed(fields: Fields, want: Want) -> tuple[Want, ...]:
    """A `Want` for each of several given addresses."""
    texts = fields.texts("addresses")
    if not 0 < len(texts) <= ADDRESSES_MAX:
        fields.wrong("addresses", f"expected a list of 1 to {ADDRESSES_MAX} addresses")
    wants = tuple(_exactly(fields, "addresses", text, want) for text in texts)
    if len({(found.family, found.within) for found in wants}) < len(wants):
        fields.wrong("addresses", "an address is listed twice")
    return wants


def _exactly(fields: Fields, key: str, text: str, want: Want) -> Want:
    """A `Want` for a given address, or for the block of its length that starts there."""
    family, address = fields.parse(key, text, parse_address)
    length = family.bits if want.prefix_length is None else want.prefix_length
    if want.family not in {None, family}:
        fields.wrong("family", f"the address is IPv{family}, not IPv{want.family}")
    if length > family.bits:
        fields.wrong("prefix_length", f"expected 0 to {family.bits}, not {length}")
    size = 1 << (family.bits - length)
    if address % size:
        start = format_address(family, address - address % size)
        fields.wrong(key, f"no /{length} starts there. The block around it starts at {start}.")
    return replace(want, family=family, within=(Range(address, address + size),))
