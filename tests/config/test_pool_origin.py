"""Where a pool is defined."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaveipam.config.config import Config, load
from weaveipam.config.pool_origin import origin_of
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, NAD_NAMESPACE_LABEL, Pool


def pool(name: str, **settings: Any) -> Pool:
    """A pool with these settings."""
    table: Any = {"name": name, "ranges": ["10.0.0.0/24"], **settings}
    return parse_pool(table)


def configure(directory: Path, **flags: object) -> Config:
    """The configuration of a daemon whose file has the pool `listed`."""
    file = directory / "config.toml"
    file.write_text('[[pool]]\nname = "listed"\nranges = ["10.0.0.0/24"]\n')
    return load(flags, {}, file, host_name="a")


def test_pools_of_a_host(tmp_path: Path) -> None:
    """Without Kubernetes, a pool comes from the file, a flag or a command."""
    from_file = origin_of(pool("listed"), configure(tmp_path))
    from_flag = origin_of(pool("p"), configure(tmp_path, pool=("p=10.0.0.0/24",)))
    from_command = origin_of(pool("other"), configure(tmp_path))

    assert from_file.defined_by == str(tmp_path / "config.toml")
    assert from_file.how_to_grow.endswith("config.toml, and run `weaveipam reload`.")
    assert from_flag.defined_by == "--pool"
    assert from_command.how_to_grow == "Add a range: `weaveipam pool change other --add-range CIDR`."


@pytest.mark.parametrize(
    ("name", "settings", "place", "needs_kube_proxy"),
    [
        ("listed", {}, "ConfigMap weaveipam (with Helm, the value podNetwork)", True),
        ("listed", {"services": "bgp"}, "ConfigMap weaveipam (with Helm, the value services.pools)", False),
        ("fast", {}, "WeavePool fast", True),
        ("lan", {"services": "layer2"}, "WeavePool lan", False),
        ("p", {"manual": True, "labels": {NAD_NAMESPACE_LABEL: "a"}}, "NetworkAttachmentDefinitions", False),
        ("p", {"labels": {MANAGED_BY_LABEL: "services"}}, "ServiceGroups", False),
        ("p", {"labels": {MANAGED_BY_LABEL: "claims"}}, "Cluster API or Metal3 IP pools", False),
    ],
)
def test_pools_on_kubernetes(
    tmp_path: Path, name: str, settings: dict[str, Any], place: str, *, needs_kube_proxy: bool
) -> None:
    """Each pool has one origin, and only a pool for pods needs a change of kube-proxy."""
    origin = origin_of(pool(name, **settings), configure(tmp_path, kubernetes=True))

    assert (origin.defined_by, "clusterCIDR" in origin.how_to_grow) == (place, needs_kube_proxy)


def test_the_config_map_can_be_newer_than_the_daemon(tmp_path: Path) -> None:
    """The pools that the controller has applied outrank those with which the daemon started."""
    config = configure(tmp_path, kubernetes=True)

    assert origin_of(pool("new"), config, ["new"]).defined_by.startswith("ConfigMap")
    assert origin_of(pool("listed"), config, ["new"]).defined_by == "WeavePool listed"
