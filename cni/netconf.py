"""
Parses the top-level keys of a network configuration that affect address allocation.

As in plugins written in Go, keys are case-insensitive. Unknown keys are ignored, because the configuration
also contains the main plugin's keys. `cni.ipam` parses the `ipam` block.

Sources: the CNI specification 1.1.0 and CONVENTIONS.md.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

from cni.codes import CniError, Code
from cni.environ import IDENTIFIER, Verb, is_ifname
from cni.fields import Block, reject_config
from ring.address import Family
from weaveipam.core.protocol.text import decode_text

VERSIONS = ("0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0")
"""
The supported versions of the CNI specification, oldest first. Keep `native/shim.c` in sync with this list.

A configuration without a version is treated as the oldest one, as in libcni.
"""

SINGLE_ADDRESS_VERSIONS = ("0.1.0", "0.2.0")
"""The versions whose results can contain only one IPv4 and one IPv6 address."""

FALLBACK_VERSION = "1.0.0"
"""The version in error output if the caller has specified no valid version."""

NAME_CHARACTERS_MAX = 200
"""
The maximum length of a network name.

Even with the longest container ID, an allocation key then has at most 512 characters.
"""

_SINCE: Mapping[Verb, str] = {Verb.CHECK: "0.4.0", Verb.GC: "1.1.0", Verb.STATUS: "1.1.0"}
_LIKELY_VERSION = re.compile(r"[0-9A-Za-z.+-]{1,32}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Network:
    """A network configuration, with the fields that every command needs."""

    name: str
    version: str
    """The version of the CNI specification. DEL and VERSION accept any version, even an unknown one."""
    document: Block

    def key(self, container_id: str, ifname: str) -> str:
        """Returns the allocation key for an interface of a container in this network."""
        return f"{self.prefix}{container_id}/{ifname}"

    @property
    def prefix(self) -> str:
        """The prefix of all this network's allocation keys. It is unique, because names contain no slash."""
        return f"cni/{self.name}/"


def read_document(stdin: bytes) -> Block:
    """
    Decodes a network configuration from JSON.

    Raises:
        CniError: code 6; the input is not a single JSON object.
    """
    try:
        document = json.loads(decode_text(stdin))
    except (ValueError, RecursionError) as error:
        raise CniError(
            Code.CANNOT_DECODE, f"the network configuration is not JSON: {error}", "correct the file"
        ) from None
    if not isinstance(document, dict):
        raise CniError(Code.CANNOT_DECODE, "the network configuration is not an object", "correct the file")
    return Block(document)


def version_of(stdin: bytes, fallback: str = FALLBACK_VERSION) -> str:
    """Returns the `cniVersion` of a call if it looks valid, and otherwise `fallback`. Never raises."""
    try:
        version = read_document(stdin).get("cniVersion")
    except CniError:
        return fallback
    if isinstance(version, str) and _LIKELY_VERSION.fullmatch(version):
        return version
    return fallback


def read_network(verb: Verb, stdin: bytes) -> Network:
    """
    Parses a network configuration, and validates its name and version.

    A DEL is accepted in any version, because it prints no result, and rejecting it would leak the addresses.

    Raises:
        CniError: the input is not JSON (code 6), the version is unsupported or lacks the command (code 1), or
            the name is missing or invalid (code 7).
    """
    document = read_document(stdin)
    version = document.get("cniVersion")
    if version in (None, ""):
        version = VERSIONS[0]
    if verb is not Verb.DEL:
        _check_version(verb, version)
    name = document.get("name")
    if not isinstance(name, str) or not IDENTIFIER.fullmatch(name) or len(name) > NAME_CHARACTERS_MAX:
        reject_config("name", f"expected letters, digits, '_', '.' and '-', at most {NAME_CHARACTERS_MAX}")
    return Network(name, str(version), document)


def _check_version(verb: Verb, version: object) -> None:
    if version not in VERSIONS:
        raise CniError(
            Code.INCOMPATIBLE_VERSION,
            f"cniVersion {version} is not supported",
            f"set cniVersion to one of {', '.join(VERSIONS)}",
        )
    since = _SINCE.get(verb, VERSIONS[0])
    if VERSIONS.index(str(version)) < VERSIONS.index(since):
        raise CniError(
            Code.INCOMPATIBLE_VERSION, f"{verb} is not part of CNI {version}", f"set cniVersion to {since}"
        )


def read_previous_result(network: Network) -> frozenset[tuple[Family, int]]:
    """
    Returns the addresses in `prevResult`, which CHECK compares with the allocation.

    Raises:
        CniError: code 7; `prevResult` is missing or malformed.
    """
    if not isinstance(network.document.get("prevResult"), dict):
        reject_config("prevResult", "expected the result of the ADD")
    addresses = network.document.table("prevResult").tables("ips")
    return frozenset(address.interface("address")[:2] for address in addresses)


def read_valid_attachments(network: Network) -> tuple[str, ...]:
    """
    Returns the sorted allocation keys of the attachments that GC must keep in this network.

    libcni has used two names for this list, and both are accepted. An empty list releases all addresses, and
    so does null, which is how Go encodes an empty list.

    Raises:
        CniError: code 7; the list is missing or has an invalid entry, so nothing may be released.
    """
    names = ("cni.dev/valid-attachments", "cni.dev/attachments")
    name = next((name for name in names if network.document.get(name) is not None), "")
    if not name:
        if any(key.lower() in names for key in network.document.values):
            return ()
        reject_config("cni.dev/valid-attachments", "missing. Without it, all addresses would be released")
    keys: set[str] = set()
    for entry in network.document.tables(name):
        container_id, ifname = entry.text("containerID"), entry.text("ifname")
        if not IDENTIFIER.fullmatch(container_id) or not is_ifname(ifname):
            reject_config(name, "an entry has no container or no interface")
        keys.add(network.key(container_id, ifname))
    return tuple(sorted(keys))
