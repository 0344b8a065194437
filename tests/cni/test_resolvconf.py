"""The file in `ipam.resolvConf`."""

from __future__ import annotations

from pathlib import Path

import pytest

from cni.codes import CniError, Code
from cni.resolvconf import read_resolv_conf
from weaveipam.core.protocol.values import Attributes


def test_resolv_conf_is_read_as_host_local_reads_it() -> None:
    """Repeated keywords add up, and comments and other lines are ignored."""
    content = (
        "# nameserver 9.9.9.9\n;x\n\nnameserver 10.0.0.1 extra\n  nameserver\t10.0.0.2\nnameserver\n"
        "domain a.example\nsearch b.example c.example\nsearch d.example\noptions ndots:5\nsortlist x\n"
    )

    assert read_resolv_conf("/etc/resolv.conf", {"WEAVEIPAM_RESOLV_CONF": content}) == Attributes(
        ("10.0.0.1", "10.0.0.2"), "a.example", ("b.example", "c.example", "d.example"), ("ndots:5",)
    )
    assert read_resolv_conf("", {}) == Attributes()


def test_the_hosts_file_counts(tmp_path: Path) -> None:
    """The content that the CNI binary sends replaces the daemon's file at that path, even if it is empty."""
    path = tmp_path / "resolv.conf"
    path.write_text("nameserver 10.96.0.10\nsearch kube-system.svc.cluster.local\n")
    sent = {"WEAVEIPAM_RESOLV_CONF": "nameserver 192.0.2.1\n# \udcff"}

    assert read_resolv_conf(str(path), sent) == Attributes(("192.0.2.1",))
    assert read_resolv_conf(str(path), {"WEAVEIPAM_RESOLV_CONF": ""}) == Attributes()


def test_the_error_of_the_program_is_shown(tmp_path: Path) -> None:
    """If the CNI binary could not read the file, the error has the reason."""
    path = tmp_path / "resolv.conf"
    path.write_text("nameserver 10.96.0.10\n")
    with pytest.raises(CniError, match=f"cannot read '{path}' on the host: Permission denied") as caught:
        read_resolv_conf(str(path), {"WEAVEIPAM_RESOLV_CONF_ERROR": "Permission denied"})

    assert caught.value.code is Code.BAD_CONFIG


def test_a_plugin_that_does_not_send_the_file_is_rejected() -> None:
    """The daemon never reads the path itself, and the error tells the operator to upgrade the plugin."""
    with pytest.raises(CniError, match="weaveipam cni install") as caught:
        read_resolv_conf("/etc/resolv.conf", {})

    assert caught.value.code is Code.BAD_CONFIG
