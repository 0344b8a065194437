"""Recognizing the pods of virtual machines."""

from __future__ import annotations

import pytest

from cni.virtual_machines import machine_of

LONG = "m" * 42


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        ("ns/virt-launcher-vm1-bcdfg", "ns/virt-launcher-vm1-*"),
        ("ns/virt-launcher-vm1-a1e2i", "ns/virt-launcher-vm1-*"),
        ("ns/virt-launcher-db-0-hjklm", "ns/virt-launcher-db-0-*"),
        ("other/virt-launcher-vm1-bcdfg", "other/virt-launcher-vm1-*"),
        (f"ns/virt-launcher-{LONG}-bcdfg", f"ns/virt-launcher-{LONG}-*"),
        (f"ns/virt-launcher-{LONG}m-bcdfg", ""),  # may have been cut
        ("ns/virt-launcher-vm1", ""),
        ("ns/virt-launcher-bcdfg", ""),
        ("ns/web-bcdfg", ""),
        ("virt-launcher-vm1-bcdfg/web-0", ""),
    ],
)
def test_pods_of_a_machine_have_one_pattern(pod: str, expected: str) -> None:
    """A virtual machine's pods share one pattern: the namespace, and the name without its random part."""
    assert expected == machine_of(pod)


@pytest.mark.parametrize("length", [2, 42, 43, 44, 63])
def test_the_annotation_completes_a_truncated_name(length: int) -> None:
    """A name of any length has its own pattern if the pod's annotation is known, and agrees with the pod."""
    name = "m" * length
    pod = "ns/" + f"virt-launcher-{name}-"[:58] + "bcdfg"

    assert f"ns/virt-launcher-{name}-*" == machine_of(pod, name)
    assert "other" not in machine_of(pod, "other")
