"""
Switches the container runtime between the old pod network and weaveipam, following a label of the Node.

The old network's DaemonSet rewrites its conflist whenever it starts, so that file is left alone, and ours
gets a name that sorts before it. The labels come from the file in which the daemon stores them, so a node
that reboots while the API server is unreachable keeps its network.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable
from pathlib import Path

from cni.install import CONFLIST, FIRST_CONFLIST, config_files, installed_example
from weaveipam.core.protocol.reports import Report
from weaveipam.kube.migration import LABEL, is_switched
from weaveipam.system import files
from weaveipam.system.log import PlainLog

POLL_S = 1.0
"""Seconds between two reads of the labels file."""


class NetworkSwitch:
    """
    Installs our conflist while the Node has the migration label, and removes it otherwise.

    Args:
        conf_dir: The directory in which the runtime looks for conflists.
        labels_file: The file that contains the Node's labels as a JSON object.
        install: Writes or updates our conflist, given the MTU.
        log: Logs each switch, and any errors.
    """

    def __init__(
        self, conf_dir: Path, labels_file: Path, install: Callable[[int], None], log: PlainLog
    ) -> None:
        self._conf_dir = conf_dir
        self._labels_file = labels_file
        self._install = install
        self._log = log
        self._lock = threading.Lock()
        self._mtu: int | None = None
        """The MTU for pods. None until pods can start."""

    def start(self) -> None:
        """Polls the label in a thread, so that a rollback works even while the routes are not ready."""
        threading.Thread(target=self._poll, name="migration", daemon=True).start()

    def set_ready(self, mtu: int) -> None:
        """Records that pods can start with this MTU, and switches the node if it has the label."""
        self._mtu = mtu
        self.apply()

    def apply(self) -> None:
        """Makes the conflists match the label. Changes nothing while the labels are unknown."""
        with self._lock:
            try:
                switched = is_switched(json.loads(self._labels_file.read_bytes()))
            except (OSError, ValueError, AttributeError):
                return
            try:
                if not switched:
                    self._roll_back()
                elif self._mtu is not None:
                    self._switch(self._mtu)
            except OSError as error:
                why = f"cannot apply the label {LABEL}: {error.filename}: {error.strerror}"
                self._log.update("migration", Report.error("cni-not-installed", why=why))
            else:
                self._log.update("migration", None)

    def findings(self) -> list[Report]:
        """Returns a finding if the old network's conflist is missing, which suggests a wrong directory."""
        try:
            names = {path.name for path in config_files(self._conf_dir)}
        except OSError:
            return []
        if names - {CONFLIST, FIRST_CONFLIST}:
            return []
        why = (
            "the CNI configuration directory has no file of the old pod network, so the container runtime "
            "probably reads another directory, and switching this node has no effect. Set the Helm values "
            "podNetwork.cniConfDir and podNetwork.cniBinDir to the runtime's directories. K3s with its "
            "built-in Flannel uses /var/lib/rancher/k3s/agent/etc/cni/net.d and "
            "/var/lib/rancher/k3s/data/cni. If the old network is already removed, set "
            "podNetwork.migration=false"
        )
        return [Report.warning("old-network-not-found", why=why)]

    def _poll(self) -> None:
        while True:
            self.apply()
            time.sleep(POLL_S)

    def _switch(self, mtu: int) -> None:
        usual, first = self._conf_dir / CONFLIST, self._conf_dir / FIRST_CONFLIST
        self._install(mtu)
        if usual.exists() and not first.exists():
            usual.rename(first)
            files.sync(self._conf_dir)
            self._log(Report.info("cni-switched", path=str(first)))

    def _roll_back(self) -> None:
        first = self._conf_dir / FIRST_CONFLIST
        configs = config_files(self._conf_dir)
        # Without any conflist, the runtime could neither start nor delete pods.
        if first not in configs or len(configs) == 1:
            return
        example = installed_example(self._conf_dir)
        if example and not example.chained:
            first.unlink()
        else:
            first.rename(f"{first}.off")  # keeps the operator's edits
        files.sync(self._conf_dir)
        self._log(Report.info("cni-rolled-back", path=str(config_files(self._conf_dir)[0])))
