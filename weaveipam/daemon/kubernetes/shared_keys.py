"""
Keeps a daemon's encryption keys in sync with the Secret that `weaveipam.kube.keys` describes.

A copy of the keys is stored in the data directory, so that the daemon can start without the API server.

A member that already has the Secret's keys rarely rereads it, except in two cases:

- After each cluster check, because `weaveipam keyring rotate` checks the cluster repeatedly until all members
  have the next keys.
- After a packet that was encrypted with an unknown key. The Secret may then have been emptied, for example by
  `helm upgrade --force`, or restored from a backup.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections.abc import Callable, Sequence

from weaveipam.config.config import Config
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.records import Born, Left, Record
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetKeyring, SetWaitReason
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.retry import Retry
from weaveipam.daemon.keyring import COPY_NAME, KeyringFile, new_key
from weaveipam.daemon.kubernetes.formation import PAUSE_S, POLLS_PER_S
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ConflictError, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import OBJECT, Discovery
from weaveipam.kube.keys import KeySecret, Role, SecretContent, to_write

READ_S = 8.0
"""
Seconds between two reads of the Secret in a small cluster. A daemon's first few reads are more frequent.
"""
MEMBER_READ_S = 600.0
"""Seconds between two reads of the Secret by a member that has its keys, unless something triggers a read."""


class SharedKeys:
    """
    The encryption keys of a daemon that runs with `--kubernetes` and without `--keyring`.

    Args:
        config: The configuration with which the daemon started.
        records: All records in the daemon's store.
        report: Logs warnings for operators.
    """

    def __init__(self, config: Config, records: Sequence[Record], report: Callable[[Report], None]) -> None:
        self._copy = KeyringFile(config.data_dir / COPY_NAME)
        self._report = report
        self._last_error = ""
        """The class name of the error from the last read of the Secret, or "" if the read succeeded."""
        self._is_read_due = False
        self.listed_count = 0
        """The number of daemons that the API server lists. The more there are, the less often each polls."""
        self._read_s = PAUSE_S if config.preset == "test" else READ_S
        # With these options, the cluster may have been formed on hosts outside Kubernetes.
        has_cluster_options = bool(config.join) or config.options["init"].source != "default"
        self._may_create = config.create_key and not has_cluster_options
        self._has_cluster_options = has_cluster_options
        self._own: KeyRing | None = None
        """This daemon's keys. None while they are unknown, and `UNSEALED` if encryption is disabled."""
        self.known = asyncio.Event()
        """Set once the daemon has its keys, or knows that the cluster has none."""
        if self._copy.path.exists():
            with contextlib.suppress(ConfigError):  # the Secret replaces a damaged copy
                self._own = self._copy.read()
        elif has_cluster_options or any(isinstance(record, Born | Left) for record in records):
            self._own = UNSEALED
        if self._own is not None:
            self.known.set()

    def initial_keyring(self) -> KeyRing:
        """Returns the keys to start with. If they are still unknown, a random key rejects all packets."""
        return self._own or KeyRing((new_key(),))

    @property
    def needs_secret(self) -> bool:
        """
        Whether a new daemon with this configuration would wait for the Secret before it joins.

        The only exception is a daemon that is configured to join an existing cluster, and runs without
        encryption.
        """
        return not (self._has_cluster_options and self._own == UNSEALED)

    def read_soon(self) -> None:
        """Schedules a read of the Secret. Any number of calls cause at most one read per `READ_S`."""
        self._is_read_due = True

    async def follow(self, client: Client, ask: Ask) -> None:
        """Polls the Secret and passes its keys to the node, until cancelled."""
        # `last_read_at` is when a member last read the Secret. Minus infinity means that a read is due.
        retry, last_read_at = Retry(PAUSE_S, self._read_s), -math.inf
        while True:
            response = await ask(GetFormationStatus())
            node = response if isinstance(response, FormationStatus) else None
            member = node if node is not None and node.cluster_id else None
            if self._is_read_due:
                self._is_read_due, last_read_at = False, -math.inf
            if (
                member is None
                or member.checked_at >= last_read_at
                or member.now >= last_read_at + MEMBER_READ_S
            ):
                last_read_at = -math.inf
                try:
                    await self.sync_once(client, ask, is_member=member is not None)
                    self._last_error = ""
                except ConflictError:
                    continue  # another daemon was faster
                except (ApiError, ConfigError) as error:
                    await self._report_error(ask, error)
                # COMPAT(0.1.0, stored): an operator may have kept that release's Role, which never allows
                # reading the Secret.
                is_permanently_denied = (
                    self._last_error == ForbiddenError.__name__ and retry.pause_s >= self._read_s
                )
                if member is not None and (is_permanently_denied or not self._last_error):
                    last_read_at = member.now
            daemons = max(self.listed_count, node.others_alive if node else 0)
            await asyncio.sleep(max(retry.pause_s, daemons / POLLS_PER_S) * random.uniform(0.5, 1))
            retry.slow_down()

    async def sync_once(self, client: Client, ask: Ask, *, is_member: bool) -> None:
        """
        Reads the Secret once, updates it if necessary, and switches to its keys.

        Raises:
            ApiError: a request to the API server failed.
            ConfigError: the Secret contains no valid key ring, or the local copy cannot be written.
        """
        # The role must be determined first, because a founder writes the ConfigMap only after the key is in
        # the Secret.
        role = Role.MEMBER if is_member else await self._role_of_newcomer(client)
        secret = KeySecret(client)
        try:
            content = await secret.read()
        except ForbiddenError:
            # A single RBAC Role covers both the ConfigMap and the Secret. The ConfigMap was readable, so the
            # Role is from a release that had no Secret.
            if self._own is None and not is_member:
                await self._apply_keys(UNSEALED, ask)
            raise
        content = await self.fill_secret(secret, content, role)
        await self._apply_keys(content.ring or self._own or UNSEALED, ask)

    async def fill_secret(self, secret: KeySecret, content: SecretContent, role: Role) -> SecretContent:
        """
        Writes keys into the Secret if it needs them, and returns its content afterwards.

        `content` is the content that the caller has just read.
        """
        if (changed := to_write(content, self._own, role, new_key())) is None:
            return content
        await secret.write(changed)
        if role is Role.MEMBER and content.ring is None:
            detail = f"Secret {secret.name} was empty, so this daemon has written the cluster's key into it"
            self._report(Report.warning("key-restored", detail=detail))
        return changed

    async def _role_of_newcomer(self, client: Client) -> Role:
        """Returns whether a daemon without a cluster may create the key, or has to wait for one."""
        entry = await Discovery(client).read_entry()
        if entry is None:
            raise NotFoundError(f"there is no ConfigMap {client.access.namespace}/{OBJECT}")
        # A founder without an incarnation was chosen by an operator, and has not started to form a cluster.
        has_begun = bool(entry.cluster) or "#" in entry.founder
        return Role.BEGINNER if self._may_create and not has_begun else Role.JOINER

    async def _apply_keys(self, ring: KeyRing, ask: Ask) -> None:
        """Switches the node to these keys. It writes the copy first, so that a member always has one."""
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

    async def _report_error(self, ask: Ask, error: Exception) -> None:
        """Logs a failed read of the Secret, unless the previous read failed with the same kind of error."""
        if self._last_error == type(error).__name__:
            return
        self._last_error, detail = type(error).__name__, str(error)
        if isinstance(error, ForbiddenError | NotFoundError):
            detail += ". Apply the manifest of weaveipam again"
        self._report(Report.warning("keys-not-read", detail=detail))
        if self._own is None:
            await ask(SetWaitReason(f"waiting for the key of the cluster from the API server: {detail}"))
