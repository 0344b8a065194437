"""
Warns that NetworkPolicies have no effect, because weaveipam does not enforce them.

Each policy gets a warning event until the operator declares an enforcer in an annotation on the DaemonSet.
K3s has its own enforcer, which needs no annotation.
"""

from __future__ import annotations

from functools import partial

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.shared_kinds import ALL_NODES
from weaveipam.kube.events import REPEAT_S, Event
from weaveipam.kube.informer import Key, Source
from weaveipam.kube.objects import only_identity
from weaveipam.kube.policies import POLICIES, advice, enables_k3s_enforcer, read_enforcement
from weaveipam.kube.workqueue import DONE, Result


def register(manager: Manager) -> None:
    """Registers the NetworkPolicy controller, which runs while no enforcer is declared."""
    manager.add_while("policies", partial(_find_advice, manager), _setup)


async def _find_advice(manager: Manager) -> str | None:
    """Returns the advice to include in the warnings, or None if no warning is needed."""
    enforcement = await read_enforcement(manager.cached, manager.namespace)
    if not enforcement.is_missing:
        return None
    return advice(manager.namespace, migrating=enforcement.is_migrating)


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
