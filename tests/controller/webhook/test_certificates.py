"""Certificates are replaced in time, and trusted until they expire."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from weaveipam.controller.webhook.certificates import RENEW_BEFORE, VALIDITY, create, is_usable, join_valid

NOW = datetime(2026, 3, 1, tzinfo=UTC)
HOSTS = ("weaveipam-webhook.kube-system.svc", "192.0.2.1", "fd00::1")


def test_certificate_is_good_until_its_renewal() -> None:
    """A certificate is due for renewal early enough for all controllers to get the next one in time."""
    certificate = create(HOSTS, NOW).public
    assert is_usable(certificate, reversed(HOSTS), NOW)
    assert is_usable(certificate, HOSTS, NOW + VALIDITY - RENEW_BEFORE - timedelta(seconds=1))
    assert not is_usable(certificate, HOSTS, NOW + VALIDITY - RENEW_BEFORE)


@pytest.mark.parametrize("hosts", [HOSTS[:2], (*HOSTS, "localhost"), ()])
def test_certificate_is_replaced_if_the_server_has_other_names(hosts: tuple[str, ...]) -> None:
    """A certificate is replaced if the server's names change, because clients would reject it."""
    assert not is_usable(create(HOSTS, NOW).public, hosts, NOW)


@pytest.mark.parametrize(
    "text", ["", "garbage", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"]
)
def test_damaged_certificates_are_replaced(text: str) -> None:
    """Damaged certificates are replaced, because people edit Secrets by hand."""
    assert not is_usable(text, HOSTS, NOW)
    assert join_valid([text], NOW) == ""


def test_expired_certificates_are_left_out() -> None:
    """Expired certificates are omitted, and the others keep their order without duplicates."""
    old, new = (create(HOSTS, NOW + timedelta(days=days)).public for days in (0, 60))
    assert join_valid([new, new + old, ""], NOW + timedelta(days=61)) == new + old
    assert join_valid([new, new + old], NOW + VALIDITY) == new
