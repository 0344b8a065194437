"""The signs that a host has resumed from a snapshot with memory."""

from __future__ import annotations

import socket
import time
from contextlib import closing

import pytest

from weaveipam.daemon.resume import ResumeWatch

NEW_GENERATION = b"change@/devices/platform/VMGENCTR:00\0ACTION=change\0NEW_VMGENID=1\0DRIVER=vmgenid\0"
NEW_LINK = b"add@/devices/virtual/net/veth0\0ACTION=add\0SUBSYSTEM=net\0"


def test_a_new_generation_is_reported_once() -> None:
    """The uevent of a new generation ID is a sign, even behind other uevents, which are none."""
    kernel, uevents = socket.socketpair(type=socket.SOCK_DGRAM)
    with kernel, closing(ResumeWatch(uevents)) as watch:
        kernel.send(NEW_LINK)
        assert watch.poll() is None
        for uevent in (NEW_LINK, NEW_GENERATION, NEW_LINK):
            kernel.send(uevent)

        assert watch.poll() == "the virtual machine has a new generation ID"
        assert watch.poll() is None


@pytest.mark.parametrize("step_s", [3600.0, -3600.0])
def test_a_step_of_the_wall_clock_is_reported_once(step_s: float) -> None:
    """A step in either direction is a sign, also on a host without uevents."""
    steps = [0.0]
    watch = ResumeWatch(None, lambda: time.time() + sum(steps))
    assert watch.poll() is None
    steps.append(step_s)

    assert str(watch.poll()).startswith("the wall clock jumped by")
    assert watch.poll() is None
