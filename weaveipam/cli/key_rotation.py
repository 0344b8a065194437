"""
Rotates the gossip encryption key of a cluster on Kubernetes, for `weaveipam keyring rotate`.

The daemons read their keys from a Secret, which is updated in three steps: accept the new key, send with the
new key, and drop the old key. Each step waits for all members, so that they can always communicate.
"""

from __future__ import annotations

import asyncio
import os
import sys
from typing import TYPE_CHECKING

from weaveipam.cli.common import Failure, ask
from weaveipam.cli.output import print_progress
from weaveipam.client import api
from weaveipam.client.silent_members import advice_for, short_names
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.daemon.keyring import new_key
from weaveipam.errors import ConfigError
from weaveipam.kube.access import from_pod
from weaveipam.kube.client import ApiError, Client, ConflictError
from weaveipam.kube.keys import KeySecret, SecretContent

if TYPE_CHECKING:
    from weaveipam.client import responses

PAUSE_S = 2.0
"""Seconds between polls of all members."""


def rotate(timeout_s: float) -> None:
    """Replaces all keys with a new one. Each step waits up to `timeout_s` for the members."""
    options = ask(api.CONFIG)["options"]
    if not options["kubernetes"]["value"] or options["keyring"]["value"]:
        raise Failure(
            "this daemon does not get its keys from the API server. Change the key file of each daemon: "
            "weaveipam keyring --help"
        )
    try:
        asyncio.run(_rotate(timeout_s))
    except ConflictError:
        raise Failure(
            "another program changed the keys during the rotation. Run this command again"
        ) from None
    except (ApiError, ConfigError) as error:
        raise Failure(str(error)) from None


async def _rotate(timeout_s: float) -> None:
    async with Client(from_pod(os.environ)) as client:
        secret = KeySecret(client)
        # Without keys in the Secret, gossip is not encrypted yet.
        before = (await secret.read()).ring or UNSEALED
        # An earlier rotation may have been interrupted, so first wait until all members have the keys in the
        # Secret. Otherwise a member could still be sending with a key that the first step drops.
        await wait_for_members(before, timeout_s)
        old, new = before.used, new_key()
        steps = {
            f"accepting key {new.id}": KeyRing((old, new)),
            f"sending with key {new.id}": KeyRing((new, old)),
            f"no longer accepting {old.id}": KeyRing((new,)),
        }
        for number, (description, ring) in enumerate(steps.items(), 1):
            # Compare the keys instead of the Secret's version, because the version also changes when a member
            # confirms a proposed key.
            if ((await secret.read()).ring or UNSEALED) != before:
                raise ConflictError(secret.name)
            await secret.write(SecretContent(ring))
            before = ring
            print(f"step {number} of {len(steps)}: {description}", file=sys.stderr)
            await wait_for_members(ring, timeout_s)


async def wait_for_members(ring: KeyRing, timeout_s: float) -> None:
    """
    Waits until all members have the keys in `ring`. Reports dead members immediately on standard error.

    Raises:
        Failure: some members still lack the keys after `timeout_s`.
    """
    clock = asyncio.get_running_loop().time
    deadline, last_message = clock() + timeout_s, ""
    while True:
        cluster_check = ask(api.cluster_check(cached=True))
        lagging = _lagging_members(cluster_check, ring)
        if not lagging:
            return
        dead = [
            member
            for member in cluster_check["unanswered"]
            if member["name"] in lagging and member.get("advice")
        ]
        if dead:
            explanation = (
                f"no response from {short_names(sorted({member['name'] for member in dead}))}. A daemon that "
                f"misses a step could be locked out, so this command waits up to {timeout_s:g} s before the "
                "next one. The cluster keeps working"
            )
            last_message = print_progress(
                f"weaveipam: {explanation}\nweaveipam: {advice_for(dead)}", last_message
            )
        if clock() >= deadline:
            raise Failure(
                f"these members are not responding, or lack the keys in the Secret: {short_names(lagging)}. "
                "Run weaveipam check --all to see why. Copy the keys to hosts outside Kubernetes. "
                "Then run this command again"
            )
        await asyncio.sleep(PAUSE_S)


def _lagging_members(cluster_check: responses.ClusterCheck, ring: KeyRing) -> list[str]:
    """Returns the names of the members that are not known to have `ring`, given a cluster check."""
    ids = [key.id for key in ring.keys]
    has_ring = {member["name"]: member["keys"] == ids for member in cluster_check["members"]}
    # Compare by name, because the earlier identity of a daemon that has lost its disk never responds.
    names = {
        *has_ring,
        *(member["name"] for member in cluster_check["unanswered"] if not member.get("closed")),
    }
    return sorted(name for name in names if not has_ring.get(name))
