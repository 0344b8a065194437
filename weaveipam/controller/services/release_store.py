"""Keeps the record of released addresses in a ConfigMap, so that the next leader knows it."""

from __future__ import annotations

from weaveipam.config.cluster_facts import RELEASES, RELEASES_KEY
from weaveipam.controller.manager import Controller
from weaveipam.controller.services.releases import Releases
from weaveipam.kube.client import CONFIG_MAPS, Object
from weaveipam.kube.informer import Source
from weaveipam.kube.workqueue import DONE, Result

DELAY_S = 0.2
"""Seconds between a change and its write, so that one write covers the deletion of many Services."""


class ReleaseStore:
    """Writes the record in the background. No Service waits for that, and a missing ConfigMap is ignored."""

    def __init__(self, controller: Controller, releases: Releases) -> None:
        self._controller = controller
        self._releases = releases
        self._namespace = controller.manager.namespace
        source = Source(CONFIG_MAPS, namespace=self._namespace, fields=f"metadata.name={RELEASES}")
        self._informer = controller.informer(source, optional=True)
        self._writes = controller.queue(self._write)

    def start(self) -> None:
        """Loads the record. Call it after the informers have synced, and before any Service is observed."""
        self._releases.load(_text_of(self._config_map))
        self._releases.on_change = self._write_soon
        self._controller.watch(self._informer, lambda _: self._write_soon())

    @property
    def _config_map(self) -> Object:
        return self._informer.objects.get((self._namespace, RELEASES), {})

    def _write_soon(self) -> None:
        self._writes.add_after(None, DELAY_S)

    async def _write(self, _key: None) -> Result:
        item, text = self._config_map, self._releases.format()
        if item and text != _text_of(item):
            await self._informer.patch(item, {"data": {RELEASES_KEY: text or None}})
        return DONE


def _text_of(config_map: Object) -> str:
    return str((config_map.get("data") or {}).get(RELEASES_KEY, ""))
