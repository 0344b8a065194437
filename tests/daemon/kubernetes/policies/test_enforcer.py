"""What a daemon sends to `weaveipam routes` after a restart without the API server."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.policies import disk, feed
from weaveipam.daemon.kubernetes.policies.enforcer import Enforcer
from weaveipam.daemon.kubernetes.policies.local_pods import Sandbox
from weaveipam.daemon.kubernetes.policies.store import PolicyStore
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client

ADDRESS = "10.32.0.1"


@pytest.mark.parametrize(
    ("sandboxes", "recorded", "mode"),
    [
        ([Sandbox("imported", (ADDRESS,))], ADDRESS, "changes"),
        ([Sandbox("unknown", (ADDRESS,), "shop", "db")], ADDRESS, "changes"),
        ([], ADDRESS, "changes"),
        ([Sandbox("before-the-boot", (ADDRESS,), "shop", "db")], "", "partial"),
    ],
    ids=["imported", "without-labels", "lost-store", "reboot"],
)
async def test_the_rules_of_an_unidentified_pod_stay(
    sandboxes: list[Sandbox], recorded: str, mode: str, tmp_path: Path
) -> None:
    """The daemon replaces the kernel's rules only if it knows every pod that they apply to."""
    policies = PolicyStore()
    policies.put(("shop", "deny"), {"podSelector": {}, "policyTypes": ["Ingress"]})
    (tmp_path / disk.FILE_NAME).write_bytes(disk.Stored(True, {}, policies).encode())
    (tmp_path / feed.FILE_NAME).write_text(recorded)
    client = Client(Access("https://127.0.0.1:1"))  # never used, because the enforcer does not run
    enforcer = Enforcer(PodCache(client, "node", lambda _: None), tmp_path, tmp_path)

    enforcer.restore(sandboxes)

    waiting = enforcer.feed.wait_until_installed(0.05)  # as a pod does, so that the update is not held back
    _, update = await asyncio.gather(waiting, enforcer.feed.poll("earlier", 0.05))
    assert mode == update["mode"]
