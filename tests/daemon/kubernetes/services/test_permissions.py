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
from weaveipam.daemon.kubernetes.services.permissions import BINDING, Permission, ServicePermissions
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import BINDINGS, Client, Kind
from weaveipam.system.tasks import in_background

pytestmark = pytest.mark.slow

RIGHTS = Path(__file__).parents[4] / "deploy" / "services" / "node-rights.yaml"


@pytest.mark.parametrize("may_watch", [True, False], ids=["present roles", "earlier roles"])
async def test_the_right_comes_and_goes(any_kubeconfig: Path, *, may_watch: bool) -> None:
    """The daemon notices when the permission is granted or revoked, without any failed request."""
    answers: asyncio.Queue[Permission] = asyncio.Queue()
    failures: list[Exception] = []

    async def expect(permission: Permission) -> None:
        while await answers.get() is not permission:
            pass

    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin, asyncio.timeout(PATIENCE_S):
        token = await install(admin, {"a": "192.0.2.1"})
        if not may_watch:
            await admin.patch(Kind("clusterroles", BINDINGS.group), "weaveipam", {"rules": []})
        own = replace(access, certificate=None, key=None, token=token, namespace="kube-system")
        async with Client(own) as client:
            ask = partial(client.may, "watch", BINDINGS, BINDING)  # the server caches roles
            await async_wait_until(ask, accept=lambda is_allowed: is_allowed == may_watch)
            async with in_background(ServicePermissions(client, answers.put, failures.append).run()):
                await expect(Permission.DISABLED)
                await apply(admin, RIGHTS)
                await expect(Permission.GRANTED)
                await admin.delete(BINDINGS, BINDING)
                await expect(Permission.DISABLED)

    assert not failures
