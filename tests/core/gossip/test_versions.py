"""Each peer gets packets in a version that it supports, or a report says that there is none."""

from __future__ import annotations

from ring.ring import Peer
from weaveipam.core.gossip.versions import (
    KNOWN_MAX,
    REPLIES_MAX,
    REPLY_INTERVAL_S,
    REPORT_INTERVAL_S,
    REPORTS_MAX,
    Versions,
)
from weaveipam.core.protocol.codec import Schema, Wire
from weaveipam.core.protocol.effects import Level
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.values import Endpoint

FIRST = Wire(Schema(1))
SECOND = Wire(Schema(2, since={"Ping.hints": 2, "Ping.stream": 2}))
THIRD = Wire(Schema(3, since={"Ping.hints": 2, "Ping.stream": 2}))


def header(name: str, speaks: int) -> Header:
    """The header of a packet from this host."""
    return Header(bytes(8), Peer(name, 1), Endpoint(name, 1), speaks)


def version_for(versions: Versions, name: str) -> int:
    """The version of packets to a host."""
    return versions.codec_for(Endpoint(name, 1)).version


def test_an_unknown_peer_gets_the_version_before() -> None:
    """An unknown peer gets the previous wire version until it shows that it supports the current one."""
    versions = Versions(SECOND)
    assert version_for(versions, "a") == 1

    for speaks, expected in ((1, 1), (2, 2), (3, 2)):
        versions.heard(header("a", speaks))

        assert version_for(versions, "a") == expected


def test_a_downgraded_peer_gets_the_version_before() -> None:
    """A downgraded peer gets the previous wire version as soon as its next packet shows the downgrade."""
    versions = Versions(SECOND)
    for name in ("a", "b"):
        versions.heard(header(name, 2))
    versions.heard(header("a", 1))

    assert (1, 2) == (version_for(versions, "a"), version_for(versions, "b"))


def test_the_first_version_has_none_before() -> None:
    """With the first wire version, all peers get that version, because there is no earlier one."""
    versions = Versions(FIRST)
    versions.heard(header("a", 2))

    assert version_for(versions, "a") == 1


def test_the_number_of_stored_endpoints_is_limited() -> None:
    """The number of stored endpoints is limited, and further endpoints get the previous wire version."""
    versions = Versions(SECOND)
    for number in range(KNOWN_MAX + 1):
        versions.heard(header(f"n{number}", 2))

    assert len(versions._codecs) == KNOWN_MAX
    assert version_for(versions, "n0") == 1
    assert version_for(versions, f"n{KNOWN_MAX}") == 2


def test_a_newer_peer_learns_the_versions_of_this_daemon() -> None:
    """A newer peer periodically gets a reply from which it learns this daemon's wire versions."""
    versions = Versions(SECOND)
    newer = header("a", 3)

    answered, (report,) = versions.handle_unsupported(newer, 10.0)
    assert answered
    assert (report.event, report.level) == ("version-shown", Level.DEBUG)
    assert versions.handle_unsupported(newer, 10.0 + REPLY_INTERVAL_S / 2) == (False, [])
    assert versions.handle_unsupported(header("b", 3), 10.5)[0]
    assert versions.handle_unsupported(newer, 10.0 + REPLY_INTERVAL_S)[0]


def test_a_peer_without_a_common_version_is_reported() -> None:
    """
    A peer without a common version is reported once a minute.

    It also gets a reply once a minute, so that an older peer can report the mismatch too.
    """
    for wire, speaks in ((SECOND, 4), (THIRD, 1)):
        versions = Versions(wire)
        far = header("a", speaks)
        answered, (report,) = versions.handle_unsupported(far, 10.0)

        assert answered == (speaks == 1)
        assert ("needs 0.7.0 in between" in str(dict(report.fields)["detail"])) == answered
        assert report.event == "wire-version"
        assert dict(report.fields)["peer"] == str(far.sender)
        assert dict(report.fields)["theirs"] == speaks
        assert dict(report.fields)["ours"] == wire.current.version
        assert versions.handle_unsupported(far, 10.0 + REPORT_INTERVAL_S / 2) == (False, [])
        assert len(versions.handle_unsupported(far, 10.0 + REPORT_INTERVAL_S)[1]) == 1


def test_answers_to_many_names_are_limited() -> None:
    """Both replies and reports are limited if many peers have an unsupported version."""
    versions = Versions(SECOND)
    near = [versions.handle_unsupported(header(f"n{number}", 3), 10.0)[0] for number in range(1000)]
    far = [versions.handle_unsupported(header(f"n{number}", 9), 10.0)[1] for number in range(1000)]

    assert sum(near) == REPLIES_MAX
    assert sum(map(len, far)) == REPORTS_MAX
