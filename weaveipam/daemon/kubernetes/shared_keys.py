"""
Keeps the keys of a daemon on Kubernetes equal to those in the Secret that `weaveipam.kube.keys` describes.

The data directory has a copy, so the daemon starts without the API server.

A member that has the keys of the Secret reads it rarely. But `weaveipam keyring rotate` checks the cluster
until all members have the next keys, and a member reads the Secret after each such check.
It also does so after a packet with another key. The Secret was then perhaps emptied, as by
`helm upgrade --force`, or restored from a backup.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence

from weaveipam.config.config import Config
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.records import Born, Left, Record
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetKeyring, SetWaitReason
from weaveipam.core.protocol.requests.status import Forming, GetForming
from weaveipam.core.retry import Retry
from weaveipam.daemon.keyring import COPY_NAME, KeyringFile, new_key
from weaveipam.daemon.kubernetes.formation import LOOKS_PER_S, PAUSE_S
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ConflictError, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import OBJECT, Discovery
from weaveipam.kube.keys import KeySecret, Role, SecretContent, to_write

READ_S = 8.0
"""Seconds between two reads of the Secret in a small cluster. The first reads of a daemon follow faster."""
IDLE_S = 600.0
"""The same for a member that has its keys, while no check asks for them."""


class SharedKeys:
    """
    The keys of one daemon that runs with `--kubernetes` and without `--keyring`.

    Args:
        config: The configuration at the daemon's start.
        records: All records of its store.
        report: Gets warnings for operators.
    """

    def __init__(self, config: Config, records: Sequence[Record], report: Callable[[Report], None]) -> None:
        self._copy = KeyringFile(config.data_dir / COPY_NAME)
        self._report = report
        self._trouble = ""
        self._met_other_key = False
        self._read_s = PAUSE_S if config.preset == "test" else READ_S
        # With these options, the cluster may have begun on hosts outside Kubernetes.
        is_directed = bool(config.join) or config.options["init"].source != "default"
        self._may_create = config.create_key and not is_directed
        self._is_directed = is_directed
        self._own: KeyRing | None = None
        self.known = asyncio.Event()
        """Set once the daemon has its keys, or knows that the cluster has none."""
        if self._copy.path.exists():
            with contextlib.suppress(ConfigError):  # the Secret replaces a damaged copy
                self._own = self._copy.read()
        elif is_directed or any(isinstance(record, Born | Left) for record in records):
            self._own = UNSEALED
        if self._own is not None:
            self.known.set()

    def first_ring(self) -> KeyRing:
        """The keys to start with. While they are unknown, a random key keeps all packets out."""
        return self._own or KeyRing((new_key(),))

    @property
    def needs_secret(self) -> bool:
        """Whether a new daemon like this one waits for the Secret. An empty one says that there is no key."""
        return not (self._is_directed and self._own == UNSEALED)

    def read_soon(self) -> None:
        """Reads the Secret again. Any number of calls cause at most one read in `READ_S`."""
        self._met_other_key = True

    async def follow(self, client: Client, ask: Ask) -> None:
        """Gives the node the keys of the Secret, until it is cancelled."""
        retry, idle_since = Retry(PAUSE_S, self._read_s), -math.inf
        while True:
            response = await ask(GetForming())
            node = response if isinstance(response, Forming) else None
            member = node if node is not None and node.cluster_id else None
            if self._met_other_key:
                self._met_other_key, idle_since = False, -math.inf
            if member is None or member.checked_at >= idle_since or member.now >= idle_since + IDLE_S:
                idle_since = -math.inf
                try:
                    await self.look(client, ask, is_member=member is not None)
                    self._trouble = ""
                except ConflictError:
                    continue  # another daemon was faster
                except (ApiError, ConfigError) as error:
                    await self._complain(ask, error)
                # COMPAT(0.1.0, stored): its role, which an operator may have kept, never allows this.
                is_lasting = self._trouble == ForbiddenError.__name__ and retry.pause_s >= self._read_s
                if member is not None and (is_lasting or not self._trouble):
                    idle_since = member.now
            await asyncio.sleep(max(retry.pause_s, node.others_alive / LOOKS_PER_S if node else 0))
            retry.slow_down()

    async def look(self, client: Client, ask: Ask, *, is_member: bool) -> None:
        """
        Reads the Secret once, writes it if necessary, and uses its keys.

        Raises:
            ApiError: as the client.
            ConfigError: the Secret has no key ring, or the copy cannot be written.
        """
        # The role is read first: a founder writes the ConfigMap after the key is in the Secret.
        role = Role.MEMBER if is_member else await self._role_of_newcomer(client)
        secret = KeySecret(client)
        try:
            shared = await secret.read()
        except ForbiddenError:
            # One Role has the rights for both objects. So it is that of a release without the Secret.
            if self._own is None and not is_member:
                await self._use(UNSEALED, ask)
            raise
        shared = await self.complete(secret, shared, role)
        await self._use(shared.ring or self._own or UNSEALED, ask)

    async def complete(self, secret: KeySecret, shared: SecretContent, role: Role) -> SecretContent:
        """Writes keys into the Secret if it needs them, and returns its content. `shared` was just read."""
        if (changed := to_write(shared, self._own, role, new_key())) is None:
            return shared
        await secret.write(changed)
        if role is Role.MEMBER and shared.ring is None:
            detail = f"Secret {secret.name} was empty, so this daemon has written the cluster's key into it"
            self._report(Report.warning("key-restored", detail=detail))
        return changed

    async def _role_of_newcomer(self, client: Client) -> Role:
        entry = await Discovery(client).read_entry()
        if entry is None:
            raise NotFoundError(f"there is no ConfigMap {client.access.namespace}/{OBJECT}")
        # A founder without an incarnation was named by an operator, and has not begun yet.
        has_begun = bool(entry.cluster) or "#" in entry.founder
        return Role.BEGINNER if self._may_create and not has_begun else Role.JOINER

    async def _use(self, ring: KeyRing, ask: Ask) -> None:
        """Writes the copy first, so that a member always has one."""
        if ring == self._own:
            return
        await asyncio.to_thread(self._copy.write, ring)
        await ask(SetKeyring(ring))
        if ring == UNSEALED:
            self._report(Report.warning("unsealed", detail="the cluster has no key"))
        if self._own is None:
            await ask(SetWaitReason(""))
        self._own = ring
        self.known.set()

    async def _complain(self, ask: Ask, error: Exception) -> None:
        """Reports each kind of error once, until it is over."""
        if self._trouble == type(error).__name__:
            return
        self._trouble, detail = type(error).__name__, str(error)
        if isinstance(error, ForbiddenError | NotFoundError):
            detail += ". Apply the manifest of weaveipam again"
        self._report(Report.warning("keys-not-read", detail=detail))
        if self._own is None:
            await ask(SetWaitReason(f"waiting for the key of the cluster from the API server: {detail}"))
