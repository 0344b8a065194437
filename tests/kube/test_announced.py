"""The annotation by which nodes announce the addresses of a Service."""

import pytest

from weaveipam.kube.announced import ANNOTATION, Announced, announced_by, text_of
from weaveipam.kube.client import Object

OWN = Announced("192.0.2.5", "local", "192.0.2.0/24", 24)


def service(text: str) -> Object:
    """A Service that has one address."""
    status = {"loadBalancer": {"ingress": [{"ip": OWN.address}]}}
    return {"metadata": {"annotations": {ANNOTATION: text}}, "status": status}


def test_only_addresses_in_the_status() -> None:
    """An address that a user has added to the annotation is not announced."""
    assert [OWN] == announced_by(service(text_of([Announced("192.0.2.1", "local"), OWN])))


@pytest.mark.parametrize(
    "text", ["", "7", "[7]", "[{}]", '[{"address": "192.0.2.5"}]', pytest.param("[" * 100_000, id="deep")]
)
def test_damaged_annotation(text: str) -> None:
    """It announces nothing."""
    assert [] == announced_by(service(text))
