"""
Reads DNS settings from the file in `ipam.resolvConf`, in the format of resolv.conf(5).

The path refers to the host's file system, which a daemon in a container cannot see. The CNI binary therefore
reads the file, and sends its content with the call.
"""

from __future__ import annotations

from collections.abc import Mapping

from cni.fields import reject_config
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import NO_ATTRIBUTES, Attributes

CONTENT_VARIABLE = "WEAVEIPAM_RESOLV_CONF"
"""The variable in which `native/request.c` passes the file's content."""

ERROR_VARIABLE = "WEAVEIPAM_RESOLV_CONF_ERROR"
"""The variable in which the CNI binary reports why it could not read the file."""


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
        reject_config("ipam.resolvConf", f"cannot read {path!r} on the host: {problem}")
    content = environ.get(CONTENT_VARIABLE)
    if content is None:
        reject_config(
            "ipam.resolvConf",
            f"the CNI plugin did not send {path!r}. Run weaveipam cni install to upgrade it",
        )
    try:
        return _parse(content.encode("utf-8", "surrogateescape"))
    except ValueError as error:
        reject_config("ipam.resolvConf", f"cannot read {path!r}: {error}")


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
