"""Runs `weaveipam fill`: connects to the daemon, processes the resources, and writes the results back."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass

from weaveipam.client.internal_client import InternalClient
from weaveipam.integrations.nephio.errors import PlanError
from weaveipam.integrations.nephio.fill.claims import Filler
from weaveipam.integrations.nephio.fill.dry_run import DryRun
from weaveipam.integrations.nephio.fill.resources import Checkout
from weaveipam.integrations.nephio.fill.status import write
from weaveipam.integrations.nephio.fill.takeover import take_over
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.system.signals import on_stop


@dataclass(frozen=True, slots=True, kw_only=True)
class FillSettings:
    """The command-line options of `weaveipam fill`."""

    dry_run: bool
    adopt: bool
    release: bool
    release_all: bool
    from_k8s_ipam: bool


async def run(checkout: Checkout, socket: str, settings: FillSettings) -> None:
    """
    Processes the resources and updates their files. Outcomes and problems are recorded in `checkout`.

    If a signal or an unavailable daemon interrupts the run, the addresses allocated so far are still written.
    """
    task = asyncio.current_task()
    assert task is not None
    on_stop(task.cancel)
    saves = not (settings.dry_run or settings.from_k8s_ipam)
    retry_advice = "Repeat the command" + (", and add --adopt if it asks for that" if saves else "")
    try:
        await _process(checkout, socket, settings)
    except PlanError as error:
        checkout.problems.append(f"stopped: {str(error).removesuffix('.')}. {retry_advice}")
    except asyncio.CancelledError:
        checkout.problems.append(f"stopped by a signal. {retry_advice}")
    finally:
        if not settings.from_k8s_ipam:
            write(checkout, save=saves)


async def _process(checkout: Checkout, socket: str, settings: FillSettings) -> None:
    async with AsyncExitStack() as stack:
        planner = Planner(await stack.enter_async_context(aclosing(InternalClient(socket))))
        if settings.from_k8s_ipam:
            await take_over(checkout, planner)
            return
        backend = DryRun(planner, stack) if settings.dry_run else planner
        filler = Filler(checkout, backend, adopt=settings.adopt)
        if settings.release or settings.release_all:
            await filler.release(everything=settings.release_all)
        else:
            await filler.allocate()
