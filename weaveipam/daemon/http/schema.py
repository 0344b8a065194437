"""
Defines the bodies of HTTP requests, and converts them to requests for the node.

`operations` assigns the bodies to routes, and `documents` converts the node's responses back to JSON.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ring.address import Family, Range, format_address, parse_address, parse_range
from weaveipam.config.pool_settings import NAME, name_problem
from weaveipam.core.protocol.durable_default import is_durable_by_default
from weaveipam.core.protocol.findings import CONCERNED_MAX, DETAIL_CHARACTERS_MAX, FINDINGS_MAX
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    GetAllocations,
    Lookup,
    Release,
    Subject,
    Want,
)
from weaveipam.core.protocol.requests.membership import RemovePeers, ReplaceElectors
from weaveipam.core.protocol.values import (
    ADDRESSES_MAX,
    DEFAULT_NETWORK,
    KEY_BYTES_MAX,
    LABEL_BYTES_MAX,
    NAME_CHARACTERS_MAX,
    TTL_MAX_S,
)
from weaveipam.daemon.http.fields import (
    Body,
    Field,
    Fields,
    Form,
    labels,
    line,
    line_schema,
    names,
    nested,
    nested_list,
    number,
    parsed,
    parsed_list,
    short_line,
    switch,
)
from weaveipam.daemon.http.parameters import WAIT_S
from weaveipam.errors import RequestError

KEY_LINE_CHARACTERS_MAX = 256
"""The maximum length of an encryption key with its comment."""
OWNER_CHARACTERS_MAX = 253
"""The maximum length of a daemon's name, which is the same as for a DNS name."""
CLAIMS_MAX = 128
"""The most claims in one request. Each claim counts as a pending request on the member that executes it."""
POOLS_MAX = 64
"""The most pools that one request can specify."""
SELECTOR_CHARACTERS_MAX = 4096


def _parse_family(fields: Fields, key: str) -> Family | str:
    family = fields.get(key)
    if family == "dual":
        return "dual"
    if type(family) is not int or family not in set(Family):
        fields.reject_value(key, '4, 6, "dual" or null')
    return Family(family)


def _parse_label(fields: Fields, key: str) -> tuple[str, str]:
    name, equals, value = fields.check_text(key, fields.text(key), 2 * LABEL_BYTES_MAX).partition("=")
    if not name or not equals:
        fields.reject(key, f"write it as NAME=VALUE, not {fields.get(key)!r}")
    return name, value


def _parse_secret(fields: Fields, key: str) -> str:
    """Reads an encryption key. Error messages never contain the key."""
    secret = fields.get(key)
    if not isinstance(secret, str) or not 0 < len(secret) <= KEY_LINE_CHARACTERS_MAX:
        fields.reject(key, f"expected a string of 1 to {KEY_LINE_CHARACTERS_MAX} characters")
    return secret


def _parse_claims(fields: Fields, key: str) -> list[Any]:
    claims = fields.get(key)
    if not isinstance(claims, list) or len(claims) > CLAIMS_MAX:
        fields.reject(key, f"expected a list of at most {CLAIMS_MAX} allocation requests")
    return claims


def _parse_new_name(fields: Fields, key: str) -> str:
    if problem := name_problem(fields.get(key)):
        fields.reject(key, problem)
    return fields.text(key)


KEY = short_line("The ID of the allocation, chosen by the client.", KEY_BYTES_MAX).with_example("vm-1")
NETWORK = line(f"The network. Default: `{DEFAULT_NETWORK}`.", default=DEFAULT_NETWORK).with_example(
    DEFAULT_NETWORK
)
ADDRESS = parsed("Any address of the allocation. All its addresses are released.", parse_address)
DAEMON = line("The name of a daemon.", OWNER_CHARACTERS_MAX)
FILTERS: Form = {
    "pool": line("Return only allocations with an address from this pool.", default=None),
    "network": line("Return only allocations in this network.", default=None),
    "namespace": line("Return only allocations with this `namespace` label.", LABEL_BYTES_MAX),
    "label": Field(
        "Return only allocations with this label, as `NAME=VALUE`.",
        line_schema(2 * LABEL_BYTES_MAX),
        _parse_label,
    ),
    "range": parsed(
        "Return only allocations in this range. Only members with addresses in the range are queried, and"
        f" `network` defaults to `{DEFAULT_NETWORK}`.",
        parse_range,
    ),
}
"""The URL parameters that filter a list of allocations."""

