"""How nodes announce the addresses of a Service."""

import json

import pytest

from weaveipam.kube.client import Object
from weaveipam.kube.service_status import (
    ANNOTATION,
    ASSIGNED,
    LABEL,
    RECORD,
    Announced,
    announced_by,
    is_announced,
    recorded,
    text_of,
)

OWN = Announced("192.0.2.5", "local", "192.0.2.0/24", 24)
FORGED = Announced(OWN.address, "remote", length=8)


def service(text: str, conditions: dict[str, str] | None = None) -> Object:
    """A Service with one address and this annotation. By default, an earlier release has served it."""
    messages = {ASSIGNED: ""} if conditions is None else conditions
    status = {
        "loadBalancer": {"ingress": [{"ip": OWN.address}]},
        "conditions": [{"type": name, "message": message} for name, message in messages.items()],
    }
    return {"metadata": {"annotations": {ANNOTATION: text}}, "status": status}


def test_users_do_not_choose() -> None:
    """The annotation changes no record, and does not count in a Service of another controller."""
    assert [OWN] == announced_by(service(text_of([FORGED]), {ASSIGNED: "", RECORD: text_of([OWN])}))
    assert [] == announced_by(service(text_of([FORGED]), {}))
    assert [] == announced_by(service(text_of([FORGED]), {ASSIGNED: "", RECORD: "[]"}))


@pytest.mark.parametrize(
    ("kind", "conditions", "label", "expected"),
    [
        ("LoadBalancer", {RECORD: "True"}, "", True),
        ("ClusterIP", {RECORD: "True"}, "true", False),
        ("LoadBalancer", {RECORD: "False", ASSIGNED: "True"}, "true", False),
        ("LoadBalancer", {ASSIGNED: "True"}, "true", True),
        ("LoadBalancer", {ASSIGNED: "True"}, "", False),
        ("LoadBalancer", {}, "true", False),
    ],
)
def test_which_services_are_announced(
    kind: str, conditions: dict[str, str], label: str, *, expected: bool
) -> None:
    """The label determines whether a Service is announced only if its controller writes no record."""
    status = {"conditions": [{"type": name, "status": value} for name, value in conditions.items()]}
    item = {"metadata": {"labels": {LABEL: label}}, "spec": {"type": kind}, "status": status}

    assert expected == is_announced(item)


def test_an_address_of_an_earlier_controller() -> None:
    """
    An address from an earlier controller stays announced during an upgrade.

    An address that a user has added to the annotation is not announced.
    """
    assert [OWN] == announced_by(service(text_of([Announced("192.0.2.1", "local"), OWN])))


@pytest.mark.parametrize(
    "text", ["", "7", "[7]", "[{}]", '[{"address": "192.0.2.5"}]', pytest.param("[" * 100_000, id="deep")]
)
def test_damaged_annotation(text: str) -> None:
    """A damaged annotation causes no address to be announced."""
    assert [] == announced_by(service(text))


def test_the_double_entry_of_0_13_is_read_as_layer2() -> None:
    """Each address keeps its own mode, in this release's form and in that of 0.13.0."""
    others = [Announced("fd00::5", "local"), Announced("fd00::6", "remote")]
    entries = [OWN._replace(mode="layer2"), *others]
    double = [*(it._asdict() for it in (OWN, *others)), {"address": OWN.address, "mode": "layer2"}]

    for text in (text_of(entries), json.dumps(double)):
        assert entries == recorded(service("", {RECORD: text}))
