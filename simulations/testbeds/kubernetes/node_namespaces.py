"""
Runs functions inside the namespaces of a node.

A thread enters them and ends afterwards, so that the rest of the process stays where it is. Needs Linux 5.8.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

CLONE_FS = 0x00000200
CLONE_NEWNS = 0x00020000
CLONE_NEWUTS = 0x04000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

_EVERYTHING = CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWPID | CLONE_NEWNET
_SYS_PIDFD_OPEN = 434


def unshare(flags: int) -> None:
    """
    Gives the calling thread namespaces of its own; with `CLONE_NEWPID`, its next child.

    Raises:
        OSError: the kernel refuses.
    """
    _call("unshare", flags)


def open_process(pid: int) -> int:
    """As `os.pidfd_open`, which Pythons for old C libraries lack, such as that of conda-forge."""
    return _call("syscall", _SYS_PIDFD_OPEN, pid, 0)


def in_node(pid: int, job: Callable[[], T]) -> T:
    """
    What `job` returns, run in the network, mount, uts and pid namespaces of a process.

    The job may start processes, but no threads: the kernel refuses them there.

    Raises:
        OSError: the process is gone, or its namespaces may not be entered; the job was not run.
    """

    def enter() -> None:
        descriptor = open_process(pid)
        try:
            unshare(CLONE_FS)  # the root directory changes for this thread alone
            _call("setns", descriptor, _EVERYTHING)
        finally:
            os.close(descriptor)

    return _on_a_thread(enter, job)


def in_network(path: Path, job: Callable[[], T], more: int = 0) -> T:
    """
    What `job` returns, run in the network namespace at `path`.

    Args:
        path: As `ip netns add` makes it.
        job: May start processes, which belong to the namespace.
        more: Flags of further namespaces that are made anew for the job.

    Raises:
        OSError: there is no such namespace, or it may not be entered; the job was not run.
    """

    def enter() -> None:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            _call("setns", descriptor, CLONE_NEWNET)
        finally:
            os.close(descriptor)
        if more:
            unshare(more)

    return _on_a_thread(enter, job)


def _on_a_thread(enter: Callable[[], None], job: Callable[[], T]) -> T:
    with ThreadPoolExecutor(max_workers=1) as lane:
        lane.submit(enter).result()
        return lane.submit(job).result()


def _call(function: str, *arguments: int) -> int:
    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments)
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")
    return result
