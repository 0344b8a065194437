"""The keys of pools that serve Kubernetes Services."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.pool_labels import pack

TABLE = {"name": "lan", "ranges": ["192.0.2.16/28"], "services": "local", "service_selector": "app=web"}


def test_the_pool_has_all_its_addresses() -> None:
    """A Service pool has all its addresses, and is printed as it was written."""
    pool = parse_pool(TABLE)

    assert (pool.manual, pool.ranges[0].gateway, pool.ranges[0].excluded) == (False, None, ())
    assert pool_table(pool) == TABLE
    assert pool_table(apply_patch(pool, {"services": "remote"})) == {**TABLE, "services": "remote"}


def test_announcers_stay_until_they_are_removed() -> None:
    """Announcer settings are stored as labels, but label changes leave them alone."""
    keys = {"announcer_selector": "dmz=yes,zone in (a,b)", "announcer_interfaces": ["eth1", "bond.*"]}
    pool = parse_pool({**TABLE, **keys})

    assert pool_table(apply_patch(pool, {"labels": None})) == {**TABLE, **keys}
    assert pool_table(apply_patch(pool, dict.fromkeys(keys))) == TABLE


def test_fast_failover_is_for_services() -> None:
    """Fast failover applies only to Service pools, is stored as a label, and can be turned off again."""
    pool = parse_pool({**TABLE, "fast_failover": True})

    assert pool_table(apply_patch(pool, {"labels": None})) == {**TABLE, "fast_failover": True}
    assert pool_table(apply_patch(pool, {"fast_failover": False})) == TABLE
    with pytest.raises(ValueError, match="serves no Services"):
        parse_pool({"name": "pods", "ranges": ["10.0.0.0/24"], "fast_failover": True})


def test_earlier_releases_can_read_announcers() -> None:
    """
    Announcers are stored as valid labels, because earlier releases reject a pool with an invalid label.

    Those releases show them as labels. A new setting replaces the stored one completely.
    """
    keys = {"announcer_selector": "zone in (a,b)", "announcer_interfaces": [f"bond{n}.*" for n in range(60)]}
    pool = parse_pool({**TABLE, **keys})
    shown = {**TABLE, "labels": dict(pack(pool).labels)}

    assert parse_pool(shown) == pool
    assert pool_table(pool) == {**TABLE, **keys}
    assert parse_pool({**shown, "announcer_interfaces": ["eth0"]}).announcer_interfaces == ("eth0",)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"services": "yes"}, "expected layer2, bgp, local, remote, auto"),
        ({"services": ""}, "serves no Services"),
        ({"pod_selector": "a=b"}, "Write service_selector"),
        ({"network": "other"}, "only pools of the network default"),
        ({"announcer_selector": "a=b=c"}, "announcer_selector: "),
        ({"announcer_interfaces": ["eth["]}, "not a name or a regular expression"),
        ({"announcer_interfaces": ["eth0 eth1"]}, "one name in each entry"),
        ({"services": "", "service_selector": "", "announcer_selector": "a"}, "serves no Services"),
    ],
)
def test_mistakes(change: dict[str, Any], expected: str) -> None:
    """An invalid Service setting is rejected with a message that says what to write instead."""
    with pytest.raises(ValueError, match=expected):
        parse_pool({**TABLE, **change})
