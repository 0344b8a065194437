"""
Replaces the addresses in a Service's status with ours, and undoes that unless nodes announce the new ones.

kube-proxy serves only the addresses in the status, so the Service is down from the moment at which its status
is cleared until the announcement or the undo.
"""

from __future__ import annotations

import json
import signal
import time

from weaveipam.kubectl.invocation import Invocation, PluginError, note
from weaveipam.kubectl.objects import qualified_name, read_json, status_addresses, status_condition
from weaveipam.kubectl.preflight.reader import Object
from weaveipam.kubectl.take_over_check import AnnouncementCheck
from weaveipam.kubectl.take_over_plan import ASSIGNED, FOREIGN_STATUS

ASSIGNMENT_TIMEOUT_S = 30.0
"""Seconds after which a Service without a new address gets its old status back."""
REQUEST_TIMEOUT_S = 20.0
"""Seconds that kubectl has to read or patch a Service."""
UNDO_TIMEOUT_S = 60.0
"""Seconds for which the undo is retried, after a conflict with the controller or an API server error."""
_ASSIGNMENT_ANNOTATIONS = (
    *("weaveipam.io/announce-as", "weaveipam.io/allocated-for", "weaveipam.io/managed"),
    *("purelb.io/allocated-by", "purelb.io/allocated-from", "purelb.io/pool-type", "purelb.io/skip-ipv6-dad"),
)
"""The keys that the controller writes with an assignment, and by which it recognizes its own Services."""
_OWN_PREFIX = "weaveipam.io/"


def renumber(invocation: Invocation, service: Object, check: AnnouncementCheck) -> None:
    """
    Clears a Service's status, waits until nodes announce its new addresses, and prints them.

    Any failure or interruption restores the status, and the process ignores signals from then on.

    Raises:
        PluginError: the Service has changed since it was read, got no address, or is not announced.
    """
    name = qualified_name(service)
    try:
        _patch_status(invocation, service, {}, {"loadBalancer": {"ingress": None}})
        assigned = _wait_for_assignment(invocation, service)
        unconfirmed = check.wait([assigned])
    except PluginError as error:
        if "(Conflict)" in str(error):
            raise PluginError(f"{name} has changed in the meantime. Repeat the command") from None
        raise PluginError(f"{_undo(invocation, service)}: {error}") from None
    except BaseException:
        note(_undo(invocation, service))
        raise
    print(f"{name} now has {', '.join(status_addresses(assigned))}", flush=True)
    if unconfirmed:
        note(f"warning: cannot confirm that clients reach {name}, because {unconfirmed}")


def _wait_for_assignment(invocation: Invocation, service: Object) -> Object:
    """Returns the Service once it has addresses from the controller. Raises PluginError."""
    deadline = time.monotonic() + ASSIGNMENT_TIMEOUT_S
    while time.monotonic() < deadline:
        time.sleep(0.2)
        current = call_service(invocation, "get", service)
        condition = status_condition(current, ASSIGNED)
        if condition.get("status") == "True":
            return current
        if condition.get("reason", FOREIGN_STATUS) != FOREIGN_STATUS:
            raise PluginError(condition["message"])
    raise PluginError("the controller does not respond")


def _undo(invocation: Invocation, original: Object) -> str:
    """Gives a Service its old status back, and returns a sentence about the outcome."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # a second Ctrl-C must not leave the Service down
    name, deadline = qualified_name(original), time.monotonic() + UNDO_TIMEOUT_S
    while True:
        try:
            return f"{name} {_restore_status(invocation, original)}"
        except PluginError as error:
            if "(NotFound)" in str(error):
                return f"{name} was deleted in the meantime"
            if time.monotonic() > deadline:
                old = ", ".join(status_addresses(original))
                return f"{name} may be down, because {old} could not be restored to its status ({error})"
        time.sleep(0.5)


def _restore_status(invocation: Invocation, original: Object) -> str:
    """
    Restores a Service's addresses and withdraws our assignment. Returns the outcome, or raises PluginError.

    One patch does both, because the controller would repair either half. The controller then finds the same
    foreign status as before, and releases the new addresses.
    """
    current = call_service(invocation, "get", original)
    if current["metadata"]["uid"] != original["metadata"]["uid"] or current["spec"]["type"] != "LoadBalancer":
        return "was replaced in the meantime"
    if current["status"] == original["status"]:
        return "is unchanged"
    annotations = original["metadata"].get("annotations", {})
    metadata: Object = {"annotations": {key: annotations.get(key) for key in _ASSIGNMENT_ANNOTATIONS}}
    finalizers = current["metadata"].get("finalizers", ())
    metadata["finalizers"] = [name for name in finalizers if not name.startswith(_OWN_PREFIX)]
    others = [it for it in current["status"].get("conditions", ()) if not it["type"].startswith(_OWN_PREFIX)]
    status = {**original["status"], "conditions": [*others, status_condition(original, ASSIGNED)]}
    _patch_status(invocation, current, metadata, status)
    return "was not taken over, so its old status is restored"


def _patch_status(invocation: Invocation, service: Object, metadata: Object, status: Object) -> None:
    """Merges changes into a Service's metadata and status. Raises PluginError if the Service has changed."""
    metadata = {**metadata, "resourceVersion": service["metadata"]["resourceVersion"]}
    patch = json.dumps({"metadata": metadata, "status": status})
    call_service(invocation, "patch", service, "--subresource=status", "--type=merge", f"--patch={patch}")


def call_service(invocation: Invocation, verb: str, service: Object, *flags: str) -> Object:
    """Runs a kubectl command on a Service, and returns the resulting object. Raises PluginError."""
    namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
    command = invocation.kubectl(verb, "service", name, f"--namespace={namespace}", "-ojson", *flags)
    return dict(read_json(command, f"{verb} Service {namespace}/{name}", REQUEST_TIMEOUT_S))
