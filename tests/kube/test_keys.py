"""Daemons agree on their keys through the Secret, with a real API server and the roles of the manifest."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from ring.ring import Peer
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, apply, install
from simulations.testbeds.waiting import async_wait_until
from weaveipam.config.config import load
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, KeyRing
from weaveipam.core.protocol.records import Born, Record
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint
from weaveipam.daemon.keyring import COPY_NAME, KeyringFile, new_key
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.errors import ConfigError
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client, ConflictError, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import OBJECT
from weaveipam.kube.keys import SECRET, SECRETS, KeySecret, SecretContent
from weaveipam.system.tasks import in_background

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]

Clients = tuple[Client, Client]
JOIN = {"join": ["192.0.2.9:6783"]}
BORN = [Born(ClusterGenesis(bytes(16), (Peer("node", 1),), ()))]


@pytest_asyncio.fixture(loop_scope="module")
async def clients(api_server: ApiServer) -> AsyncIterator[Clients]:
    """The clients of an administrator and of a daemon, after a new installation."""
    access = from_kubeconfig([api_server.kubeconfig])
    async with Client(access) as admin:
        token = await install(admin, {"node-1": "192.0.2.1"})
        daemons = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
        async with Client(daemons) as daemon:
            yield admin, daemon


def start(folder: Path, records: Sequence[Record] = (), **flags: object) -> SharedKeys:
    """The keys of a daemon that starts with this data directory."""
    folder.mkdir(exist_ok=True)
    config = load({"kubernetes": True, "data_dir": str(folder), **flags}, {}, None, host_name="node")
    return SharedKeys(config, records, lambda _: None)


async def sync_once(keys: SharedKeys, client: Client, *, is_member: bool = False) -> KeyRing:
    """Returns the keys after reading the Secret once."""

    async def ask(_: object) -> Any:
        return None

    try:
        await keys.sync_once(client, ask, is_member=is_member)
    except ConflictError:
        await keys.sync_once(client, ask, is_member=is_member)
    assert keys.known.is_set()
    assert keys.ring is not None
    return keys.ring


async def test_daemons_that_race_agree_on_one_key(clients: Clients, tmp_path: Path) -> None:
    """
    Daemons that start concurrently agree on one key, and accept no unencrypted packets before that.

    Each restarts with the key, and a member confirms it.
    """
    _, client = clients
    daemons = [start(tmp_path / name) for name in "abcde"]
    assert not any(keys.ring or keys.known.is_set() for keys in daemons)

    (ring,) = set(await asyncio.gather(*(sync_once(keys, client) for keys in daemons)))

    assert PLAIN not in ring.keys
    assert ring == start(tmp_path / "c", BORN).ring
    await sync_once(daemons[0], client, is_member=True)
    assert SecretContent(ring) == await KeySecret(client).read()


async def test_a_cluster_without_a_key_stays_so(clients: Clients, tmp_path: Path) -> None:
    """After an upgrade, members and new nodes send plain packets, until the Secret gets a key."""
    admin, client = clients
    await admin.patch(CONFIG_MAPS, OBJECT, {"data": {"cluster": "c1"}}, NAMESPACE)
    member, secret = start(tmp_path / "old", BORN), KeySecret(client)

    assert UNSEALED == member.ring == await sync_once(member, client, is_member=True)
    assert UNSEALED == await sync_once(start(tmp_path / "new"), client)
    assert UNSEALED == await sync_once(start(tmp_path / "joining", (), **JOIN), client)
    assert SecretContent() == await secret.read()
    assert ["gossip-unencrypted"] == [problem.kind for problem in member.problems()]

    ring = KeyRing((PLAIN, new_key()))
    await secret.write(SecretContent(ring))
    assert ring == await sync_once(member, client, is_member=True)


@pytest.mark.parametrize("flags", [{}, JOIN, {"init": "seeds=node"}])
async def test_the_operator_can_decline_a_key(
    clients: Clients, tmp_path: Path, flags: dict[str, object]
) -> None:
    """`create_key = false` creates no key, and that is no problem."""
    keys = start(tmp_path, (), create_key=False, **flags)

    assert UNSEALED == await sync_once(keys, clients[1])
    assert SecretContent() == await KeySecret(clients[1]).read()
    assert [] == [*keys.problems()]


@pytest.mark.parametrize("flags", [{"init": "seeds=node"}, {"init": "consensus=3", **JOIN}])
async def test_init_creates_a_key(clients: Clients, tmp_path: Path, flags: dict[str, object]) -> None:
    """A daemon that may form a cluster creates the key, also if it has peers to join."""
    ring = await sync_once(start(tmp_path, (), **flags), clients[1])

    assert PLAIN not in ring.keys
    assert SecretContent(ring, is_proposed=True) == await KeySecret(clients[1]).read()


@pytest.mark.parametrize("flags", [JOIN, {"init": "observe"}])
async def test_a_daemon_that_only_joins_waits_for_the_key(
    clients: Clients, tmp_path: Path, flags: dict[str, object]
) -> None:
    """The cluster exists outside Kubernetes, so the status says how to bring its key."""
    _, client = clients
    keys, secret, requests = start(tmp_path, (), **flags), KeySecret(client), list[Any]()

    async def ask(request: object) -> Any:
        requests.append(request)

    await keys.sync_once(client, ask, is_member=False)

    assert (None, SecretContent()) == (keys.ring, await secret.read())
    assert "create secret generic weaveipam-gossip --from-file=keyring=keys" in requests[0].reason
    ring = KeyRing((new_key(),))
    await secret.write(SecretContent(ring))
    assert ring == await sync_once(keys, client)


@pytest.mark.parametrize("ring", [UNSEALED, KeyRing((new_key(),))], ids=["plain", "sealed"])
async def test_members_keep_their_keys_after_a_reinstallation(
    clients: Clients, tmp_path: Path, ring: KeyRing
) -> None:
    """
    Members keep their keys after a reinstallation.

    A new node adopts them even if it created a key first.
    """
    _, client = clients
    KeyringFile(tmp_path / COPY_NAME).write(ring)
    member, newcomer = start(tmp_path, BORN), start(tmp_path / "new")

    assert ring != await sync_once(newcomer, client)
    assert ring == await sync_once(member, client, is_member=True)
    assert ring == await sync_once(newcomer, client)


async def test_a_lost_or_damaged_secret_changes_no_key(clients: Clients, tmp_path: Path) -> None:
    """A member keeps its key, and writes it into the next Secret."""
    admin, client = clients
    member = start(tmp_path)
    ring = await sync_once(member, client)

    damage = {"data": {"keyring": base64.b64encode(b"what?").decode()}}
    await admin.patch(SECRETS, SECRET, damage, NAMESPACE)
    with pytest.raises(ConfigError, match="Secret kube-system/weaveipam-gossip: line 1"):
        await sync_once(member, client, is_member=True)
    await admin.delete(SECRETS, SECRET, NAMESPACE)
    with pytest.raises(NotFoundError):
        await sync_once(member, client, is_member=True)
    await apply(admin, MANIFESTS / "cluster.yaml")

    assert ring == await sync_once(member, client, is_member=True)
    assert SecretContent(ring) == await KeySecret(client).read()


async def test_a_member_reads_the_secret_again_after_a_check(clients: Clients, tmp_path: Path) -> None:
    """A member reads the Secret again after a check, and sends no request until then."""
    _, client = clients
    member, ring = start(tmp_path, BORN, preset="test"), KeyRing((new_key(),))
    seen: asyncio.Queue[KeyRing | None] = asyncio.Queue()
    checks = iter((0.0, 0.0, 20.0))

    async def ask(request: object) -> Any:
        if not isinstance(request, GetFormationStatus):
            return None
        seen.put_nowait(member.ring)
        if seen.qsize() == 2:
            await secret.write(SecretContent(ring))
        return FormationStatus(
            10.0, Peer("node", 1), Endpoint("192.0.2.1", 6783), "c1", 0, (), next(checks, 20.0)
        )

    secret = KeySecret(client)
    await secret.read()
    async with in_background(member.follow(client, ask)):
        await async_wait_until(lambda: seen.qsize() >= 4)

    assert [UNSEALED, UNSEALED, UNSEALED, ring] == [seen.get_nowait() for _ in range(4)]


async def test_daemons_have_no_other_secret(clients: Clients) -> None:
    """Daemons can neither read nor create any other Secret."""
    _, client = clients
    with pytest.raises(ForbiddenError):
        await client.get(SECRETS, "other", NAMESPACE)
    with pytest.raises(ForbiddenError):
        await client.create(SECRETS, {"metadata": {"name": "other"}}, NAMESPACE)
