"""
Finds, generates or waits for the encryption keys of a daemon that keeps them in a file.

If the `keyring` option is not set and the default file does not exist, the first rule that applies decides:

1. The daemon runs without a key if `create_key` is false, or if it listens only on loopback.
2. A member of a cluster that never had a key continues without one, and reports that as a problem.
3. A daemon that forms a cluster alone generates the key, unless it receives a packet that it cannot decrypt
   while it listens for an existing cluster. Such a packet may come from the cluster that it once founded.
4. Any other daemon waits until the file appears.

A member that has lost its key file must not fall under the second rule. So every daemon that needs a key
leaves the file `key-required` in its data directory.
"""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Callable, Iterator, Sequence

from weaveipam.config.config import Config
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.findings import GOSSIP_UNENCRYPTED, KEY_MISSING, Problem
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, KeyRing
from weaveipam.core.protocol.records import Record, has_had_cluster
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.settings import SetWaitReason
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.daemon.keyring import UNENCRYPTED, KeyringEditor, KeyringFile, new_key
from weaveipam.system import files

KEYS_NAME = "keys"
"""The default key file in the data directory."""
REQUIRED_NAME = "key-required"
"""The empty file in the data directory that forbids the daemon to run without a key file."""
POLL_S = 0.1
"""Seconds between two checks while the daemon waits for its key."""

_ENCRYPTION_STEPS = (
    (
        "When all daemons run this release, create a key with `(umask 077; weaveipam keyring generate > "
        "new.key)`."
    ),
    "Run `weaveipam keyring add < new.key` on every host, which prints the key's ID.",
    "Then run `weaveipam keyring use ID` on every host, and finally `weaveipam keyring remove plain`.",
    "Nothing needs a restart.",
)


class FileKeys:
    """
    The encryption keys of a daemon that does not get them from Kubernetes.

    Args:
        config: The configuration with which the daemon started.
        records: All records in the daemon's store.
        ask: Sends requests to the node.
        report: Logs events for operators.

    Raises:
        ConfigError: the key file is invalid, or the `keyring` option names a file that cannot be read.
    """

    def __init__(
        self, config: Config, records: Sequence[Record], ask: Ask, report: Callable[[Report], None]
    ) -> None:
        self._ask = ask
        self._report = report
        self._file = KeyringFile(config.keyring or config.data_dir / KEYS_NAME)
        self._is_member = has_had_cluster(records)
        self._required = config.data_dir / REQUIRED_NAME
        self._predates_keys = False
        """Whether the daemon has no key only because its cluster was formed when none was required."""
        self.editor = KeyringEditor(self._file, ask, self._initial_ring(config))
        self.editor.on_change = self._require_key
        if config.create_key and not self._predates_keys:
            self._require_key()

    def _initial_ring(self, config: Config) -> KeyRing | None:
        if config.keyring is not None or self._file.path.exists():
            return self._file.read()
        if not config.create_key or config.is_loopback_only:
            return UNSEALED
        # COMPAT(0.12.0, stored): up to that release, a cluster could be formed without a key by default.
        self._predates_keys = self._is_member and not self._required.exists()
        return UNSEALED if self._predates_keys else None

    def _require_key(self) -> None:
        with contextlib.suppress(OSError):  # a full disk must not stop the daemon; the next start tries again
            files.put(self._required, b"", 0o600)

    @property
    def ring(self) -> KeyRing | None:
        """The keys in use, or None while the daemon waits for them."""
        return self.editor.ring

    async def obtain(self, running: Callable[[], Config]) -> None:
        """
        Returns once the daemon has its keys. Until then, the status says how to provide them.

        `running` returns the current configuration, in which a reload can change `init` and `join`.
        """
        if self.ring is not None:
            return
        shown = ""
        while self.ring is None:
            node = await self._ask(GetFormationStatus())
            reason = await self._try_to_obtain(running(), node if isinstance(node, FormationStatus) else None)
            if reason != shown:
                shown = reason
                await self._ask(SetWaitReason(reason))
            await asyncio.sleep(POLL_S)
        await self._ask(SetWaitReason(""))

    async def _try_to_obtain(self, config: Config, node: FormationStatus | None) -> str:
        """Reads or generates the key file if possible. Returns what the operator has to do, if anything."""
        if self._file.path.exists():
            response = await self.editor.reload()
        elif node is None:
            return ""
        elif node.undecrypted_from is not None:
            host = node.undecrypted_from.host
            return (
                f"waiting for the cluster's encryption key, because a daemon at {host} is contacting this "
                f"one. {' '.join(self._steps(host))}"
            )
        elif self._is_member or not config.forms_alone(node.endpoint):
            others = (endpoint.host for endpoint in config.join if endpoint != node.endpoint)
            steps = self._steps(next(others, "MEMBER"))
            return " ".join(("waiting for the cluster's encryption key.", *steps))
        elif node.is_listening:
            return ""
        else:
            response = await self.editor.add(new_key().text)
            if self.ring is not None:
                self._report(Report.info("key-created", file=str(self._file.path)))
        return f"waiting for a usable key: {response.detail}" if isinstance(response, Refusal) else ""

    def _steps(self, host: str) -> tuple[str, ...]:
        """Returns the commands that provide the key. `host` is a host that may have it."""
        path = shlex.quote(str(self._file.path.absolute()))
        source = shlex.quote(f"[{host}]" if ":" in host else host)
        return (
            f"Copy it from a member with `scp -p {source}:{path} {path}`.",
            (
                "For a new cluster, first create it on one host with `(umask 077; weaveipam keyring generate "
                f"> {path})`."
            ),
            f"If the cluster has no key, run `(umask 077; echo plain > {path})`.",
        )

    def problems(self) -> Iterator[Problem]:
        """Yields a finding if a member lacks its key, or if gossip is open without the operator's choice."""
        if self.ring is None:
            if self._is_member:
                summary = f"The key file {self._file.path} is missing, so this daemon cannot reach its peers"
                yield Problem(KEY_MISSING, summary, steps=self._steps("MEMBER"))
        elif self.ring == UNSEALED:
            if self._predates_keys and not self._file.path.exists():
                yield Problem(GOSSIP_UNENCRYPTED, UNENCRYPTED, steps=_ENCRYPTION_STEPS)
        elif PLAIN in self.ring.keys:
            key = next(key for key in self.ring.keys if key != PLAIN)
            yield Problem(
                GOSSIP_UNENCRYPTED,
                UNENCRYPTED,
                steps=(
                    (
                        f"When every host has key {key.id}, run `weaveipam keyring use {key.id}` on every "
                        "host, and then `weaveipam keyring remove plain`."
                    ),
                ),
            )
