"""
Records the outcome of each ADD for the finding `requests-refused`.

Whole calls are recorded instead of their allocation requests, because a call can also fail before or after
the allocation, for example because of an invalid annotation or a missing route.
"""

from __future__ import annotations

from contextlib import suppress

from cni.add_request import read_request
from cni.codes import Blame, CniError, Code
from cni.environ import parse_environment
from cni.framing import Call
from cni.whereabouts import apply_defaults
from weaveipam.core.protocol.refusals import Cause
from weaveipam.daemon.check.refusals import RefusalTracker, Rejection, describe_target, pools_in


def record_add(refusals: RefusalTracker, call: Call, error: CniError | None) -> None:
    """Records an ADD. `error` is None if it succeeded."""
    if error is None and refusals.is_empty:
        return
    client, target, pools = _identify(call)
    if error is None:
        refusals.note_success(client, target)
        return
    sentences = (error.message.rstrip("."), error.details[:1].upper() + error.details[1:])
    message = ". ".join(filter(None, sentences))
    refusals.note_rejection(Rejection(client, target, _reason_of(error), message, error.findings, pools))


def _reason_of(error: CniError) -> str:
    """Returns the `reason` in the metrics. Only `exhausted` pages, so a tenant's own range has another."""
    if error.code is Code.TRY_LATER:
        return "not-ready"
    if error.code is Code.EXHAUSTED and error.blame is Blame.MANIFEST:
        return Cause.RANGE_FULL.value
    return error.code.name.lower().replace("_", "-")


def _identify(call: Call) -> tuple[str, str, tuple[str, ...]]:
    """Returns a call's client, where it allocates from and the pools that it specifies, as far as known."""
    pools: tuple[str, ...] = ()
    client, target = f"container {call.environ.get('CNI_CONTAINERID', '')}", "an invalid CNI configuration"
    with suppress(Exception):  # the call may have failed because parsing it raises an unexpected exception
        environment = parse_environment(call.environ)
        labels = dict(environment.args.labels)
        if "pod" in labels:  # each retry of a pod has a new container ID
            client = f"pod {labels.get('namespace', '')}/{labels['pod']}"
        client += f" ({environment.ifname})"
        request = read_request(apply_defaults(call), environment.args.ips)
        target = describe_target(request.wants) or f"CNI network {request.network.name}"
        pools = pools_in(request.wants)
    return client, target, pools
