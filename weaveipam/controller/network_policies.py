"""Gives each NetworkPolicy a warning event, until the operator says that another program enforces it."""

from __future__ import annotations

from weaveipam.controller.events import EventRecorder
from weaveipam.controller.installed import LOOK_S, run_while
from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.kube.client import Client
from weaveipam.kube.events import REPEAT_S, Event
from weaveipam.kube.policies import POLICIES, advice, are_ignored, named


async def warn_of_policies(client: Client, namespace: str, recorder: EventRecorder, log: Log) -> None:
    """Works until cancelled. `namespace` is that of the DaemonSet."""
    message = f"this policy has no effect, because weaveipam does not enforce policies. {advice(namespace)}"

    async def warn_of_all(_ignored: bool) -> None:
        async def warn(key: Key) -> float | None:
            if (policy := policies.objects.get(key)) is None:
                return None
            await recorder.record(POLICIES, policy, Event("NotEnforced", message))
            return REPEAT_S / 2  # the recorder repeats it before the API server deletes the event

        policies = Reconciler(client, POLICIES, warn, log, keep=named)
        await policies.run()

    await run_while(lambda: are_ignored(client, namespace), warn_of_all, log, LOOK_S)
