"""
Stories for checkers: facts separated by semicolons, each one second after the other.

    ask 1 n1 a              request 1: at n1, key a requests an address. Options: `durable`, `size=8`,
                            `name=s`: with this sticky name, `pool=p`: from this pool
    given 1 10.0.0.1        request 1 gets this address. Options: `late`: after a wait,
                            `free=9`: the daemon had this many free addresses before,
                            `for=9`: held for at least this many seconds after the request.
                            10.0.0.0/29 is a block, blue:10.0.0.1 an address of another network
    back 2 n1 a             request 2: at n1, key a releases its addresses
    taken 2 10.0.0.1        request 2 has released this address. Without an address, there was none
    refused 2 exhausted     request 2 is refused for this reason. Option: `free=9`
    vanished 2              request 2 never gets a response
    emptied n1, forgot n1, down n1, departed n1
                            Options: `for-good` of the first, `apart` of the second
    moved n1 a n2           the allocation of key a at n1 is now at n2
    owns n1 10.0.0.0/25     n1 reports that it owns these addresses
                            Options: `knows=2`: it knows this many decisions, `by=2`: this one made it owner
    elected n1 2 n1 n2 n3   n1 knows two decisions, and these are the electors after them
    look n1=5 n2            an observation of all running daemons, with their free addresses.
                            Options: `settled`, `apart`: no daemon reaches another,
                            `strange`: no daemon sees another alive, `has=a,b`: keys with allocations
    began amber 10.0.0.0/28 the cluster starts with this pool
    change 3 amber 10.0.0.0/29
                            request 3 changes the pool to this, or deletes it if there is no range
    add 3 amber 10.0.0.0/29 as `change`, but it only adds addresses
    changed 3 amber 10.0.0.0/29
                            request 3 succeeds. It can also be `refused` or `vanished`
    connected, disconnected a quorum is connected from now on, or that ends
    reachable 1.0           a quorum runs from now on, with this round trip
    at 17.5                 the time of the next fact
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from ring.address import Range, parse_cidr
from ring.ring import Peer
from simulations.checkers.base import Address, Checker
from simulations.simulator.facts import (
    Abandoned,
    DaemonExited,
    Departed,
    ElectorsReport,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Moved,
    Observed,
    OwnershipReport,
    PoolChangeConfirmed,
    PoolChangeRequested,
    PowerLost,
    QuorumConnected,
    QuorumReachable,
    RecordsLost,
    Refused,
    RemovalRequested,
    RunStarted,
    View,
)
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import Pool, RingId


def _life(machine: str) -> Peer:
    return Peer(machine, 1)


def _view(machine: str, *, free: int = 0, alive: str = "", keys: str = "") -> View:
    """The view of a serving daemon without a ring and without open grants. It sees itself and `alive`."""
    return View(
        identity=_life(machine),
        serving=True,
        rings={},
        free={"default": free},
        used={"default": 0},
        size=254,
        unreachable=0,
        keys=frozenset(filter(None, keys.split(","))),
        alive=frozenset([machine, *alive.split()]),
        outgoing=0,
        conflicts=(),
    )


def _address(text: str) -> Address:
    network, _, cidr = text.rpartition(":")
    family, span, _ = parse_cidr(cidr if "/" in cidr else f"{cidr}/32")
    return RingId(network or "default", family), span


def _observed(when: float, words: list[str]) -> Observed:
    names = {
        name: int(free or 0) for name, _, free in (word.partition("=") for word in words if word[0] == "n")
    }
    everybody = "" if "strange" in words else " ".join(names)
    keys = next((word[4:] for word in words if word.startswith("has=")), "")
    return Observed(
        when,
        {name: _view(name, free=free, alive=everybody, keys=keys) for name, free in names.items()},
        settled="settled" in words,
        reach={name: frozenset([name] if "apart" in words else names) for name in names},
    )


def _answer(when: float, verb: str, request: int, words: list[str]) -> Fact:
    options = dict(word.split("=") for word in words if "=" in word)
    free = int(options["free"]) if "free" in options else None
    addresses = tuple(_address(word) for word in words if "." in word)
    match verb:
        case "given":
            guaranteed_s = float(options["for"]) if "for" in options else None
            return KeyAllocated(when, request, addresses, "late" not in words, free, guaranteed_s)
        case "taken":
            return KeyReleased(when, request, addresses)
        case "refused":
            return Refused(when, request, words[0], "as the story goes", free)
        case _:
            return Abandoned(when, request)


def _end(when: float, verb: str, words: list[str]) -> Fact:
    match verb:
        case "emptied":
            return PowerLost(when, words[0], "for-good" in words)
        case "condemned":
            return RemovalRequested(when, tuple(map(_life, words)))
        case "forgot":
            return RecordsLost(when, words[0], isolated="apart" in words)
        case "elected":
            return ElectorsReport(
                when, words[0], _life(words[0]), int(words[1]), tuple(map(_life, words[2:]))
            )
        case "down":
            return DaemonExited(when, words[0])
        case _:
            return Departed(when, words[0], _life(words[0]))


def _owns(when: float, machine: str, words: list[str]) -> OwnershipReport:
    options = dict(word.split("=") for word in words if "=" in word)
    addresses = [_address(word) for word in words if "=" not in word]
    ranges: dict[RingId, tuple[Range, ...]] = {}
    for ring, span in addresses:
        ranges[ring] = (*ranges.get(ring, ()), span)
    generations = dict.fromkeys(addresses, int(options.get("by", 0)))
    return OwnershipReport(when, machine, _life(machine), ranges, int(options.get("knows", 0)), generations)


def _pool(name: str, texts: list[str]) -> Pool | None:
    return parse_pool({"name": name, "ranges": texts}) if texts else None


def _change(when: float, verb: str, words: list[str]) -> Fact:
    if verb == "began":
        return RunStarted(when, (parse_pool({"name": words[0], "ranges": words[1:]}),))
    number, name, *texts = words
    if verb in {"change", "add"}:
        return PoolChangeRequested(when, int(number), name, _pool(name, texts), verb == "add")
    return PoolChangeConfirmed(when, int(number), _pool(name, texts))


def _fact(when: float, verb: str, words: list[str]) -> Fact:
    match verb:
        case "ask" | "back":
            number, machine, key, *options = words
            size = int(next((option[5:] for option in options if option.startswith("size=")), "1"))
            durable = "durable" in options
            names = (option[5:] for option in options if option.startswith("name="))
            body = next((Allocate(key, name=name, sticky=True) for name in names), None)
            pools = tuple(option[5:] for option in options if option.startswith("pool="))
            body = Allocate(key, wants=(Want(pools=pools),)) if pools else body
            return KeyRequested(
                when, int(number), machine, _life(machine), key, verb == "ask", durable, size, body
            )
        case "given" | "taken" | "refused" | "vanished":
            return _answer(when, verb, int(words[0]), words[1:])
        case "began" | "change" | "add" | "changed":
            return _change(when, verb, words)
        case "connected" | "disconnected" | "reachable":
            return (
                QuorumReachable(when, float(words[0]))
                if words
                else QuorumConnected(when, verb == "connected")
            )
        case "emptied" | "condemned" | "forgot" | "down" | "departed" | "elected":
            return _end(when, verb, words)
        case "moved":
            return Moved(when, *words)
        case "owns":
            return _owns(when, words[0], words[1:])
        case "look":
            return _observed(when, words)
    raise ValueError(verb)


def _read(story: str) -> Iterator[Fact]:
    when = 0.0
    for clause in filter(None, map(str.strip, story.split(";"))):
        verb, *words = clause.split()
        if verb == "at":
            when = float(words[0])
        else:
            yield _fact(when, verb, words)
            when += 1.0


@pytest.fixture
def tell() -> Callable[[Checker, str], list[str]]:
    """Passes a story to a checker, and returns all violations that it finds."""
    return lambda checker, story: [text for fact in _read(story) for text in checker.on_fact(fact)]


@pytest.fixture
def view() -> Callable[..., View]:
    """Makes the view of a daemon: `view(machine, free=0, alive="n1 n2")`."""
    return _view
