"""
Warns that NetworkPolicies have no effect.

Each policy gets a warning event until the operator enables our enforcer, or declares another one in an
annotation on the DaemonSet. K3s has its own enforcer, which needs no annotation.
"""

from __future__ import annotations

from functools import partial

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube.client import DAEMON_SETS, NotFoundError
from weaveipam.kube.events import REPEAT_S, Event
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.migration import is_migrating
from weaveipam.kube.objects import only_identity
from weaveipam.kube.policies import (
    DAEMON_SET,
    POLICIES,
    advice,
    declares_other_enforcer,
    enables_k3s_enforcer,
    is_enforcer_enabled,
)
from weaveipam.kube.workqueue import DONE, Result


def register(manager: Manager) -> None:
    """Registers the NetworkPolicy controller, which runs while no enforcer is enabled or declared."""
    manager.add_while("policies", partial(find_advice, manager), _setup)


async def find_advice(manager: Manager) -> str | None:
    """Returns the advice to include in the warnings, or None if no warning is needed."""
    try:
        daemons = await manager.cached.get(DAEMON_SETS, DAEMON_SET, manager.namespace)
    except NotFoundError:
        return None
    if declares_other_enforcer(daemons) or await is_enforcer_enabled(manager.cached):
        return None
    return " ".join(advice(manager.namespace, migrating=is_migrating(daemons["spec"]["template"]["spec"])))


async def _setup(controller: Controller, steps: str) -> None:
    manager, policies = controller.manager, controller.informer(Source(POLICIES, only_identity))
    nodes = controller.informer(ALL_NODES)
    message = f"this policy has no effect, because no enforcer is enabled. {steps}"

    async def reconcile(key: Key) -> Result:
        if key not in policies.objects:
            return DONE
        if not any(map(enables_k3s_enforcer, nodes.objects.values())):
            await manager.recorder.record(POLICIES, policies.objects[key], Event("NotEnforced", message))
        # Requeue the policy, so that the event is repeated before the API server expires it.
        return Result(REPEAT_S / 2)

    controller.watch(policies, controller.queue(reconcile).add)
