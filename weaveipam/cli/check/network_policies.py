"""The problem that `weaveipam check` finds at the API server: policies that no program enforces."""

from __future__ import annotations

import asyncio
import sys

from weaveipam.cli.check.cluster_problems import Problem
from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access
from weaveipam.kube.client import ApiError, Client
from weaveipam.kube.policies import advice, count_ignored

TIMEOUT_S = 5.0


def policy_problems(access: Access) -> list[Problem]:
    """At most one problem. If the API server does not answer, there is none, and a note is printed."""

    async def count() -> int:
        async with Client(access, TIMEOUT_S) as client:
            return await count_ignored(client, access.namespace)

    try:
        found = asyncio.run(count())
    except (ApiError, ConfigError) as error:
        print(f"NetworkPolicy objects were not checked: {error}", file=sys.stderr)
        return []
    what = "1 NetworkPolicy has" if found == 1 else f"{found} NetworkPolicy objects have"
    detail = f"{what} no effect, because weaveipam does not enforce policies. {advice(access.namespace)}"
    return [{"kind": "policies-not-enforced", "detail": detail}] if found else []
