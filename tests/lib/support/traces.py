"""A host with the files that containers leave there, for tests of pods that disappear."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cni.framing import Call
from cni.plugin import Plugin
from cni.podobjects import PodObjects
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
        self.netns = root / "netns"
        self.results = root / "results"
        self.netns.mkdir()
        self.results.mkdir()
        self.reports: list[Report] = []
        self.allocator = allocator
        self.directory = directory
        self.make_call = make_call
        self.restart()
        for place in (self.netns, self.results):  # of a pod of another network
            (place / "other").touch()

    def restart(self) -> None:
        """Starts a new daemon, which knows no attachments."""
        ask, report = self.allocator.ask, self.reports.append
        pods = None if self.directory is None else PodObjects(self.directory, ask, report)
        self.vanished = VanishedPodDetector(ask, report, self.results, pods=pods)
        self.plugin = Plugin(self.allocator.ask, on_add=self.vanished.note_added)

    async def add(self, container: str, *, notes_netns: bool = True, **more: str) -> str:
        """Attaches a container as a runtime does, perhaps with more variables, and returns its key."""
        path = self.netns / container
        if not path.exists():  # a real one cannot be touched
            path.touch()
        call = self.make_call("ADD", container=container, CNI_NETNS=str(path), **more)
        reply = await self.plugin.handle(call)
        assert reply.status == 0
        self._cache(container, "net", notes_netns=notes_netns)
        return f"cni/net/{container}/eth0"

    async def import_container(self, container: str) -> str:
        """Attaches a container like `add`, but as if another network had, and its address was imported."""
        key = await self.add(container)
        (self.results / f"net-{container}-eth0").unlink()
        self._cache(container, "old")
        self.restart()
        return key

    def _cache(self, container: str, network: str, *, notes_netns: bool = True) -> None:
        said = {"kind": "cniCacheV1", "containerId": container, "ifName": "eth0", "networkName": network}
        document = {**said, "netns": str(self.netns / container)} if notes_netns else said
        (self.results / f"{network}-{container}-eth0").write_text(json.dumps(document))

    def lose(self, container: str) -> None:
        """Removes both files without a deletion, as if the runtime had lost its state."""
        (self.netns / container).unlink()
        (self.results / f"net-{container}-eth0").unlink()

    async def check(self, times: int = 1) -> None:
        """Runs the check this many times."""
        for _ in range(times):
            await self.vanished.check()