_SUBJECT = Body(
    "Subject",
    {
        "namespace": line("The namespace of the pod.", LABEL_BYTES_MAX),
        "name": line("The name of the pod.", LABEL_BYTES_MAX),
        "labels": labels("All labels of the pod. If omitted, they are treated as unknown.", default=None),
        "namespace_labels": labels(
            "All labels of the pod's namespace. If omitted, they are treated as unknown.", default=None
        ),
    },
)
ALLOCATION = Body(
    "AllocationRequest",
    {
        "key": KEY.required(),
        "network": NETWORK,
        "pool": line("Allocate only from this pool. Default: all pools that match the request."),
        "pools": names("Allocate only from these pools, in this order.", count_max=POOLS_MAX),
        "selector": line(
            "Allocate only from pools that match this label selector, such as `zone=a,!gpu`.",
            SELECTOR_CHARACTERS_MAX,
        ),
        "fallback": switch("Whether to use other pools if the specified ones are full. Default: false."),
        "kind": line("What the address is for, which selects among nested pools."),
        "family": Field(
            "The IP family. `dual` allocates one address of each family atomically, and cannot be"
            " combined with `address` or `prefix_length`. Default: 4 if the pools have IPv4, otherwise 6.",
            {
                "anyOf": [
                    {"type": "integer", "enum": [*map(int, Family)]},
                    {"type": "string", "enum": ["dual"]},
                ]
            },
            _parse_family,
        ),
        "address": parsed("Allocate this specific address (a static IP).", parse_address),
        "addresses": parsed_list(
            "Allocate these specific addresses, either all or none.", parse_address, ADDRESSES_MAX
        ),
        "index": number(
            "Allocate the address at this zero-based index in the first pool. The index also counts"
            " addresses that are never allocated.",
            0,
        ),
        "prefix_length": number(
            "Allocate an aligned block with this prefix length. With `address`, the block starts there.",
            0,
            Family.V6.bits,
        ),
        "name": line("The name for which an address is preallocated or kept.", KEY_BYTES_MAX),
        "sticky": switch(
            "Whether the addresses are kept after a release for the next request with the same `name`, or"
            " with the same key if there is no name. Default: false."
        ),
        "cluster_key": switch(
            "Whether the key refers to the same allocation on every daemon. A new durable key can stay"
            " allocated after `not-ready`, so retry the request or release the key. Default: false."
        ),
        "subject": nested("The pod that gets the address. Pool selectors are matched against it.", _SUBJECT),
        "durable": switch(
            "Whether the allocation survives a power failure and the loss of this daemon. Default: true,"
            " unless the request has a `ttl` or the key is a container's.",
            default=None,
        ),
        "labels": labels("Labels to store with the allocation."),
        "ttl": number("The time to live in seconds. By default, the allocation never expires.", 1, TTL_MAX_S),
        "within": parsed("Allocate only from this range, which also determines the IP family.", parse_range),
    },
    exclusions={
        "index": ("address", "prefix_length"),
        "addresses": ("address", "family", "prefix_length", "index"),
        "within": ("address", "addresses", "family", "index"),
        "pools": ("pool",),
        "selector": ("pool", "pools"),
    },
)
CLAIMS = Body(
    "Claims",
    {
        "claims": Field(
            "The allocations to restore, each as an `AllocationRequest`.",
            {"type": "array", "items": {"type": "object"}, "maxItems": CLAIMS_MAX},
            _parse_claims,
        ).required()
    },
)
REMOVAL = Body(
    "RemovalRequest",
    {
        "also": names("Other daemons to remove in the same decision.", OWNER_CHARACTERS_MAX),
        "force": switch("Whether to proceed even if some of the daemons responded recently. Default: false."),
        "survivors": names(
            "All remaining daemons. Required if half or more of the electors are removed.",
            OWNER_CHARACTERS_MAX,
        ),
    },
    is_optional=True,
)
ELECTORS = Body(
    "ElectorsRequest",
    {"names": names("The daemons that stop being electors.", OWNER_CHARACTERS_MAX).required()},
)
PLEDGERS = Body(
    "PledgesRequest",
    {"names": names("The members to ask, or none for all.", OWNER_CHARACTERS_MAX).required()},
)
NEW_NETWORK = Body(
    "NewNetwork",
    {
        "name": Field(
            "The name of the network.",
            {"type": "string", "maxLength": NAME_CHARACTERS_MAX, "pattern": f"^{NAME.pattern}$"},
            _parse_new_name,
        ).required()
    },
)
NEW_TOKEN = Body(
    "NewToken",
    {
        "name": NEW_NETWORK.form["name"].with_description("The name of the token."),
        "pools": names(
            "The pools in which the token may allocate and release. By default, it is read-only.",
            count_max=POOLS_MAX,
        ),
    },
)
_REPORTED_FINDING = Body(
    "ReportedFinding",
    {
        "kind": line("The kind of finding. In a report about NetBox, it lacks `netbox-`.").required(),
        "summary": line("What is wrong.", DETAIL_CHARACTERS_MAX).required(),
        "subject": line("The object that the finding is about.", DETAIL_CHARACTERS_MAX),
        "steps": names("Explanations and remedies.", DETAIL_CHARACTERS_MAX, FINDINGS_MAX),
        "pools": names("The pools that the finding concerns.", DETAIL_CHARACTERS_MAX, CONCERNED_MAX),
        "services": names("Its Services, as `NAMESPACE/NAME`.", DETAIL_CHARACTERS_MAX, CONCERNED_MAX),
        "addresses": names("Its addresses.", DETAIL_CHARACTERS_MAX, CONCERNED_MAX),
    },
)
_REPORTED_FINDINGS = nested_list("The findings.", _REPORTED_FINDING, count_max=32)
NETBOX_REPORT = Body(
    "NetBoxReport",
    {
        "findings": _REPORTED_FINDINGS,
        "ttl": number("Seconds until the report expires.", 1, 3600).required(),
        # COMPAT(0.13.0, running): that release sends this field instead of `findings`.
        "problems": labels("A description for each kind of problem.", characters_max=1000),
    },
)
_CONCERNED = Body(
    "Concerned",
    {
        "pools": names("The pools that a finding concerns.", DETAIL_CHARACTERS_MAX, CONCERNED_MAX),
        "services": names("Its Services, as `NAMESPACE/NAME`.", DETAIL_CHARACTERS_MAX, CONCERNED_MAX),
    },
)
CONTROLLER_REPORT = Body(
    "ControllerReport",
    {
        "findings": _REPORTED_FINDINGS,
        "objects": number("The number of objects that the controller cannot serve.", 0, 2**31 - 1).required(),
        # COMPAT(0.13.0, running): that release sends the remaining fields instead of `findings`.
        "problems": names("The text of each finding.", DETAIL_CHARACTERS_MAX, FINDINGS_MAX + 1),
        "subjects": names("The object that each finding is about.", DETAIL_CHARACTERS_MAX, FINDINGS_MAX),
        "concerned": nested_list("What each finding concerns.", _CONCERNED, FINDINGS_MAX + 1),
        "reservations": names(
            "WeaveReservations with addresses in use.", DETAIL_CHARACTERS_MAX, FINDINGS_MAX
        ),
        "reservation_problems": names(
            "The finding about each of those.", DETAIL_CHARACTERS_MAX, FINDINGS_MAX
        ),
    },
)
NEW_KEY = Body(
    "NewKey",
    {
        "key": Field(
            "The key, as a line of the key file.",
            {"type": "string", "minLength": 1, "maxLength": KEY_LINE_CHARACTERS_MAX},
            _parse_secret,
        ).required()
    },
)
KEY_CHOICE = Body("KeyChoice", {"id": line("The ID of a key that the daemon accepts.").required()})
_SELECTION: Form = {"key": KEY, "address": ADDRESS, "network": NETWORK}


