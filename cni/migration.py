"""
Switches the container runtime between the old pod network and weaveipam, following a label of the Node.

The old network's DaemonSet rewrites its conflist whenever it starts, so that file is left alone, and ours
gets a name that sorts before it. The labels come from the file in which the daemon stores them, so a node
that reboots while the API server is unreachable keeps its network.

The plugins that the old conflist chains, such as `bandwidth`, are copied into ours before it takes effect.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cni.conflists import Plugin
from cni.install import CONFLIST, FIRST_CONFLIST, config_files, install_conflist, installed_example
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.errors import ConfigError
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
                self._log.update("migration", LoggedProblem("cni-not-installed", why, level=Level.ERROR))
            except ConfigError as error:
                why = f"this node stays on the old pod network, because {error}"
                self._log.update("migration", LoggedProblem("cni-not-installed", why, level=Level.ERROR))
            else:
                self._log.update("migration", None)

    def findings(self) -> list[Problem]:
        """Returns a finding if the old network's conflist is missing, which suggests a wrong directory."""
        try:
            names = {path.name for path in config_files(self._conf_dir)}
        except OSError:
            return []
        if names - {CONFLIST, FIRST_CONFLIST}:
            return []
        summary = (
            "the CNI configuration directory has no file of the old pod network, so the container runtime "
            "probably reads another directory, and switching this node has no effect."
        )
        steps = (
            (
                "Set the Helm values podNetwork.cniConfDir and podNetwork.cniBinDir to the runtime's "
                "directories."
            ),
            (
                "K3s with its built-in Flannel uses /var/lib/rancher/k3s/agent/etc/cni/net.d and "
                "/var/lib/rancher/k3s/data/cni."
            ),
            "If the old network is already removed, set podNetwork.migration=false",
        )
        return [Problem("old-network-not-found", summary, steps=steps)]

    def _poll(self) -> None:
        while True:
            self.apply()
            time.sleep(POLL_S)

    def _switch(self, mtu: int) -> None:
        usual, first = self._conf_dir / CONFLIST, self._conf_dir / FIRST_CONFLIST
        chained = [] if first.exists() else _read_old_chain(self._conf_dir)
        self._install(mtu)
        if usual.exists() and not first.exists():
            _add_chained(usual, chained)
            usual.rename(first)
            files.sync(self._conf_dir)
            self._log(Report.info("cni-switched", path=str(first)))

    def _roll_back(self) -> None:
        first = self._conf_dir / FIRST_CONFLIST
        configs = config_files(self._conf_dir)
        # Without any conflist, the runtime could neither start nor delete pods.
        if first not in configs or len(configs) == 1:
            return
        if _is_reproducible(self._conf_dir):
            first.unlink()
        else:
            first.rename(f"{first}.off")  # keeps the operator's edits
        files.sync(self._conf_dir)
        self._log(Report.info("cni-rolled-back", path=str(config_files(self._conf_dir)[0])))


def _read_plugins(config: Path) -> list[Plugin]:
    """Returns the plugins of a network configuration. Raises `ConfigError` if it is malformed."""
    with suppress(ValueError, LookupError, TypeError, AttributeError):
        document = json.loads(config.read_bytes())
        plugins = list(document.get("plugins") or [document])
        if all(isinstance(plugin["type"], str) for plugin in plugins):
            return plugins
    raise ConfigError(f"{config.name} is not a valid CNI configuration. Repair or remove that file")


def _read_old_chain(conf_dir: Path) -> list[Plugin]:
    """Returns the chained plugins of the old network, except `portmap`, which our conflist already runs."""
    for config in config_files(conf_dir):
        if config.name not in {CONFLIST, FIRST_CONFLIST}:
            main, *chained = _read_plugins(config)
            if not main["type"].startswith("multus"):  # Multus delegates to the next configuration
                return [plugin for plugin in chained if plugin["type"] != "portmap"]
    return []


def _add_chained(config: Path, chained: list[Plugin]) -> None:
    """Adds plugins to our conflist. Raises `ConfigError` if it was edited manually and lacks one of them."""
    if not chained:
        return
    if example := installed_example(config.parent):
        install_conflist(config.parent, example.with_chained(chained))
    elif missing := {it["type"] for it in chained} - {it["type"] for it in _read_plugins(config)}:
        raise ConfigError(
            f"{config.name} was edited manually, and lacks these plugins of the old network: "
            f"{', '.join(sorted(missing))}. Add them, or remove that file"
        )


def _is_reproducible(conf_dir: Path) -> bool:
    """Returns whether another switch would write our conflist as it is now."""
    example = installed_example(conf_dir)
    try:
        return example is not None and list(example.chained) == _read_old_chain(conf_dir)
    except (ConfigError, OSError):
        return False
