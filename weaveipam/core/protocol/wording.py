"""Helpers for user-facing messages: shortened lists, spelling suggestions and rounded counts."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from difflib import get_close_matches
from itertools import islice

from weaveipam import __version__

NAMED_MAX = 5
"""The most names that a message lists. It only counts the remaining ones."""
ROUNDED_FROM = 10**11
"""The smallest count that is shown rounded. It is high enough that IPv4 address counts are always exact."""
SECONDS = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}
"""The number of seconds in each unit, by its suffix in a duration."""
_COMPARED_MAX = 50
"""The most names to compare in detail. Comparing thousands would make a rejection slower than a success."""
_LENGTH_DIFFERENCE_MAX = 2
"""The largest difference in length between a name and its misspelling. A typo adds or drops few letters."""
_SIMILARITY_MIN = 0.8
"""The minimum similarity, from 0 to 1, at which a name counts as a misspelling of another."""
_SECONDS = re.compile(r"\d+(\.\d+)? s\b")
REMOVAL_RISK = "Removing a node whose pods are still running causes duplicate IPs"
IN_USE_ADVICE = "Request another address, because releasing one that is still used causes a duplicate IP"
OTHER_KEY_ADVICE = "Use another key, or release this one once its addresses are no longer used"
RELEASE_ADVICE = ", or release unused addresses"
USED_ELSEWHERE_ADVICE = "Delete those containers first"
UPGRADE_ADVICE = "upgrade the older daemons, and do not remove them, because their pods are still running"
DUPLICATE_ADVICE = (
    "Recreate one of the two pods, or give one of the machines another address.",
    "Release a key only after its holder has stopped using the address",
)


def unreachable_causes(port: str = "6783") -> str:
    """Returns the possible reasons why a running daemon is unreachable, as a phrase for a message."""
    return (
        f"a firewall that blocks port {port} (UDP and TCP), two hosts with the same address, a full "
        "conntrack table, mismatched encryption keys, or releases that are too far apart"
    )


def describe_incompatible(releases: Mapping[str, str]) -> str:
    """Returns a clause that names incompatible releases. `releases` has the release of each such member."""
    names: dict[str, list[str]] = {}
    for name, release in sorted(releases.items()):
        names.setdefault(release, []).append(name)
    others = " or ".join(f"{release} on {listed(members)}" for release, members in names.items())
    return f"release {__version__} cannot communicate with {others}"


def did_you_mean(name: str, names: Iterable[str]) -> str:
    """
    Returns a sentence that suggests the closest match for an unknown name, or "" if none is close.

    The sentence starts with a space, so that it can be appended to a message.

    >>> did_you_mean("pod", ["vms", "pods"])
    ' Did you mean pods?'
    >>> did_you_mean("pod", ["vms"])
    ''

    A name also matches if it differs in case, or lacks its domain:

    >>> did_you_mean("Node-2", ["node-1.example.com", "node-2.example.com"])
    ' Did you mean node-2.example.com?'
    """
    names = tuple(names)
    prefix = f"{name.casefold()}."
    suggestion = next((other for other in names if f"{other.casefold()}.".startswith(prefix)), None)
    if suggestion is not None:
        return f" Did you mean {suggestion}?"
    # A typo rarely changes both the first and the last letter.
    candidates = (
        other
        for other in names
        if abs(len(other) - len(name)) <= _LENGTH_DIFFERENCE_MAX
        and (other[:1] == name[:1] or other[-1:] == name[-1:])
    )
    matches = get_close_matches(name, list(islice(candidates, _COMPARED_MAX)), n=1)
    return f" Did you mean {matches[0]}?" if matches else ""


def nearest(name: str, known: Collection[str]) -> str | None:
    """Returns the known name that is most similar to `name`, ignoring case, or None if none is close."""
    by_lower = {other.lower(): other for other in known}
    matches = get_close_matches(name.lower(), by_lower, n=1, cutoff=_SIMILARITY_MIN)
    return by_lower[matches[0]] if matches else None


def misspelling(keys: Iterable[str], read: Collection[str], harmless: Collection[str] = ()) -> str:
    """
    Returns an error message for the first key that looks like a misspelling, or "" if none does.

    `read` has the keys that the caller uses, and `harmless` has valid keys that it ignores. Only misspellings
    of the keys in `read` are reported.

    >>> misspelling(["server", "Tokn"], ["server", "token"])
    "there is no key 'Tokn'. Did you mean token?"
    """
    for key in keys:
        if (
            key not in read
            and key not in harmless
            and (suggestion := nearest(key, [*read, *harmless])) in read
        ):
            return f"there is no key {key!a}. Did you mean {suggestion}?"
    return ""


def listed(names: Sequence[str]) -> str:
    """
    Joins the first `NAMED_MAX` names with commas, and counts the remaining ones.

    >>> listed("abcdefg")
    'a, b, c, d, e and 2 more'
    """
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return ", ".join(names[:NAMED_MAX]) + more


def short_count(count: int) -> str:
    """Formats a count for display: exactly (`65533`), or rounded if it is huge, as for IPv6 (`1.8e19`)."""
    return f"{count:.1e}".replace("e+", "e") if count >= ROUNDED_FROM else str(count)


def same_reason(reason: str, other: str) -> bool:
    """Returns whether two messages are equal apart from the durations in them, such as a countdown."""
    return _SECONDS.sub("", reason) == _SECONDS.sub("", other)
