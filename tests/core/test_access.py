"""Which client may use which pool."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family, Range
from weaveipam.core.access import (
    BY_NAME_LABEL,
    NAMESPACE_LABEL,
    POD_NAME_LABEL,
    POD_NAMESPACE_LABEL,
    Client,
    Kind,
    Labels,
    Specified,
    has_selectors,
    labels_of_namespace,
    request_client,
    why_denied,
)
from weaveipam.core.protocol.requests.allocation import NOBODY, Subject
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Pool, PoolRange

POOL = Pool("shop", "default", (PoolRange(Family.V4, Range(0, 16), 28),))
POD = request_client(Subject("blog", "web-0", (("app", "web"),), (("team", "blog"),)), {"zone": "a"})
UNLABELLED_POD = request_client(Subject("blog", "web-0"), {"zone": "a"})
"""A pod whose labels, and those of its namespace, are unknown."""
SERVICE = Client(Kind.SERVICE, labels_of_namespace("blog", {"team": "blog"}), Labels({"app": "web"}))
API_CLIENT = request_client(NOBODY, {"zone": "a"})
SERVED, PENDING, DENIED = "served", "pending", "denied"


def verdict(client: Client, specified: Specified = Specified.NOTHING, **settings: Any) -> str:
    """What a pool with these settings does with a client."""
    denial = why_denied(replace(POOL, **settings), client, specified)
    if denial is None:
        return SERVED
    return PENDING if denial.is_pending else DENIED


def verdicts(client: Client, **settings: Any) -> list[str]:
    """The verdicts if the client specifies nothing, a range, and the pool."""
    return [verdict(client, specified, **settings) for specified in Specified]


def test_a_service_pool_denies_only_pods() -> None:
    """Services get its addresses automatically, API clients on request, and pods never."""
    assert verdicts(POD, services="layer2") == [DENIED, DENIED, DENIED]
    assert verdicts(POD, labels=(MANAGED_BY_SERVICES,)) == [DENIED, DENIED, DENIED]
    assert verdicts(SERVICE, services="layer2") == [SERVED, SERVED, SERVED]
    assert verdicts(API_CLIENT, services="layer2") == [DENIED, SERVED, SERVED]


def test_a_manual_pool_must_be_specified() -> None:
    """A range or the pool's name overrides `manual`, for every kind of client."""
    assert verdicts(POD, manual=True) == verdicts(API_CLIENT, manual=True) == [DENIED, SERVED, SERVED]
    assert verdicts(SERVICE, manual=True, services="layer2") == [DENIED, SERVED, SERVED]


@pytest.mark.parametrize(
    ("client", "setting", "matching"),
    [
        (POD, "node_selector", "zone=a"),
        (POD, "namespace_selector", "team=blog"),
        (POD, "pod_selector", "app=web"),
        (UNLABELLED_POD, "namespace_selector", f"{NAMESPACE_LABEL}=blog"),
        (UNLABELLED_POD, "pod_selector", f"{POD_NAMESPACE_LABEL}=blog"),
        (UNLABELLED_POD, "pod_selector", f"{POD_NAME_LABEL}=web-0"),
        (SERVICE, "namespace_selector", "team=blog"),
        (SERVICE, "service_selector", "app=web"),
    ],
)
def test_only_the_namespace_selector_binds_specific_requests_unless_restricted(
    client: Client, setting: str, matching: str
) -> None:
    """Each selector admits the clients that it matches, also by the labels that their names imply."""
    pool = {"services": "layer2"} if client.kind is Kind.SERVICE else {}
    selecting: dict[str, Any] = {**pool, setting: matching}
    excluding: dict[str, Any] = {**pool, setting: f"{matching}-other"}

    assert has_selectors(replace(POOL, **selecting))
    assert verdicts(client, **selecting, restricted=True) == [SERVED, SERVED, SERVED]
    assert verdicts(client, **excluding) == [
        DENIED,
        DENIED,
        DENIED if setting == "namespace_selector" else SERVED,
    ]
    assert verdicts(client, **excluding, restricted=True) == [DENIED, DENIED, DENIED]


def test_restricted_does_not_apply_to_api_clients() -> None:
    """A client that is no pod has no namespace, and may specify any pool."""
    assert verdict(API_CLIENT, Specified.POOL, namespace_selector="team=shop", restricted=True) == SERVED


def test_a_client_without_a_name_has_no_implied_labels() -> None:
    """A selector for the presence of an implied label does not match a client that lacks the name."""
    client = request_client(Subject(labels=(), namespace_labels=()), {})

    assert verdict(client, pod_selector=POD_NAME_LABEL) == DENIED
    assert verdict(client, pod_selector=POD_NAMESPACE_LABEL) == DENIED
    assert verdict(client, namespace_selector=NAMESPACE_LABEL) == DENIED


def test_only_a_service_that_specifies_the_pool_has_the_virtual_label() -> None:
    """A restricted pool that requires the label still serves the Services that request it, but no pod."""
    selector = f"{BY_NAME_LABEL}=shop"
    settings = {"services": "layer2", "service_selector": selector}

    assert verdicts(SERVICE, **settings, restricted=True) == [DENIED, DENIED, SERVED]
    assert verdict(POD, Specified.POOL, pod_selector=selector, restricted=True) == DENIED


def test_a_node_selector_does_not_apply_to_services() -> None:
    """A Service runs on no node."""
    assert verdict(SERVICE, services="layer2", node_selector="zone=b") == SERVED


@pytest.mark.parametrize("selector", ["app=web", "app!=web", "!app"])
def test_an_unknown_label_is_not_an_absent_one(selector: str) -> None:
    """A client waits for a label that a selector needs, even if the selector matches its absence."""
    assert verdict(UNLABELLED_POD, pod_selector=selector) == PENDING
    assert verdict(UNLABELLED_POD, namespace_selector=selector) == PENDING


def test_a_definite_denial_outranks_a_pending_one() -> None:
    """A client does not wait for a label if another selector or requirement already excludes it."""
    other_name = f"{POD_NAME_LABEL}=db-0"

    assert verdict(UNLABELLED_POD, namespace_selector="team=blog", pod_selector=other_name) == DENIED
    assert verdict(UNLABELLED_POD, pod_selector=f"app=web,{other_name}") == DENIED


def test_a_selector_of_a_later_release_matches_nobody() -> None:
    """A daemon that cannot read a selector denies the client."""
    assert verdicts(POD, pod_selector="app ~ web", restricted=True) == [DENIED, DENIED, DENIED]
