"""A host with the files that containers leave there, for tests of pods that disappear."""

from __future__ import annotations

import json
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cni.framing import Call
from cni.plugin import Plugin
from cni.podobjects import PodObjects
from cni.sandboxes import NAME, Sandboxes
from cni.vanished_pods import VanishedPodDetector
from weaveipam.core.protocol.effects import Report
from weaveipam.daemon.kubernetes.pod_cache import PodCache


class Host:
    """The files of one host: a directory of network namespaces, and libcni's cached results."""

    def __init__(
        self,
        root: Path,
        allocator: Any,
        make_call: Callable[..., Call],
        directory: PodCache | None = None,
    ) -> None:
        self.root = root
        self.netns = root / "netns"
        self.results = root / "results"
        self.netns.mkdir()
        self.results.mkdir()
        self.reports: list[Report] = []
        self.allocator = allocator
        self.directory = directory
        self.make_call = make_call
        self.restart()
        self.cache("other", "another-network")

    def restart(self, *, without_records: bool = False) -> None:
        """Starts a new daemon. Without records, it is as if an earlier release had run before."""
        if without_records:
            (self.root / NAME).unlink()
        ask, report = self.allocator.ask, self.reports.append
        pods = None if self.directory is None else PodObjects(self.directory, ask, report)
        self.sandboxes = Sandboxes(self.root, self.root / "cni.sock", self.results, self.root / "boot_id")
        self.vanished = VanishedPodDetector(ask, report, self.sandboxes, pods)
        self.plugin = Plugin(self.vanished.ask, on_add=self.vanished.note_added)

    def change_boot_id(self, *, without_records: bool = False) -> None:
        """Starts a new daemon that sees another boot ID. The files of containers stay as they are."""
        (self.root / "boot_id").write_text(str(uuid.uuid4()))
        self.restart(without_records=without_records)

    async def add(self, container: str, *, cached_as: str = "net", **more: str) -> str:
        """Attaches a container as a runtime does, perhaps with more variables, and returns its key."""
        if "CNI_NETNS" not in more:
            (self.netns / container).touch()
        path = more.setdefault("CNI_NETNS", str(self.netns / container))
        reply = await self.plugin.handle(self.make_call("ADD", container=container, **more))
        assert reply.status == 0, reply
        self.cache(container, cached_as, path)
        return f"cni/net/{container}/eth0"

    def cache(self, container: str, network: str, netns: str = "") -> None:
        """Writes the cached result of a container."""
        said = {"kind": "cniCacheV1", "containerId": container, "ifName": "eth0", "networkName": network}
        (self.results / f"{network}-{container}-eth0").write_text(json.dumps({**said, "netns": netns}))

    def uncache(self, container: str) -> None:
        """Removes the cached results of a container."""
        for path in self.results.glob(f"*-{container}-eth0"):
            path.unlink()

    def lose(self, container: str) -> None:
        """Removes both files without a deletion, as if the runtime had lost its state."""
        (self.netns / container).unlink()
        self.uncache(container)

    async def check(self, times: int = 1) -> None:
        """Runs the check this many times."""
        for _ in range(times):
            await self.vanished.check()
