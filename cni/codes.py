"""
Defines the CNI error codes, and translates the allocator's refusals into CNI errors.

| code | meaning | defined by |
| --- | --- | --- |
| 1 | the CNI version is not supported, or lacks the command | specification, section 5 |
| 4 | variables are missing or invalid; the message lists all of them | specification, section 5 |
| 5 | the CNI binary cannot read its standard input | specification, section 5 |
| 6 | standard input is not JSON | specification, section 5 |
| 7 | the configuration is invalid, or requests something that no pool has | specification, section 5 |
| 8 | ADD into the host's own network namespace | libcni's skel |
| 11 | try again: the daemon is down, not ready, too busy, or has no addresses yet | specification, section 5
|
| 50 | STATUS: the plugin is not available | specification, section 5 |
| 100 | no address is free | weaveipam |
| 101 | the requested address is in use | weaveipam |
| 102 | another daemon owns the address | weaveipam |
| 103 | the container already has another address, or two daemons claim the address | weaveipam |
| 104 | CHECK: the container has no address | weaveipam |
| 105 | CHECK: the container's addresses, interface or routes differ from the result | weaveipam |
| 106 | the main plugin cannot connect the container, because the kernel or `portmap` failed | weaveipam |
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, IntEnum, auto
from typing import TypeVar

from weaveipam.core.protocol.findings import Reference
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.errors import WeaveipamError

_R = TypeVar("_R")


class Code(IntEnum):
    """The error codes that the daemon returns. The module's docstring explains them."""

    INCOMPATIBLE_VERSION = 1
    BAD_ENVIRONMENT = 4
    CANNOT_DECODE = 6
    BAD_CONFIG = 7
    BAD_NETNS = 8
    TRY_LATER = 11
    NOT_AVAILABLE = 50
    EXHAUSTED = 100
    IN_USE = 101
    NOT_OWNER = 102
    CONFLICT = 103
    NOTHING_HELD = 104
    DIFFERENT = 105


class Blame(Enum):
    """Who has caused an error. An error that blames the manifest pages nobody."""

    UNKNOWN = auto()
    MANIFEST = auto()
    """The annotations of the pod or its namespace, or a NetworkAttachmentDefinition that the pod uses."""
    CLUSTER = auto()
    """The node or the controller, even if the code and the pod's annotations suggest otherwise."""


_REQUEST_CODES = frozenset({Code.INCOMPATIBLE_VERSION, Code.CANNOT_DECODE, Code.BAD_CONFIG, Code.IN_USE})
"""The codes that say that a request is wrong, as opposed to a full pool or an unavailable daemon."""


class CniError(WeaveipamError):
    """A failed CNI call. The code indicates whether the runtime, the operator or the cluster can fix it."""

    def __init__(
        self,
        code: Code,
        message: str,
        details: str = "",
        findings: tuple[Reference, ...] = (),
        *,
        blame: Blame = Blame.UNKNOWN,
        cause: Cause | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        """A description of the problem."""
        self.details = details
        """Advice for the operator. It may be empty."""
        self.findings = findings
        """The findings that would explain the error."""
        self.blame = blame
        self.cause = cause
        """The cause of the allocator's refusal, if the error comes directly from one."""

    def blame_for_manifest_request(self) -> Blame:
        """Returns who has caused this error, given that the pod's manifest has chosen what to request."""
        if self.blame is Blame.UNKNOWN and self.code in _REQUEST_CODES:
            return Blame.MANIFEST
        return self.blame


def manifest_error(message: str, details: str = "") -> CniError:
    """Returns the error for an invalid annotation."""
    return CniError(Code.BAD_CONFIG, message, details, blame=Blame.MANIFEST)


# The code and the advice for each refusal. The advice is empty if the daemon's message already contains some.
_REFUSALS: Mapping[Reason, tuple[Code, str]] = {
    Reason.EXHAUSTED: (Code.EXHAUSTED, "`weaveipam pools` shows how full each pool is"),
    Reason.IN_USE: (Code.IN_USE, ""),
    Reason.NOT_OWNER: (Code.NOT_OWNER, ""),
    Reason.NO_SUCH_POOL: (
        Code.BAD_CONFIG,
        "correct ipam.pools in the network configuration, or create the pool",
    ),
    Reason.NOT_READY: (Code.TRY_LATER, "see `weaveipam status` on this node"),
    Reason.NOT_FOUND: (Code.NOTHING_HELD, "run DEL and ADD again"),
    Reason.CONFLICT: (
        Code.CONFLICT,
        "if this container holds another address, run DEL for it, then ADD again",
    ),
    Reason.INVALID: (
        Code.BAD_CONFIG,
        "correct the addresses or pools in ipam or in the pod; `weaveipam pools` lists the pools",
    ),
    Reason.OVERLOADED: (Code.TRY_LATER, "too many requests are waiting; try again"),
}

CONFIGURATION_REMEDIES = frozenset(_REFUSALS[reason][1] for reason in (Reason.NO_SUCH_POOL, Reason.INVALID))
"""The advice texts that blame the network configuration."""


def error_for_refusal(refusal: Refusal, *, is_static: bool = False) -> CniError:
    """
    Returns the CNI error for a refusal from the allocator.

    Args:
        refusal: The allocator's response.
        is_static: Whether the call requested specific addresses. If no pool contains them, the error blames
            the configuration.
    """
    reason = Reason.INVALID if is_static and refusal.reason is Reason.NOT_FOUND else refusal.reason
    code, details = _REFUSALS[reason]
    return CniError(code, refusal.detail, details, refusal.findings, cause=refusal.cause)


def expect(kind: type[_R], response: Response, *, is_static: bool = False) -> _R:
    """
    Narrows the node's response to the type that its request returns.

    `is_static` is passed to `error_for_refusal`.

    Raises:
        CniError: the node rejected the request.
    """
    if isinstance(response, Refusal):
        raise error_for_refusal(response, is_static=is_static)
    assert isinstance(response, kind), f"{type(response).__name__} is not a response to this request"
    return response
