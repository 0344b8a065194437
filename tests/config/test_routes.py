"""The configuration of `weaveipam routes`."""

from __future__ import annotations

from ipaddress import ip_address
from pathlib import Path

import pytest

from weaveipam.config.config import load
from weaveipam.config.routes import RoutesConfig, load_routes
from weaveipam.errors import ConfigError


def test_flags_override_variables_and_variables_the_file(tmp_path: Path) -> None:
    """Flags override environment variables, which override the file. Unset options have their default."""
    file = tmp_path / "config.toml"
    file.write_text(
        'socket = "/run/other.sock"\nlog_level = "debug"\n'
        '[routes]\npools = ["pods"]\nmode = "direct"\nport = 7000\nmasquerade = false\n'
    )
    environ = {"WEAVEIPAM_ROUTES_PORT": "7001", "WEAVEIPAM_ROUTES_NODE_ADDRESS": "fd00::1"}

    loaded = load_routes({"mode": "vxlan", "pools": (), "masquerade": None}, environ, file)

    assert loaded == RoutesConfig(
        pools=("pods",),
        mode="vxlan",
        port=7001,
        masquerade=False,
        node_address=ip_address("fd00::1"),
        socket="/run/other.sock",
        log_level="debug",
    )


def test_all_problems_are_listed(tmp_path: Path) -> None:
    """All problems are listed, each on a line with its location, the value, and what is expected."""
    file = tmp_path / "config.toml"
    file.write_text('[routes]\npool = "pods"\nvni = 0\nmasquerade = "maybe"\n')

    with pytest.raises(ConfigError) as caught:
        load_routes({"mode": "fast"}, {"WEAVEIPAM_ROUTES_MTU": "10"}, file)

    lines = str(caught.value).splitlines()
    assert "routes: there is no 'pool'; did you mean pools?" in lines[0]
    assert "routes.vni: expected a whole number from 1 to 16777215, not 0" in lines[1]
    assert "routes.masquerade: expected true or false, not 'maybe'" in lines[2]
    assert "--mode: expected auto, direct or vxlan, not 'fast'" in lines[3]
    assert "$WEAVEIPAM_ROUTES_MTU: expected a whole number from 576 to 65535, not '10'" in lines[4]


def test_a_pool_must_be_named() -> None:
    """No pool is routed by default, because it may be the network of the hosts."""
    with pytest.raises(ConfigError, match="there is no pool to route: specify one with --pool"):
        load_routes({}, {}, None)

    assert load_routes({}, {}, None, allow_no_pools=True) == RoutesConfig()


def test_the_daemon_accepts_the_table_and_checks_it(tmp_path: Path) -> None:
    """The daemon reports problems in the table `[routes]` of its file."""
    file = tmp_path / "config.toml"
    file.write_text('name = "a"\n[routes]\npools = ["pods"]\n')
    environ = {"WEAVEIPAM_ROUTES_MODE": "vxlan"}
    assert load({}, environ, file, host_name="a").name == "a"

    file.write_text('name = "a"\n[routes]\nmode = "fast"\n')
    with pytest.raises(ConfigError, match=r"routes\.mode: expected auto, direct or vxlan, not 'fast'"):
        load({}, environ, file, host_name="a")


def test_more_ports_to_close(tmp_path: Path) -> None:
    """The file lists ports as numbers, and anything that is not a port is rejected."""
    file = tmp_path / "config.toml"
    file.write_text('[routes]\npools = ["pods"]\nclose_tcp_ports = [22623, 22624]\n')

    assert load_routes({}, {}, file).close_tcp_ports == (22623, 22624)
    with pytest.raises(ConfigError, match="from 1 to 65535, not 'ssh'"):
        load_routes({"close_tcp_ports": ("ssh",)}, {}, file)


def test_networks_without_masquerading() -> None:
    """The variable for masquerade exceptions lists CIDRs or single addresses, with commas or spaces."""
    environ = {"WEAVEIPAM_ROUTES_MASQUERADE_EXCEPT": "10.0.0.0/8, FD00::/8 192.0.2.1"}

    loaded = load_routes({"pools": ("pods",)}, environ, None)

    assert list(map(str, loaded.masquerade_except)) == ["10.0.0.0/8", "fd00::/8", "192.0.2.1/32"]


@pytest.mark.parametrize(
    ("text", "why"),
    [("10.1.0.0/8", "Did you mean 10.0.0.0/8"), ("lan", "such as 10.0.0.0/8"), ("fe80::%a b/64", "such as")],
)
def test_a_wrong_network_is_refused(text: str, why: str) -> None:
    """An invalid CIDR is rejected, because the text would otherwise end up in an iptables rule."""
    with pytest.raises(ConfigError, match=why):
        load_routes({"pools": ("pods",), "masquerade_except": (text,)}, {}, None)
