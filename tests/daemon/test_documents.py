"""The JSON documents of responses."""

from __future__ import annotations

import json
from datetime import datetime, timedelta, timezone

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from support.openapi import DOCUMENT, closed
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocated, Allocations, LookupResult, Released
from weaveipam.core.protocol.requests.conflicts import (
    Check,
    Conflicts,
    DuplicateUse,
    ForeignRange,
    KeyHolder,
    LentRange,
)
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    LeaveProgress,
    PendingReclaim,
    PlannedTransfer,
)
from weaveipam.core.protocol.requests.pools import NetworkChanged, Networks, NetworkView, PoolList, PoolUse
from weaveipam.core.protocol.requests.settings import Keyring, KeyView
from weaveipam.core.protocol.requests.status import MemberList, MemberView, RingView, Status
from weaveipam.core.protocol.values import (
    Allocation,
    Assigned,
    Endpoint,
    MemberState,
    Pool,
    PoolRange,
    RingId,
)
from weaveipam.daemon.documents import PROBLEMS, response_document

PEER = Peer("n1", 0xAB)
POOL = Pool(
    "p",
    "default",
    (
        PoolRange(Family.V4, Range(0x0A000000, 0x0A000100), 24, 0x0A000001, (Range(0x0A000000, 0x0A000002),)),
        PoolRange(Family.V6, Range(1 << 120, (1 << 120) + 3), 128),
    ),
)
USE = PoolUse(POOL, size=257, owned=100, used=7, cooling=3, unreachable=11, withheld=4, reserved=2)
ALLOCATION = Allocation(
    "k",
    "default",
    (
        Assigned("p", Family.V4, Range(0x0A000005, 0x0A000006), 24, 0x0A000001),
        Assigned("p", Family.V6, Range(1 << 120, (1 << 120) + 2), 128, None),
    ),
    durable=True,
    labels=(("a", "b"),),
)
ALLOCATION_DOCUMENT = {
    "key": "k",
    "network": "default",
    "addresses": [
        {
            "address": "10.0.0.5",
            "range": "10.0.0.5",
            "family": 4,
            "prefix_length": 24,
            "gateway": "10.0.0.1",
            "pool": "p",
        },
        {
            "address": "100::",
            "range": "100::/127",
            "family": 6,
            "prefix_length": 128,
            "gateway": None,
            "pool": "p",
        },
    ],
    "durable": True,
    "labels": {"a": "b"},
    "name": None,
    "ttl": None,
    "since": None,
    "cluster_key": False,
    "expires_in": None,
    "expires_at": None,
}
DEFINITION = {
    "name": "p",
    "ranges": [
        {"range": "10.0.0.0/24", "gateway": "10.0.0.1", "set_aside": False, "exclude": ["10.0.0.0"]},
        "100::-100::2",
    ],
}
POOL_DOCUMENT = {
    "name": "p",
    "network": "default",
    "ranges": ["10.0.0.0/24", "100::-100::2"],
    "excluded": ["10.0.0.0/31"],
    "gateways": ["10.0.0.1"],
    "reserved": [],
    "hold": [],
    "disabled": False,
    "definition": DEFINITION,
    "size": 257,
    "owned": 100,
    "used": 7,
    "cooling": 3,
    "withheld": 4,
    "set_apart": 2,
    "free": 84,
    "unreachable": 11,
    "spare": 0,
    "blocks": None,
    "kind": None,
    "parent": None,
}
STATUS = Status(
    peer=PEER,
    ready=True,
    state="ready",
    why_not_ready="",
    cluster_id="00ff",
    members_alive=1,
    members_total=2,
    pools=(USE,),
    pending=4,
    outgoing=5,
    conflicts=("a sentence",),
    version="0.1.0",
    sealed=True,
    foreign=7,
    unprotected=8,
    lent=9,
    duplicates=10,
)
RING = RingId("default", Family.V4)
NINE = Range(9, 10)
HOLDER = KeyHolder("k", PEER)
HOLDER_DOCUMENT = {"key": "k", "holder": "n1", "holder_incarnation": "00000000000000ab"}
PLACE = {"network": "default", "family": 4, "range": "0.0.0.9", "size": 1}
ANSWERS: list[tuple[Response, object]] = [
    (
        Refusal(Reason.EXHAUSTED, "none left"),
        {"type": "exhausted", "title": "No free address", "status": 409, "detail": "none left"},
    ),
    (
        Refusal(Reason.NOT_FOUND, "no x", Cause.UNKNOWN_MEMBER, "x"),
        {"type": "not-found", "title": "Not found", "status": 404, "detail": "no x"}
        | {"cause": "unknown-member", "subject": "x"},
    ),
    (Allocated(ALLOCATION), ALLOCATION_DOCUMENT),
    (Released((ALLOCATION,)), {"released": [ALLOCATION_DOCUMENT]}),
    (
        LeaveProgress(
            PEER,
            "leaving",
            "waits",
            (ALLOCATION,),
            256,
            2,
            (PlannedTransfer(Peer("n2", 1), RingId("default", Family.V4), Range(0x0A000000, 0x0A000100), 3),),
            (("n2", 2),),
            ("n3",),
        ),
        {
            "name": "n1",
            "incarnation": "00000000000000ab",
            "state": "leaving",
            "why": "waits",
            "obstacles": [ALLOCATION_DOCUMENT],
            "addresses": 256,
            "ranges": 2,
            "gifts": [
                {
                    "heir": "n2",
                    "network": "default",
                    "family": 4,
                    "range": "10.0.0.0/24",
                    "size": 256,
                    "leases": 3,
                }
            ],
            "unacknowledged": {"n2": 2},
            "unheard": ["n3"],
        },
    ),
    (Released(()), {"released": []}),
    (Allocations((ALLOCATION,)), [ALLOCATION_DOCUMENT]),
    (
        LookupResult(ALLOCATION, PEER, "p"),
        {
            "allocation": ALLOCATION_DOCUMENT,
            "owner": "n1",
            "owner_incarnation": "00000000000000ab",
            "pool": "p",
        },
    ),
    (
        LookupResult(None, None, "p"),
        {"allocation": None, "owner": None, "owner_incarnation": None, "pool": "p"},
    ),
    (PoolList((USE,)), [POOL_DOCUMENT]),
    (
        STATUS,
        {
            "name": "n1",
            "incarnation": "00000000000000ab",
            "ready": True,
            "state": "ready",
            "why_not_ready": "",
            "cluster_id": "00ff",
            "members_alive": 1,
            "members_total": 2,
            "pools": [POOL_DOCUMENT],
            "pending": 4,
            "outgoing": 5,
            "conflicts": ["a sentence"],
            "foreign": 7,
            "unadopted": 8,
            "lent": 9,
            "twice": 10,
            "closed": [],
            "disk_confirmed": True,
            "version": "0.1.0",
            "sealed": True,
        },
    ),
    (NetworkChanged("red", exists=True), {"name": "red", "exists": True}),
    (
        Networks((NetworkView("red", ("p", "q"), (RingId("red", Family.V6),), 256, 128, 3),)),
        [
            {
                "name": "red",
                "pools": ["p", "q"],
                "families": [6],
                "size": 256,
                "owned": 128,
                "used": 3,
            }
        ],
    ),
    (
        DecisionProgress(
            number=3,
            busy=True,
            fenced=(PEER,),
            awaited=("n2",),
            agreed=False,
            detail="a sentence",
            electors=(Peer("n2", 1),),
            removed=(Peer("n1", 1),),
            reclaims=(PendingReclaim((PEER,), (Peer("n2", 1),)),),
        ),
        {
            "decisions": 3,
            "busy": True,
            "fenced": [{"name": "n1", "incarnation": "00000000000000ab"}],
            "awaited": ["n2"],
            "agreed": False,
            "detail": "a sentence",
            "electors": [{"name": "n2", "incarnation": "0000000000000001"}],
            "removed": [{"name": "n1", "incarnation": "0000000000000001"}],
            "absent": [],
            "closed": [],
            "advice": "",
            "stalled": "",
            "needs_survivors": False,
            "reclaims": [
                {
                    "closed": [{"name": "n1", "incarnation": "00000000000000ab"}],
                    "awaited": [{"name": "n2", "incarnation": "0000000000000001"}],
                }
            ],
        },
    ),
    (
        Conflicts(
            (ForeignRange(RING, NINE, "k", PEER, adopted=True),),
            (LentRange(RING, NINE, HOLDER),),
            (DuplicateUse(RING, NINE, HOLDER, HOLDER),),
        ),
        {
            "foreign": [
                {
                    **PLACE,
                    "key": "k",
                    "owner": "n1",
                    "owner_incarnation": "00000000000000ab",
                    "adopted": True,
                }
            ],
            "lent": [{**PLACE, **HOLDER_DOCUMENT}],
            "twice": [{**PLACE, "holders": [HOLDER_DOCUMENT, HOLDER_DOCUMENT]}],
        },
    ),
    (
        Check((Problem("pool-full", "It is full.", "p", steps=("Widen it.",)),)),
        [
            {
                "kind": "pool-full",
                "detail": "It is full. Widen it.",
                "severity": "critical",
                "subject": "p",
                "summary": "It is full.",
                "steps": ["Widen it."],
                **{field: [] for field in ("pools", "services", "pods", "addresses")},
                "causes": [],
            }
        ],
    ),
    (
        Keyring((KeyView("00ab12", True, ()), KeyView("plain", False, ("n2", "n3")))),
        [
            {"id": "00ab12", "used": True, "members": []},
            {"id": "plain", "used": False, "members": ["n2", "n3"]},
        ],
    ),
    (
        MemberList(
            (MemberView(PEER, Endpoint("::1", 6783), MemberState.SUSPECT, 1.23456, 9, is_self=False),)
        ),
        [
            {
                "name": "n1",
                "incarnation": "00000000000000ab",
                "endpoint": "[::1]:6783",
                "state": "suspect",
                "seconds_in_state": 1.235,
                "owned": 9,
                "self": False,
                "removed": False,
                "closed": False,
                "interface_addresses": [],
            }
        ],
    ),
    (
        RingView(
            RingId("default", Family.V4), (Run(0x0A000000, 0x0A000080, Token(1, 2), PEER, Peer("n2", 1)),)
        ),
        [
            {
                "network": "default",
                "family": 4,
                "range": "10.0.0.0/25",
                "size": 128,
                "owner": "n1",
                "owner_incarnation": "00000000000000ab",
                "generation": 1,
                "epoch": 2,
                "author": "n2",
                "author_incarnation": "0000000000000001",
            }
        ],
    ),
]


