"""The settings that are stored in a pool's labels are encoded as earlier releases encode them."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.codec import value_digest
from weaveipam.core.protocol.fields import codec_of
from weaveipam.core.protocol.pool_labels import pack, unpack
from weaveipam.core.protocol.values import Pool

TABLE = {"name": "p", "ranges": ["192.0.2.0/28"]}
EVERY_SERVICE_SETTING = {
    "services": "layer2",
    "service_selector": "a=b",
    "restricted": True,
    "fast_failover": True,
    "announcer_selector": "zone=a",
    "announcer_interfaces": ["eth.*", "bond0"],
    "labels": {"z": "1", "a": "2"},
}
KEYS = ("services", "layer2", "bgp", "manual", "restricted", "masquerade", "announcer-selector.0", "other")
LABELS = st.dictionaries(
    st.sampled_from([f"weaveipam.io/{key}" for key in KEYS]),
    st.sampled_from(
        ["true", "false", "", "local", "layer2", "none", "bgp", "later", "613d62", "613D62", "ff"]
    ),
)


@pytest.mark.parametrize(
    ("settings", "digest"),
    [
        (EVERY_SERVICE_SETTING, 0xCB2801956C28AC25),
        ({"services": "remote"}, 0xF2B2E67B74CA506C),
        (
            {"masquerade": False, "restricted": True, "manual": True, "pod_selector": "a=b"},
            0x0E2F0BAE3077AA2D,
        ),
        ({"labels": {"weaveipam.io/restricted": "no"}}, 0x9F0CBCFC2AA53783),
    ],
)
def test_a_pool_has_the_digest_of_0_10_0(settings: dict[str, Any], digest: int) -> None:
    """A pool has the same bytes as in 0.10.0, or the members of a mixed cluster would see a split brain."""
    pool, codec = parse_pool(TABLE | settings), codec_of(Pool)

    assert value_digest(pool) == digest
    assert codec.decode(codec.encode(pool)) == pool


@given(labels=LABELS, manual=st.booleans(), selector=st.sampled_from(["", "a=b"]))
def test_any_labels_are_encoded_as_they_arrived(
    *, labels: dict[str, str], manual: bool, selector: str
) -> None:
    """Whichever labels another release has written, packing restores exactly what was unpacked."""
    packed = replace(
        parse_pool(TABLE), labels=tuple(sorted(labels.items())), manual=manual, pod_selector=selector
    )

    assert pack(unpack(packed)) == packed


@pytest.mark.parametrize(
    ("key", "value", "field"),
    [
        ("announcer-selector.0", "613D62", "announcer_selector"),
        ("announcer-interfaces.0", b"eth0  eth1".hex(), "announcer_interfaces"),
        ("fast-failover", "yes", "fast_failover"),
    ],
)
def test_an_unexpected_label_affects_no_other_field(key: str, value: str, field: str) -> None:
    """A label in another form stays a label, and the pool remains a restricted Service pool."""
    settings = {name: it for name, it in EVERY_SERVICE_SETTING.items() if name != field}
    pool = parse_pool(TABLE | settings | {"manual": True})
    pool = replace(pool, labels=tuple(sorted((*pool.labels, (f"weaveipam.io/{key}", value)))))

    assert unpack(pack(pool)) == pool


@given(labels=LABELS, manual=st.booleans())
def test_no_label_lifts_a_restriction(*, labels: dict[str, str], manual: bool) -> None:
    """A restricted pool stays restricted, even if its mode cannot be read."""
    labels["weaveipam.io/restricted"] = "true"
    packed = replace(parse_pool(TABLE), labels=tuple(sorted(labels.items())), manual=manual)

    assert unpack(packed).restricted


@pytest.mark.parametrize("manual", [False, True])
def test_earlier_releases_keep_pods_out_of_a_service_pool(*, manual: bool) -> None:
    """Every Service pool is encoded as manual, and its own `manual` survives an export as a label."""
    pool = parse_pool(TABLE | {"services": "local", "manual": manual})
    exported = TABLE | {"services": "local", "labels": dict(pack(pool).labels)}

    assert pack(pool).manual
    assert parse_pool(exported) == unpack(pack(pool)) == pool
    assert pool_table(pool).get("manual", False) is manual


def test_earlier_releases_read_bgp_as_none() -> None:
    """They announce nothing, and their export has the mode as a label, until someone chooses another mode."""
    pool = parse_pool(TABLE | {"services": "bgp"})
    labels = dict(pack(pool).labels)

    assert labels["weaveipam.io/services"] == "none"
    assert parse_pool(TABLE | {"services": "none", "labels": labels}) == unpack(pack(pool)) == pool
    assert parse_pool(TABLE | {"services": "remote", "labels": labels}) == replace(pool, services="remote")
