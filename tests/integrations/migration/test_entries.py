"""Claims for addresses in use at another address manager."""

from __future__ import annotations

from ring.address import parse_address
from weaveipam.core.protocol.values import ADDRESSES_MAX
from weaveipam.integrations.migration.entries import (
    Attachment,
    ImportClaim,
    SourceEntry,
    claims_of,
    quote_short,
)

ONE, TWO, SIX = (parse_address(text) for text in ("10.0.0.1", "10.0.0.2", "fd00::1"))


def key_of(attachment: Attachment) -> str:
    """A key. The container `bad` cannot have one."""
    if attachment.container_id == "bad":
        raise ValueError("bad is not a container id")
    return f"{attachment.container_id}/{attachment.ifname}"


def test_the_addresses_of_one_key_are_claimed_together() -> None:
    """One key's addresses form one claim, sorted and unique, which records where each was first found."""
    pod = Attachment("c", "eth0")
    found = [
        SourceEntry("1", SIX, pod),
        SourceEntry("2", ONE, pod),
        SourceEntry("3", TWO, "k"),
        SourceEntry("4", ONE, pod),
    ]
    claims, faults = claims_of(found, key_of)

    assert (ImportClaim("c/eth0", ((ONE, "2"), (SIX, "1"))), ImportClaim("k", ((TWO, "3"),))) == claims
    assert () == faults
    assert (ONE, SIX) == claims[0].addresses


def test_an_address_of_two_keys_goes_to_the_first() -> None:
    """An address with two keys goes to the first, and the second is a fault that names both keys."""
    claims, faults = claims_of(
        [SourceEntry("1", ONE, "k"), SourceEntry("2", ONE, "l"), SourceEntry("3", TWO, "l")], key_of
    )

    assert ["k", "l"] == [claim.key for claim in claims]
    assert [("2", "10.0.0.1 appears twice, for 'k' and for 'l'", ONE)] == [
        (item.where, item.detail, item.address) for item in faults
    ]


def test_a_container_without_a_valid_key_is_a_fault() -> None:
    """A container without a valid key is a fault with its address, and the other addresses are claimed."""
    claims, faults = claims_of([SourceEntry("1", ONE, Attachment("bad")), SourceEntry("2", TWO, "k")], key_of)

    assert ["k"] == [claim.key for claim in claims]
    assert [("1", "bad is not a container id", ONE)] == [
        (item.where, item.detail, item.address) for item in faults
    ]


def test_a_key_with_too_many_addresses_is_a_fault() -> None:
    """If a key has too many addresses, none of them is claimed, and each is a fault."""
    found = [SourceEntry("x", (ONE[0], number), "k") for number in range(ADDRESSES_MAX + 1)]

    assert ((), ADDRESSES_MAX + 1) == (claims_of(found, key_of)[0], len(claims_of(found, key_of)[1]))
    assert 1 == len(claims_of(found[1:], key_of)[0])


def test_quoted_text_is_short_ascii() -> None:
    """Any text from a file stays one short line of ASCII in a message."""
    said = quote_short("\n\x1bä" + "x" * 1000)

    assert said.isascii()
    assert said.isprintable()
    assert len(said) < 150
