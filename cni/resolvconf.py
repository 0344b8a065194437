"""
Reads DNS settings from the file in `ipam.resolvConf`, in the format of resolv.conf(5).

The path is one of the host, and the daemon may run in a container. So the CNI program reads the file and
sends it with the call.

COMPAT(0.1.0, running): the binary of early 0.1.0 does not send the file, so the daemon reads it instead.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping

from cni.fields import wrong
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes

CONTENT_VARIABLE = "WEAVEIPAM_RESOLV_CONF"
"""The variable in which `native/request.c` passes the file's content."""

ERROR_VARIABLE = "WEAVEIPAM_RESOLV_CONF_ERROR"
"""The variable in which the CNI binary reports why it could not read the file."""

BYTES_MAX = 64 << 10
"""Most bytes of the file if the daemon reads it. Resolvers read far less."""


def read_resolv_conf(path: str, environ: Mapping[str, str]) -> Attributes:
    """
    Returns the DNS settings in a resolv.conf file, or no settings if `path` is empty.

    Args:
        path: The value of `ipam.resolvConf`.
        environ: The variables of the call.

    Raises:
        CniError: code 7; the file cannot be read.
    """
    if not path:
        return NO_ATTRIBUTES
    problem = environ.get(ERROR_VARIABLE)
    if problem is not None:
        wrong("ipam.resolvConf", f"cannot read {path!r} on the host: {problem}")
    content = environ.get(CONTENT_VARIABLE)
    try:
        if content is not None:
            return _parse(content.encode("utf-8", "surrogateescape"))
        return _parse(_read_regular(path))
    except (OSError, ValueError) as error:
        wrong("ipam.resolvConf", f"cannot read {path!r}: {error}")


def _parse(content: bytes) -> Attributes:
    nameservers: list[str] = []
    domain = ""
    search: list[str] = []
    options: list[str] = []
    for line in decode_text(content, lenient=True).split("\n"):
        keyword, *values = line.split() or [""]
        if keyword == "nameserver":
            nameservers += values[:1]
        elif keyword == "domain" and values:
            domain = values[0]
        elif keyword == "search":
            search += values
        elif keyword == "options":
            options += values
    return Attributes(tuple(nameservers), domain, tuple(search), tuple(options))


def _read_regular(path: str) -> bytes:
    """The beginning of a regular file. Reading a pipe or device could block the daemon."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise ValueError("not a regular file")
        return os.read(descriptor, BYTES_MAX)
    finally:
        os.close(descriptor)
