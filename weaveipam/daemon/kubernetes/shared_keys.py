"""
Keeps a daemon's encryption keys in sync with the Secret that `weaveipam.kube.keys` describes.

A copy of the keys is stored in the data directory, so that the daemon can start without the API server.

A daemon generates the key only if it may form a cluster, and no other cluster may exist: its `init` option
says so, or it has neither `init` nor `join`. Any other daemon waits for the Secret. If the Secret is empty
although the ConfigMap names a cluster, that cluster has no key, and the daemon joins it without one.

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
from collections.abc import Callable, Iterator, Sequence

from weaveipam.config.config import Config
from weaveipam.core.forming.other_daemons import JOIN_ONLY
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.findings import GOSSIP_UNENCRYPTED, Problem
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, KeyRing
from weaveipam.core.protocol.records import Record, has_had_cluster
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetKeyring, SetWaitReason
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.retry import Retry
from weaveipam.daemon.keyring import COPY_NAME, UNENCRYPTED, KeyringFile, new_key
from weaveipam.daemon.kubernetes.formation import PAUSE_S, POLLS_PER_S
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client, ConflictError, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import OBJECT, Discovery
from weaveipam.kube.keys import SECRET, KeySecret, Role, SecretContent, to_write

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
        has_init = config.options["init"].source != "default"
        self._needs_key = config.create_key
        self._may_create = config.create_key and (config.init != JOIN_ONLY if has_init else not config.join)
        self.needs_secret = config.create_key or not (has_init or config.join)
        """Whether a new daemon with this configuration waits for the Secret before it joins."""
        self._is_proposed = False
        self.ring: KeyRing | None = None
        """This daemon's keys. None while they are unknown, and `UNSEALED` if encryption is disabled."""
        self.known = asyncio.Event()
        """Set once the daemon has its keys, or knows that the cluster has none."""
        if self._copy.path.exists():
            with contextlib.suppress(ConfigError):  # the Secret replaces a damaged copy
                self.ring = self._copy.read()
        elif not self.needs_secret or has_had_cluster(records):
            self.ring = UNSEALED
        if self.ring is not None:
            self.known.set()

    def problems(self) -> Iterator[Problem]:
        """Yields a finding if gossip is open although the operator has not chosen that."""
        if self._needs_key and self.ring is not None and PLAIN in self.ring.keys:
            yield Problem(
                GOSSIP_UNENCRYPTED,
                UNENCRYPTED,
                steps=("Run `kubectl weaveipam keyring rotate`, which creates a key and restarts no pod.",),
            )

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
                if member is not None and not self._last_error:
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
        content = await self.fill_secret(secret, await secret.read(), role)
        if content.ring is None and self.ring is None and role is Role.OUTSIDER and self._needs_key:
            await ask(SetWaitReason(_describe_empty_secret(client.access.namespace)))
            return
        await self._apply_keys(content.ring or self.ring or UNSEALED, ask, is_proposed=content.is_proposed)

    async def fill_secret(self, secret: KeySecret, content: SecretContent, role: Role) -> SecretContent:
        """
        Writes keys into the Secret if it needs them, and returns its content afterwards.

        `content` is the content that the caller has just read.
        """
        if (changed := to_write(content, self.ring, role, new_key())) is None:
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
        if entry.cluster or "#" in entry.founder:
            return Role.JOINER
        return Role.BEGINNER if self._may_create else Role.OUTSIDER

    async def _apply_keys(self, ring: KeyRing, ask: Ask, *, is_proposed: bool) -> None:
        """Switches the node to these keys. It writes the copy first, so that a member always has one."""
        if (ring, is_proposed) == (self.ring, self._is_proposed):
            return
        await asyncio.to_thread(self._copy.write, ring)
        await ask(SetKeyring(ring, is_proposed))
        if ring == UNSEALED and self._needs_key:
            self._report(Report.warning("unsealed", detail="the cluster has no key"))
        if self.ring is None:
            await ask(SetWaitReason(""))
        self.ring, self._is_proposed = ring, is_proposed
        self.known.set()

    async def _report_error(self, ask: Ask, error: Exception) -> None:
        """Logs a failed read of the Secret, unless the previous read failed with the same kind of error."""
        if self._last_error == type(error).__name__:
            return
        self._last_error, detail = type(error).__name__, str(error)
        if isinstance(error, ForbiddenError | NotFoundError):
            detail += ". Apply the manifest of weaveipam again"
        self._report(Report.warning("keys-not-read", detail=detail))
        if self.ring is None:
            await ask(SetWaitReason(f"waiting for the key of the cluster from the API server: {detail}"))


def _describe_empty_secret(namespace: str) -> str:
    """Tells the operator how to provide the key of a cluster that was formed outside Kubernetes."""
    return (
        f"waiting for the cluster's encryption key in the Secret {SECRET}, because this daemon joins an "
        "existing cluster. Copy the file /var/lib/weaveipam/keys from a member, and run `kubectl -n "
        f"{namespace} create secret generic {SECRET} --from-file=keyring=keys --dry-run=client -o yaml | "
        "kubectl apply -f -`. If the cluster has no key, set create_key = false. To form a new cluster, "
        "remove join or set init"
    )
