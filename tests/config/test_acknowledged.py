"""The option `acknowledged_findings`."""

import pytest

from weaveipam.config.acknowledged import is_acknowledged, parse_acknowledged


def test_an_entry_covers_a_kind_or_one_subject() -> None:
    """A subject, which may contain colons, restricts an entry to the findings about that subject."""
    entries = parse_acknowledged([" MTU-too-large", "calico-autodetection: fd00::1"])

    assert is_acknowledged(entries, "mtu-too-large", "any")
    assert is_acknowledged(entries, "calico-autodetection", "fd00::1")
    assert not is_acknowledged(entries, "calico-autodetection", "fd00::2")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("mtu-to-large", "Did you mean mtu-too-large"),
        ("packets-lost", "is critical"),
        ("unreplicated", "cannot be acknowledged"),
        ("different-routes-vni", "cannot be acknowledged"),
    ],
)
def test_an_entry_without_effect_is_rejected(text: str, message: str) -> None:
    """No entry hides an outage, or is silently ignored."""
    with pytest.raises(ValueError, match=message):
        parse_acknowledged([text])
