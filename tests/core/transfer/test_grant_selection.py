"""Which free addresses an owner gives, and which it keeps as home ranges."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer, Ring, Run, Token
from weaveipam.core.protocol.messages.transfer import Need, SpaceRequest
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.pools import PoolSpace
from weaveipam.core.transfer.grant_selection import take_donation, take_home_range

ME, YOU = Peer("me", 1), Peer("you", 1)
V4 = RingId("default", Family.V4)
HOME = (Range(0, 64),)


def space_of(*free: Range) -> PoolSpace:
    """A pool of 128 addresses, of which some are free here."""
    pool_space = PoolSpace((Range(0, 128),), 30.0)
    for addresses in free:
        pool_space.space.add(addresses)
    return pool_space


def asking(need: Need, *within: Range) -> SpaceRequest:
    """A request for one address."""
    return SpaceRequest(1, "blue", V4, within, 1, need)


def ring_of(mine: Range, yours: Range) -> Ring:
    """A ring with two owners."""
    return Ring.of(
        [Run(mine.start, mine.stop, Token(0, 0), ME, ME), Run(yours.start, yours.stop, Token(0, 0), YOU, YOU)]
    )


def test_home_ranges_are_given_last_and_one_by_one() -> None:
    """An owner first grants other addresses, half at a time, and then its home range, one by one."""
    pool_space = space_of(Range(0, 72))

    assert Range(68, 72) == take_donation(pool_space, asking(Need.FREE), HOME, 4)
    assert Range(66, 68) == take_donation(pool_space, asking(Need.FREE), HOME, 4)
    left = [take_donation(pool_space, asking(Need.FREE), HOME, 4) for _ in range(4)]
    assert [1, 1, 1, 1] == [addresses.size for addresses in left if addresses]
    assert 62 == pool_space.space.free_count


def test_refills_get_nothing_from_a_home_range() -> None:
    """A refill gets nothing from a home range, and other addresses only if the owner has plenty."""
    assert take_donation(space_of(Range(0, 72)), asking(Need.REFILL), HOME, 5) is None
    assert Range(68, 72) == take_donation(space_of(Range(0, 72)), asking(Need.REFILL), HOME, 4)
    assert take_donation(space_of(Range(0, 64)), asking(Need.REFILL), (Range(0, 128),), 4) is None
    assert Range(64, 128) == take_donation(space_of(Range(0, 128)), asking(Need.REFILL), (), 4)


def test_blocks_are_divided_only_if_none_is_free() -> None:
    """An owner first gives its whole blocks, and then half of what it has left."""
    pool_space = PoolSpace((Range(0, 128),), 30.0, block=32)
    pool_space.space.add(Range(24, 96))
    given = [take_donation(pool_space, asking(Need.FREE), (), 4) for _ in range(3)]

    assert [Range(64, 96), Range(32, 64), Range(28, 32)] == given


def test_an_owner_keeps_its_last_block_for_itself() -> None:
    """An owner grants its last block only to a waiting client, so that it can allocate while isolated."""
    pool_space = PoolSpace((Range(0, 128),), 30.0, block=32)
    pool_space.space.add(Range(32, 64))
    refill, waiting = (SpaceRequest(1, "blue", V4, (), 32, need) for need in (Need.REFILL, Need.FREE))

    assert take_donation(pool_space, refill, (), 4) is None
    assert take_donation(pool_space, refill, (Range(64, 128),), 4) is None
    assert Range(32, 64) == take_donation(pool_space, waiting, (), 4)


def test_a_home_range_of_another_node_is_given_as_a_whole() -> None:
    """For another node's home range, the largest free range is granted, even if few addresses remain here."""
    pool_space = space_of(Range(0, 10), Range(12, 43), Range(100, 128))
    ring = ring_of(Range(0, 128), Range(128, 129))

    assert Range(12, 43) == take_home_range(pool_space, HOME, (), ring, ME, YOU)
    assert take_home_range(pool_space, (Range(10, 12),), (), ring, ME, YOU) is None


def test_a_common_home_range_is_divided_once() -> None:
    """A shared home range is divided once: the other daemon gets a part only if it owns much less of it."""
    pool_space = space_of(Range(0, 64))

    assert Range(32, 64) == take_home_range(
        pool_space, HOME, HOME, ring_of(Range(0, 64), Range(64, 128)), ME, YOU
    )
    assert take_home_range(pool_space, HOME, HOME, ring_of(Range(0, 32), Range(32, 64)), ME, YOU) is None
    assert take_home_range(pool_space, HOME, HOME, ring_of(Range(0, 42), Range(42, 64)), ME, YOU) is None