@pytest.mark.parametrize(("answer", "document"), ANSWERS, ids=lambda value: type(value).__name__)
def test_every_answer_has_its_document(answer: Response, document: object) -> None:
    """Each response class is converted to exactly the documented JSON."""
    assert document == response_document(answer)
    assert document == json.loads(json.dumps(response_document(answer)))


def test_every_document_is_described() -> None:
    """Each document has exactly the fields and types of a response in `openapi.json`."""
    validators = pytest.importorskip("jsonschema_rs")
    answers = [
        content["schema"]
        for methods in DOCUMENT["paths"].values()
        for operation in methods.values()
        for content in operation["responses"]["200"]["content"].values()
        if operation["operationId"] != "get_openapi"
    ]
    schema = {
        "anyOf": [*answers, {"$ref": "#/components/schemas/Refusal"}],
        "components": DOCUMENT["components"],
    }
    validator = validators.validator_for(closed(schema))
    unknown = [
        type(answer).__name__ for answer, _ in ANSWERS if not validator.is_valid(response_document(answer))
    ]

    # No route answers with `FormationStatus`, and the handler adds `version` to a `RoutingView`.
    assert set(unknown) <= {"FormationStatus", "RoutingView"}


def test_a_time_limit_is_shown() -> None:
    """Allocations show the seconds that are left, and the time of day when they end."""
    held = ALLOCATION._replace(ttl_s=3600)
    told = {
        **ALLOCATION_DOCUMENT,
        "ttl": 3600,
        "expires_in": 90.25,
        "expires_at": "2026-03-01T12:01:30Z",
    }
    at = datetime(2026, 3, 1, 13, tzinfo=timezone(timedelta(hours=1)))
    listed = response_document(Allocations((held, ALLOCATION), (90.25, None)), at)
    found = response_document(LookupResult(held, PEER, "p", 90.25), at)

    assert response_document(Allocated(held, 90.25), at) == told
    assert listed == [told, ALLOCATION_DOCUMENT]
    assert isinstance(found, dict)
    assert found["allocation"] == told


def test_every_reason_has_a_status() -> None:
    """Each reason for a refusal has an HTTP status and a title."""
    assert set(Reason) == set(PROBLEMS)