def allocate_request(
    document: Mapping[str, Any], *, wait_s: float = WAIT_S, dry_run: bool = False, at: int = 0
) -> Allocate:
    """
    Parses the body of `POST /v1/allocations`.

    The other arguments are fields of the result, which is too large to copy for each of them.

    Raises:
        RequestError: a field is unknown, missing or invalid, or conflicts with another field.
    """
    fields = ALLOCATION.fields(document)
    key, durable, ttl_s = fields["key"], fields["durable"], fields["ttl"]
    return Allocate(
        key=key,
        network=fields["network"],
        wants=_parse_wants(fields),
        durable=is_durable_by_default(key, ttl_s) if durable is None else durable,
        labels=fields["labels"],
        name=fields["name"],
        sticky=fields["sticky"],
        cluster_wide=fields["cluster_key"],
        subject=_parse_subject(fields["subject"]),
        ttl_s=ttl_s,
        packed=False,
        wait_s=wait_s,
        dry_run=dry_run,
        at=at,
    )


def release_request(key: str | None, address: str | None, network: str | None) -> Release:
    """
    Returns the request that releases an allocation, given either its key or one of its addresses.

    Raises:
        RequestError: both or neither of `key` and `address` are given, or a value is invalid.
    """
    if (key is None) == (address is None):
        raise RequestError("key, address: specify exactly one of the two")
    fields = Fields({"key": key, "address": address, "network": network}, _SELECTION)
    if address is None:
        return Release(key=fields["key"], network=fields["network"])
    return Release(address=fields["address"], network=fields["network"])


def lookup_request(subject: str, network: str | None) -> Lookup:
    """
    Returns the request that looks up `subject`, as an address if it parses as one and otherwise as a key.

    Raises:
        RequestError: the key is empty or too long.
    """
    fields = Fields({"key": subject, "network": network}, _SELECTION)
    try:
        return Lookup(address=parse_address(subject), network=fields["network"])
    except ValueError:
        return Lookup(key=fields["key"], network=fields["network"])


