"""The label of the Node decides which conflist comes first during a live migration."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest

from cni.conflists import Example, NetworkKind
from cni.install import CONFLIST, FIRST_CONFLIST, config_files, install_conflist, installed_example, uninstall
from cni.migration import NetworkSwitch
from weaveipam.core.protocol.reports import Level
from weaveipam.kube.migration import LABEL
from weaveipam.system.log import PlainLog

OLD = "05-old.conflist"
FLANNEL = '{"type": "flannel"}'
CHAINED = [{"type": "bandwidth", "capabilities": {"bandwidth": True}}, {"type": "istio-cni"}]
CALICO = json.dumps({"plugins": [{"type": "calico"}, {"type": "portmap"}, *CHAINED]})
EXAMPLE = Example(Path("/run/x/cni.sock"), network=NetworkKind.VETH, mtu=1450)


class Host:
    """A node with the conflist of the old network."""

    def __init__(self, directory: Path) -> None:
        self.conf_dir, self.labels = directory / "net.d", directory / "node-labels"
        self.conf_dir.mkdir()
        (self.conf_dir / OLD).write_text(FLANNEL)
        self.log = PlainLog("json", Level.INFO, io.StringIO())
        self.switch = NetworkSwitch(self.conf_dir, self.labels, self._install, self.log)

    def _install(self, mtu: int) -> None:
        install_conflist(self.conf_dir, EXAMPLE._replace(mtu=mtu))

    def label(self, value: str | None) -> list[str]:
        """Sets or removes the label, and returns the conflists in the runtime's order."""
        self.labels.write_text(json.dumps({} if value is None else {LABEL: value}))
        self.switch.apply()
        return [path.name for path in config_files(self.conf_dir)]


@pytest.fixture
def host(tmp_path: Path) -> Host:
    """A node on which pods could start with weaveipam."""
    made = Host(tmp_path)
    made.switch.set_ready(1450)
    return made


@pytest.mark.parametrize("off", [None, "false"])
def test_the_label_switches_and_rolls_back(host: Host, off: str | None) -> None:
    """The label switches the conflist and rolls it back, and never changes the old network's file."""
    assert [OLD] == host.label(off)
    assert [FIRST_CONFLIST, OLD] == host.label("true")
    assert [OLD] == host.label(off)
    assert {OLD: FLANNEL} == {path.name: path.read_text() for path in host.conf_dir.iterdir()}


def test_only_a_switch_waits_for_the_routes(tmp_path: Path) -> None:
    """Only a switch waits for the routes, because a rollback must work while weaveipam is broken."""
    host = Host(tmp_path)
    assert [OLD] == host.label("true")
    (host.conf_dir / FIRST_CONFLIST).write_bytes(EXAMPLE.content())
    assert [FIRST_CONFLIST, OLD] == host.label("true")
    assert [OLD] == host.label(None)


@pytest.mark.parametrize("content", [None, "", "[]"])
def test_unknown_labels_change_nothing(host: Host, content: str | None) -> None:
    """A missing or damaged file of labels does not cause a rollback."""
    host.label("true")
    host.labels.unlink()
    if content is not None:
        host.labels.write_text(content)
    host.switch.apply()
    assert (host.conf_dir / FIRST_CONFLIST).exists()


def test_the_last_conflist_stays(host: Host) -> None:
    """Our conflist stays after the old network was removed, because there is nothing to roll back to."""
    host.label("true")
    (host.conf_dir / OLD).unlink()
    assert [FIRST_CONFLIST] == host.label(None)


@pytest.mark.parametrize("label", [None, "true"])
def test_a_directory_without_the_old_network_is_reported(host: Host, label: str | None) -> None:
    """A directory without the old network is reported, as the runtime then reads another, as on K3s."""
    host.label(label)
    assert [] == host.switch.findings()
    (host.conf_dir / OLD).unlink()
    assert ["old-network-not-found"] == [report.kind for report in host.switch.findings()]


def test_an_edited_conflist_keeps_its_content(host: Host) -> None:
    """
    An edited conflist keeps its content.

    The conflist of an earlier install also keeps its name until the node has the label.
    """
    (host.conf_dir / CONFLIST).write_text("edited")
    assert [OLD, CONFLIST] == host.label(None)
    assert [FIRST_CONFLIST, OLD] == host.label("true")
    assert [OLD] == host.label(None)
    assert "edited" == (host.conf_dir / f"{FIRST_CONFLIST}.off").read_text()


def test_upgrades_and_the_uninstaller_find_the_renamed_conflist(host: Host, tmp_path: Path) -> None:
    """Upgrades and the uninstaller find the renamed conflist, so no second file appears."""
    host.label("true")
    upgraded = EXAMPLE._replace(mtu=1400)
    assert host.conf_dir / FIRST_CONFLIST == install_conflist(host.conf_dir, upgraded)
    assert upgraded == installed_example(host.conf_dir)
    assert ([host.conf_dir / FIRST_CONFLIST], {}) == uninstall(tmp_path, host.conf_dir)


def test_a_failure_is_reported_until_it_ends(host: Host) -> None:
    """A failure, here a directory in place of the conflist, is reported until it ends."""
    (host.conf_dir / CONFLIST).mkdir()
    assert [OLD] == host.label("true")
    assert ["cni-not-installed"] == [report.event for report in host.log.standing()]
    (host.conf_dir / CONFLIST).rmdir()
    assert [FIRST_CONFLIST, OLD] == host.label("true")
    assert [] == list(host.log.standing())


def test_the_chained_plugins_of_the_old_network_are_kept(host: Host) -> None:
    """Chained plugins are found behind Multus, outlast a new MTU, and leave nothing after a rollback."""
    (host.conf_dir / OLD).write_text(CALICO)
    (host.conf_dir / "00-multus.conf").write_text('{"type": "multus-shim"}')
    host.label("true")
    host.switch.set_ready(1400)
    main, *chained = json.loads((host.conf_dir / FIRST_CONFLIST).read_text())["plugins"]
    assert (1400, CHAINED) == (main["mtu"], chained)
    host.label(None)
    assert [] == list(host.conf_dir.glob("*weaveipam*"))


@pytest.mark.parametrize(
    ("name", "content", "why"),
    [(OLD, CALICO[:40], "not a valid"), (CONFLIST, '{"type": "ptp"}', "bandwidth, istio-cni")],
)
def test_a_switch_that_could_drop_a_plugin_stops(host: Host, name: str, content: str, why: str) -> None:
    """A half-written old conflist, or an edited one of ours, keeps the node on the old network."""
    (host.conf_dir / OLD).write_text(CALICO)
    (host.conf_dir / name).write_text(content)
    assert FIRST_CONFLIST not in host.label("true")
    (report,) = host.log.standing()
    assert why in str(report)
