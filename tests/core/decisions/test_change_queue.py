"""Clients that wait for changes of pools."""

from __future__ import annotations

import math

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.change_queue import ChangeQueue
from weaveipam.core.decisions.progress import in_use
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Reply
from weaveipam.core.protocol.messages.voting import AddressUse
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, NetworkChanged, PoolChanged
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

P, Q = (
    Pool(name, "default", (PoolRange(Family.V4, Range(at, at + 9), 24),))
    for name, at in (("p", 0), ("q", 50))
)
NEW_Q = ChangePool("q", None, Q, wait_s=5)


def config(*pools: Pool, networks: tuple[str, ...] = ()) -> ClusterConfig:
    """A configuration with these pools."""
    return ClusterConfig(0, (), pools, (), networks)


def why(_request: DecisionRequest) -> str:
    """Returns the reason that is given for a change that has timed out."""
    return "waiting for c"


def test_a_change_that_is_made_is_answered() -> None:
    """Once a change is made, all clients that requested it get a response with the current pool."""
    changes = ChangeQueue()
    changes.add(1, NEW_Q, 0.0)
    changes.add(2, NEW_Q, 0.0)
    assert [] == changes.remove_finished(config(P), why, 1.0, besides=None)
    assert [Reply(1, PoolChanged(Q)), Reply(2, PoolChanged(Q))] == changes.remove_finished(
        config(P, Q), why, 1.0, besides=None
    )
    assert 0 == len(changes)


def test_a_change_without_a_client_gets_no_reply() -> None:
    """A change without a client stays in the queue until it is made, and gets no response."""
    changes = ChangeQueue()
    changes.add(None, NEW_Q, 0.0)
    assert NEW_Q in changes
    assert [] == changes.remove_finished(config(P, Q), why, 1.0, besides=None)
    assert NEW_Q not in changes


def test_an_impossible_change_is_refused() -> None:
    """A change is rejected if another client has created a different pool with the same name."""
    changes = ChangeQueue()
    changes.add(1, NEW_Q, 0.0)
    other = Pool("q", "default", (PoolRange(Family.V4, Range(70, 79), 24),))
    (reply,) = changes.remove_finished(config(P, other), why, 1.0, besides=None)
    assert isinstance(reply.response, Refusal)
    assert Reason.CONFLICT is reply.response.reason


def test_a_late_change_is_withdrawn() -> None:
    """A change that times out is rejected with the reason, and is no longer proposed."""
    changes = ChangeQueue()
    queued = changes.add(1, NEW_Q, 0.0)
    assert (5.0, math.inf) == (changes.next_deadline(None), changes.next_deadline(queued))
    assert [] == changes.remove_finished(config(P), why, 6.0, besides=queued)
    (reply,) = changes.remove_finished(config(P), why, 6.0, besides=None)
    assert isinstance(reply.response, Refusal)
    assert "waiting for c" in reply.response.detail
    assert DecisionRequest() == changes.request(config(P))


def test_changes_are_decided_in_order() -> None:
    """Changes are decided in order, and a change whose client has disconnected is skipped."""
    changes = ChangeQueue()
    assert DecisionRequest() == changes.request(config(P))
    changes.add(1, NEW_Q, 0.0)
    second = changes.add(2, ChangePool("p", P, None), 0.0)
    assert (Q,) == changes.request(config(P)).put
    changes.cancel(1)
    assert ("p",) == changes.request(config(P)).drop
    assert second is changes.first


def test_a_network_is_answered_once_it_exists() -> None:
    """A request to create a network succeeds once the network exists, without draining any addresses."""
    changes = ChangeQueue()
    changes.add(1, ChangeNetwork("red", exists=True, wait_s=5), 0.0)
    assert not changes.drains
    assert ("red",) == changes.request(config()).open
    assert [] == changes.remove_finished(config(), why, 1.0, besides=None)
    done = changes.remove_finished(config(networks=("red",)), why, 1.0, besides=None)
    assert [Reply(1, NetworkChanged("red", exists=True))] == done


def test_a_refusal_ends_the_first_change() -> None:
    """A refusal ends only the first change in the queue, and the others keep waiting."""
    changes = ChangeQueue()
    refusal = Refusal(Reason.IN_USE, "no")
    assert [] == changes.refuse_first(refusal)
    changes.add(1, NEW_Q, 0.0)
    assert [Reply(1, refusal)] == changes.refuse_first(refusal)


def test_some_addresses_in_use_are_listed() -> None:
    """A refusal lists some of the addresses in use, and counts the rest."""
    uses = {
        Peer("a", 1): [
            AddressUse(f"k{at}", RingId("default", Family.V4), Range(at, at + 1)) for at in range(9)
        ]
    }
    sentence = in_use(uses)
    assert "0.0.0.0 at a by k0" in sentence
    assert "and 4 more" in sentence
    assert "" == in_use({})
