"""A removed daemon returns with its old disk, and its keys repeat their requests."""

from __future__ import annotations

from typing import Any

import pytest

from support.cluster import Cluster
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Send
from weaveipam.core.protocol.messages.names import NameRequest
from weaveipam.core.protocol.messages.transfer import SpaceRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, GetAllocations, Lookup, Release
from weaveipam.core.protocol.requests.conflicts import GetConflicts
from weaveipam.core.protocol.requests.membership import RemovePeers


def address_of(allocation: Any) -> int:
    """The one address of an allocation."""
    (one,) = allocation.addresses
    return int(one.range.start)


def remove(it: Cluster, name: str) -> None:
    """A daemon is gone, and the others take over its addresses."""
    it.crash(name)
    it.run(8)
    while not it.answer("a", RemovePeers((name,))).removed:
        it.run(0.5)
    it.run(8)


def give_to_another(it: Cluster, address: int) -> None:
    """Give an address of a removed daemon to another key, and leave free addresses."""
    for number in range(256):
        if address_of(it.allocate("ab"[number % 2], f"other{number}")) == address:
            break
    else:
        raise AssertionError("nobody was given it")
    for name in "ab":
        for allocation in it.answer(name, GetAllocations()).allocations[:40]:
            if address_of(allocation) != address:
                it.answer(name, Release(allocation.key))


@pytest.mark.slow
@pytest.mark.parametrize("request_", [Allocate("box"), Allocate("box", durable=True)])
def test_a_key_gets_another_address_if_its_own_was_given_away(three: Cluster, request_: Allocate) -> None:
    """A key whose address was reallocated gets another on its next request, so the old one has one user."""
    it = three
    it.lose(NameRequest, of="c")  # with a replica, the removal would keep a durable allocation
    old = address_of(it.allocate("c", "box", request_))
    remove(it, "c")
    it.lose()
    give_to_another(it, old)
    it.start("c")
    it.run(10)
    assert it.answer("c", GetConflicts()).duplicates
    assert address_of(it.answer("c", Lookup(key="box")).allocation) == old, "its user may still run"
    new = address_of(it.allocate("c", "box", request_))
    it.run(5)

    assert new != old
    assert not it.answer("c", GetConflicts()).duplicates
    held = [
        address_of(allocation)
        for name in "abc"
        for allocation in it.answer(name, GetAllocations()).allocations
    ]
    assert len(held) == len(set(held))


@pytest.mark.slow
def test_a_key_that_asks_before_its_daemon_serves_waits_for_the_owner(three: Cluster) -> None:
    """A request that arrives before the daemon serves waits for the owner, instead of using the old disk."""
    it = three
    old = address_of(it.allocate("c", "box"))
    remove(it, "c")
    give_to_another(it, old)
    it.start("c")
    answer = it.answer("c", Allocate("box"))
    while isinstance(answer, Refusal):  # the daemon takes another identity meanwhile
        assert answer.reason is Reason.NOT_READY
        answer = it.answer("c", Allocate("box"))

    assert isinstance(answer, Allocated)
    assert address_of(answer.allocation) != old


@pytest.mark.slow
def test_a_key_keeps_an_address_that_its_owner_reserves(three: Cluster) -> None:
    """A key keeps an address that no other key got, because the owner confirms it, even after a restart."""
    it = three
    old = address_of(it.allocate("c", "box"))
    remove(it, "c")
    it.start("c")
    it.run(10)
    assert address_of(it.allocate("c", "box")) == old
    it.crash("c")
    it.start("c")
    assert address_of(it.allocate("c", "box")) == old


def says_whose_key(send: Send) -> bool:
    """Whether a packet asks for an address that a key has already."""
    told = codec.decode_packet(send.packet)[1]
    return any(isinstance(message, SpaceRequest) and message.key for message in told)


def returned_unheard(it: Cluster, **more: Any) -> int:
    """Node c is back and serves with free addresses, but cannot reach the owner of the address of `box`."""
    old = address_of(it.allocate("c", "box", Allocate("box", **more)))
    remove(it, "c")
    it.drop = lambda name, send: name == "c" and says_whose_key(send)
    it.start("c")
    it.run(10)
    it.allocate("c", "first")  # brings more than one address
    it.run(3)
    return old


@pytest.mark.slow
def test_an_owner_can_answer_until_the_deadline(three: Cluster) -> None:
    """The owner's late reply still counts if it arrives before the request's deadline."""
    it = three
    old = returned_unheard(it)
    number = it.ask("c", Allocate("box"), wait_s=3.0)
    assert number not in it.responses
    it.drop = lambda _name, _send: False
    it.run(4.5)

    assert address_of(it.responses[number].allocation) == old


@pytest.mark.slow
def test_without_the_owners_answer_a_key_gets_a_free_address(three: Cluster) -> None:
    """Without the owner's reply, a key gets a free local address at its deadline, and never the old one."""
    it = three
    old = returned_unheard(it)
    answer = it.answer("c", Allocate("box"), wait_s=8.1)

    assert isinstance(answer, Allocated)
    assert address_of(answer.allocation) != old


@pytest.mark.slow
def test_a_request_does_not_wait_for_a_dead_owner(three: Cluster) -> None:
    """If the owner is dead, the key immediately gets a free local address."""
    it = three
    old = returned_unheard(it)
    it.cut = {"c"}
    it.run(20)
    number = it.ask("c", Allocate("box"))

    assert address_of(it.responses[number].allocation) != old


@pytest.mark.slow
def test_a_durable_allocation_does_not_change_without_an_answer(three: Cluster) -> None:
    """
    Without the owner's reply, a durable key is rejected, because its user needs exactly that address.

    The refusal names the owner.
    """
    it = three
    returned_unheard(it, durable=True)
    refused = it.answer("c", Allocate("box", durable=True), wait_s=8.1)

    assert isinstance(refused, Refusal)
    assert refused.reason is Reason.NOT_READY
    assert "owns 10.0.0." in refused.detail
    assert "has not confirmed that key box still has it" in refused.detail
    it.drop = lambda _name, _send: False
    it.allocate("c", "box", Allocate("box", durable=True))
