"""
Runs functions inside the namespaces of a node.

A temporary thread enters the namespaces and then exits, so the rest of the process is not affected. This
module requires Linux 5.8 or later.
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

_NODE_NAMESPACES = CLONE_NEWNS | CLONE_NEWUTS | CLONE_NEWPID | CLONE_NEWNET
_SYS_PIDFD_OPEN = 434


def unshare(flags: int) -> None:
    """
    Moves the calling thread into new namespaces. `CLONE_NEWPID` applies to its next child instead.

    Raises:
        OSError: the system call failed.
    """
    _call("unshare", flags)


def open_process(pid: int) -> int:
    """Returns a pidfd, like `os.pidfd_open`, which Python builds for old C libraries (conda-forge) lack."""
    return _call("syscall", _SYS_PIDFD_OPEN, pid, 0)


def in_node(pid: int, job: Callable[[], T]) -> T:
    """
    Calls `job` in the network, mount, UTS and PID namespaces of a process, and returns its result.

    The job may start processes but not threads, which the kernel forbids after a change of PID namespace.

    Raises:
        OSError: the process is gone, or its namespaces cannot be entered. The job was not run.
    """

    def enter() -> None:
        descriptor = open_process(pid)
        try:
            unshare(CLONE_FS)  # so that only this thread's root directory changes
            _call("setns", descriptor, _NODE_NAMESPACES)
        finally:
            os.close(descriptor)

    return _run_in_thread(enter, job)


def in_network(path: Path, job: Callable[[], T], extra_flags: int = 0) -> T:
    """
    Calls `job` in a network namespace, and returns its result.

    Args:
        path: The path of the namespace, such as a file created by `ip netns add`.
        job: The function to call. Any processes that it starts stay in the namespace.
        extra_flags: `CLONE_*` flags for additional namespaces to create for the job.

    Raises:
        OSError: the namespace does not exist, or cannot be entered. The job was not run.
    """

    def enter() -> None:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            _call("setns", descriptor, CLONE_NEWNET)
        finally:
            os.close(descriptor)
        if extra_flags:
            unshare(extra_flags)

    return _run_in_thread(enter, job)


def _run_in_thread(enter: Callable[[], None], job: Callable[[], T]) -> T:
    with ThreadPoolExecutor(max_workers=1) as executor:
        executor.submit(enter).result()
        return executor.submit(job).result()


def _call(function: str, *arguments: int) -> int:
    """Calls a C library function, and raises `OSError` if it fails."""
    result: int = getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments)
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")
    return result
