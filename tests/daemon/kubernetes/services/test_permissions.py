"""A daemon detects its permission to read Services, on a real API server."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.installation import apply, install
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.controller.manager import in_background
from weaveipam.daemon.kubernetes.services.permissions import BINDING, BINDINGS, ServicePermissions
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind

pytestmark = pytest.mark.slow

RIGHTS = Path(__file__).parents[4] / "deploy" / "services" / "node-rights.yaml"


@pytest.mark.parametrize("may_watch", [True, False], ids=["present roles", "earlier roles"])
async def test_the_right_comes_and_goes(any_kubeconfig: Path, *, may_watch: bool) -> None:
    """
    The daemon notices when the permission is granted or revoked, without any failed request.

    Only the role binding can confirm a result, which lengthens the next pause.
    """
    answers: asyncio.Queue[tuple[bool, bool]] = asyncio.Queue()
    failures: list[Exception] = []

    async def answered(is_allowed: bool, is_confirmed: bool) -> None:
        answers.put_nowait((is_allowed, is_confirmed))

    async def expect(*, is_allowed: bool) -> None:
        while await answers.get() != (is_allowed, may_watch):
            pass

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin, asyncio.timeout(PATIENCE_S):
        token = await install(admin, {"a": "192.0.2.1"})
        if not may_watch:
            await admin.patch(Kind("clusterroles", BINDINGS.group), "weaveipam", {"rules": []})
        async with Client(replace(access, certificate=None, key=None, token=token)) as client:
            ask = partial(client.may, "watch", BINDINGS, BINDING)  # the server caches roles
            await async_wait_until(ask, accept=lambda is_allowed: is_allowed == may_watch)
            async with in_background(ServicePermissions(client, answered, failures.append).run()):
                await expect(is_allowed=False)
                await apply(admin, RIGHTS)
                await expect(is_allowed=True)
                await admin.delete(BINDINGS, BINDING)
                await expect(is_allowed=False)

    assert not failures