def list_request(query: Mapping[str, str]) -> GetAllocations:
    """
    Returns the request that lists allocations, using the `FILTERS` among a URL's parameters.

    Raises:
        RequestError: a filter has an invalid value.
    """
    fields = Fields({name: query.get(name) for name in FILTERS}, FILTERS)
    within, namespace, label = fields["range"], fields["namespace"], fields["label"]
    label_filters = tuple(pair for pair in (namespace and ("namespace", namespace), label) if pair)
    return GetAllocations(fields["pool"], fields["network"], labels=label_filters, within=within)


def key_line(document: Mapping[str, Any]) -> str:
    """
    Returns the encryption key in the body of `POST /v1/keyring/keys`.

    Raises:
        RequestError: the body is invalid. The message identifies the field, but never contains the key.
    """
    return str(NEW_KEY.fields(document)["key"])


def key_id(document: Mapping[str, Any]) -> str:
    """
    Returns the key ID in the body of `PUT /v1/keyring/used`.

    Raises:
        RequestError: a field is unknown, missing or invalid.
    """
    return str(KEY_CHOICE.fields(document)["id"])


def remove_request(name: str, document: Mapping[str, Any]) -> RemovePeers:
    """
    Parses the name and the body of `POST /v1/peers/{name}/remove`.

    Raises:
        RequestError: a field is unknown or invalid.
    """
    fields = REMOVAL.fields(document)
    removed = _sorted((Fields({"name": name}, {"name": DAEMON})["name"], *fields["also"]))
    survivors = None if fields.get("survivors") is None else _sorted(fields["survivors"])
    return RemovePeers(removed, fields["force"], survivors)


def electors_request(document: Mapping[str, Any]) -> ReplaceElectors:
    """
    Parses the body of `POST /v1/electors/replace`.

    Raises:
        RequestError: a field is unknown, missing or invalid.
    """
    return ReplaceElectors(_sorted(ELECTORS.fields(document)["names"]))


def _sorted(daemons: tuple[str, ...]) -> tuple[str, ...]:
    """Sorts daemon names and removes duplicates."""
    return tuple(sorted(set(daemons)))


def new_network(document: Mapping[str, Any]) -> str:
    """
    Returns the network name in the body of `POST /v1/networks`.

    Raises:
        RequestError: a field is unknown, missing or invalid.
    """
    return str(NEW_NETWORK.fields(document)["name"])


def _parse_subject(fields: Fields | None) -> Subject:
    """Parses the description of the pod that gets the address. Omitted labels count as unknown."""
    if fields is None:
        return Subject()
    pod_labels, namespace_labels = fields["labels"], fields["namespace_labels"]
    return Subject(fields["namespace"], fields["name"], pod_labels, namespace_labels)


def _parse_wants(fields: Fields) -> tuple[Want, ...]:
    """Returns one `Want` for each requested address. There are several with `addresses` or `dual`."""
    for key, others in ALLOCATION.exclusions.items():
        if _is_given(fields, key) and any(_is_given(fields, other) for other in others):
            fields.reject(key, f"leave out {' and '.join(others)}")
    pools = (fields["pool"],) if _is_given(fields, "pool") else fields["pools"]
    family = fields["family"]
    want = Want(
        family=None if family == "dual" else family,
        pools=pools,
        prefix_length=fields["prefix_length"],
        selector=fields["selector"],
        index=fields["index"],
        fallback=fields["fallback"],
        kind=fields["kind"],
    )
    if listed := fields["addresses"]:
        if len(set(listed)) < len(listed):
            fields.reject("addresses", "an address is listed twice")
        return tuple(_exact_want(fields, "addresses", address, want) for address in listed)
    if within := fields["within"]:
        return (replace(want, family=within[0], within=(within[1],), ranged=True),)
    if family == "dual":
        if fields.get("address") is not None or want.prefix_length is not None:
            fields.reject("family", "with dual, leave out address and prefix_length")
        return tuple(replace(want, family=version) for version in Family)
    address = fields["address"]
    return (want if address is None else _exact_want(fields, "address", address, want),)


def _is_given(fields: Fields, key: str) -> bool:
    return fields.get(key) not in (None, [])


def _exact_want(fields: Fields, key: str, first_address: tuple[Family, int], want: Want) -> Want:
    """Narrows `want` to a specific address, or to the block of its prefix length that starts there."""
    family, address = first_address
    length = family.bits if want.prefix_length is None else want.prefix_length
    if want.family not in {None, family}:
        fields.reject("family", f"the address is IPv{family}, not IPv{want.family}")
    if length > family.bits:
        fields.reject("prefix_length", f"expected 0 to {family.bits}, not {length}")
    size = 1 << (family.bits - length)
    if address % size:
        start = format_address(family, address - address % size)
        fields.reject(key, f"no /{length} starts there. The block around it starts at {start}.")
    return replace(want, family=family, within=(Range(address, address + size),))
