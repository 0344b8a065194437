"""The daemon's whole configuration."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.config.config import INITIAL_WAIT_REASON, Config, load, parse_endpoint
from weaveipam.core.forming.other_daemons import Init
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.errors import ConfigError


def config(**flags: object) -> Config:
    """The configuration for these flags on a host called `host`."""
    return load(flags, {}, None, host_name="host")


def problems(**flags: object) -> list[str]:
    """The error messages for these flags."""
    with pytest.raises(ConfigError) as refused:
        config(**flags)
    return str(refused.value).splitlines()


def test_further_checks_add_to_the_problems() -> None:
    """The problems of `check` are listed after those of the options."""
    with pytest.raises(ConfigError) as refused:
        load({"preset": "x"}, {}, None, host_name="host", check=lambda found: [f"{found.name} is no host"])
    assert ["--preset: expected", "host is no host"] == [
        line.partition(" lan")[0] for line in str(refused.value).splitlines()
    ]


def test_defaults() -> None:
    """Every option has its documented default."""
    assert Config(
        name="host",
        data_dir=Path("/var/lib/weaveipam"),
        socket=Path("/run/weaveipam/api.sock"),
        bind=Endpoint("0.0.0.0", 6783),  # noqa: S104 - the documented default
        advertise=None,
        join=(),
        init=Init(("host",)),
        kubernetes=False,
        pools=(),
        labels=(("kubernetes.io/hostname", "host"),),
        preset="lan",
        sync_wait=None,
        keyring=None,
        http=None,
        http_public=False,
        log_format="json",
        log_level="info",
        uvloop=True,
    ) == load({}, {}, None, host_name="host")
    assert "console" == load({}, {}, None, host_name="host", on_terminal=True).log_format


@pytest.mark.parametrize(
    ("flags", "consensus"),
    [
        ({"join": ("b:1",), "init": "consensus=3"}, 3),
        ({"init": "consensus=1"}, 1),
        ({"join": ("b:1",), "init": "seeds=n1,n2"}, 0),
    ],
)
def test_consensus_needs_no_seeds(flags: dict[str, object], consensus: int) -> None:
    """With `consensus=N` the node gets the number, and no list of seeds."""
    made = config(name="n1", **flags)

    assert consensus == made.settings(Endpoint("h", 1)).consensus
    assert bool(made.init.seeds) == (consensus == 0)


@pytest.mark.parametrize(
    ("flags", "seeds"),
    [
        ({}, ("n1",)),
        ({"join": ("b:1",)}, ()),
        ({"kubernetes": True}, ()),
        ({"kubernetes": True, "init": "seeds=n2,n1"}, ("n1", "n2")),
        ({"join": ("b:1",), "init": "observe"}, ()),
        ({"init": "seeds=n1"}, ("n1",)),
        ({"join": ("b:1",), "init": "seeds=n2, n1"}, ("n1", "n2")),
        ({"join": ("b:1",), "init": "seeds=n2,n3"}, ("n2", "n3")),
    ],
)
def test_seeds_follow_from_init_and_join(flags: dict[str, object], seeds: tuple[str, ...]) -> None:
    """A daemon without `join` is the only seed, one with `join` is none, and `init` can name others."""
    assert seeds == config(name="n1", **flags).init.seeds


@pytest.mark.parametrize(
    ("flags", "address", "host"),
    [
        ({"kubernetes": True}, "fd00::1", "::"),
        ({"kubernetes": True}, "192.0.2.1", "0.0.0.0"),  # noqa: S104 - not bound
        ({"kubernetes": True, "bind": "192.0.2.1:1"}, "fd00::1", "192.0.2.1"),
        ({"kubernetes": True, "bind": ":7783"}, "fd00::1", "::"),
        ({"kubernetes": True, "bind": ":7783"}, "192.0.2.1", "0.0.0.0"),  # noqa: S104 - not bound
        ({}, "fd00::1", "0.0.0.0"),  # noqa: S104 - not bound
    ],
)
def test_on_kubernetes_the_node_decides_the_family(flags: dict[str, object], address: str, host: str) -> None:
    """The node's address selects the family of `bind`, unless it is configured."""
    assert host == load(flags, {"NODE_ADDRESS": address}, None, host_name="host").bind.host


def test_on_kubernetes_the_api_server_is_asked_first() -> None:
    """The daemon waits for the API server, unless the configuration says how the cluster begins."""
    here = Endpoint("h", 1)
    first, told = config(kubernetes=True), config(kubernetes=True, init="seeds=host")

    assert (INITIAL_WAIT_REASON, "") == (first.settings(here).waits_for, told.settings(here).waits_for)


def test_settings_of_the_node() -> None:
    """Endpoint, joins, seeds, pools, labels and the preset's timings reach the node's settings."""
    made = config(
        name="n1", join=("b:1", "b:1"), pool=("p=10.0.0.0/24",), preset="test", label=("zone=a", "gpu=")
    )
    settings = made.settings(Endpoint("10.9.9.9", 1))

    assert Endpoint("10.9.9.9", 1) == settings.endpoint
    assert (Endpoint("b", 1),) == settings.join
    assert ["p"] == [pool.name for pool in settings.pools]
    assert GossipSettings.preset("test") == settings.gossip
    labels = (("gpu", ""), ("kubernetes.io/hostname", "n1"), ("zone", "a"))
    assert replace(AllocationSettings.preset("test"), node_labels=labels) == settings.allocation


def test_labels_follow_the_rules_of_kubernetes() -> None:
    """Invalid labels are refused. A host name that is too long for a label is left out."""
    assert ["--label: expected KEY=VALUE, not 'zone'"] == problems(label=("zone",))[:1]
    assert ["a_"] == [problem.partition("'")[2][:2] for problem in problems(label=("a_=b",))]
    assert () == config(name="n" * 200).labels


def test_sync_wait_overrides_the_preset() -> None:
    """`sync_wait` overrides the preset and may be 0, but must be a number of seconds."""
    waits = [config(sync_wait=item).settings(Endpoint("10.9.9.9", 1)) for item in ("90", "0.5", "0")]

    assert [90.0, 0.5, 0.0] == [task.allocation.sync_wait_s for task in waits]
    assert ["--sync-wait: expected a number of seconds, not -1"] == problems(sync_wait="-1")
    assert ["--sync-wait: expected a number of seconds, not inf"] == problems(sync_wait="inf")
    assert ["--sync-wait: expected a number, not 'long'"] == problems(sync_wait="long")


@pytest.mark.parametrize("preset", ["lan", "wan", "test"])
def test_every_preset_makes_settings(preset: str) -> None:
    """Gossip and allocation know every preset."""
    assert config(preset=preset).settings(Endpoint("h", 1)).gossip == GossipSettings.preset(preset)


@pytest.mark.parametrize(
    ("flags", "sentence"),
    [
        ({"init": "consensus=3"}, "--init: add --join with the address of another of those daemons"),
        ({"init": "consensus", "join": ("x:1",)}, "--init: consensus= takes how many daemons"),
        ({"init": "consensus=0", "join": ("x:1",)}, "form the cluster, 1 to 100, not '0'"),
        ({"init": "consensus=101", "join": ("x:1",)}, "form the cluster, 1 to 100, not '101'"),
        ({"init": "consensus=-3", "join": ("x:1",)}, "form the cluster, 1 to 100, not '-3'"),
        ({"init": "consensus=\u0663", "join": ("x:1",)}, "consensus= takes how many daemons"),
        ({"init": "consensus=a,b,c", "join": ("x:1",)}, "form the cluster, 1 to 100, not 'a,b,c'"),
        ({"init": "seeds=a,b,a", "join": ("x:1",)}, "--init: names a twice"),
        ({"init": "seeds=a,,b", "join": ("x:1",)}, "--init: expected a name of 1 to 253"),
        ({"init": "seeds"}, "--init: expected a name of 1 to 253"),
        ({"init": "alone"}, "--init: expected consensus=N, seeds=A,B,C or observe"),
        ({"init": "observe"}, "--init: add --join with the address of a member"),
        ({"init": "seeds=host,b,c"}, "--init: add --join with the address of b or c"),
        ({"init": "seeds=b"}, "--init: add --join with the address of b"),
        ({"name": "a/b"}, "--name: expected a name of"),
        ({"name": ""}, "--name: expected a name of"),
        ({"bind": "::1:6783"}, "in brackets: [::1]:6783"),
        ({"bind": "host"}, "--bind: expected HOST:PORT"),
        ({"bind": "h:65536"}, "--bind: expected a port from 0 to 65535"),
        ({"join": ("h:0",)}, "--join: expected a port from 1 to 65535"),
        ({"advertise": "0.0.0.0:1"}, "--advertise: peers cannot send to 0.0.0.0"),
        ({"advertise": "[0::0]:1", "bind": "[::]:1"}, "--advertise: peers cannot send to 0::0"),
        ({"advertise": "[fd00::1]:1"}, "--advertise: [fd00::1]:1 is not IPv4, but --bind 0.0.0.0:6783 is"),
        (
            {"bind": "[::1]:1", "join": ("10.0.0.1:1",)},
            "--join: 10.0.0.1:1 is not IPv6, but --bind [::1]:1 is",
        ),
        ({"http_cert": "c", "http_key": "k"}, "--http-cert: needs --http"),
        ({"http": "127.0.0.1:1", "http_cert": "c"}, "--http-cert: needs --http-key"),
        ({"http": "127.0.0.1:1", "http_key": "k"}, "--http-key: needs --http-cert"),
        ({"http_public": True}, "--http-public: needs --http"),
        ({"bind": "127.0.0.1:80", "http": "127.0.0.1:80"}, "uses 127.0.0.1:80 already"),
        ({"bind": "0.0.0.0:80", "http": "127.0.0.1:80"}, "uses 127.0.0.1:80 already"),
        ({"preset": "lab"}, "--preset: expected lan, wan or test"),
        ({"log_format": "xml"}, "--log-format: expected json or console"),
        ({"log_level": "trace"}, "--log-level: expected debug, info, warning or error"),
        ({"data_dir": ""}, "--data-dir: expected a path"),
        ({"socket": "/run/cni.sock"}, "--socket: /run/cni.sock is the CNI socket"),
        ({"socket": "/" + "s" * 107}, "--socket: the path of a unix socket can have 107 bytes, not 108"),
        (
            {"pool": ("p=10.0.0.1/24",)},
            "--pool p: '10.0.0.1/24' has host bits set; did you mean 10.0.0.0/24?",
        ),
    ],
    ids=lambda value: repr(value)[:60],
)
def test_each_wrong_value_is_one_problem(flags: dict[str, object], sentence: str) -> None:
    """Each invalid value is reported as one problem, with the flag and the reason."""
    found = problems(**flags)

    assert 1 == len(found)
    assert sentence in found[0]


@pytest.mark.parametrize("other", ["[::2]:1", "b:1"])
def test_one_peer_that_can_be_reached_is_enough(other: str) -> None:
    """`join` may have addresses of both families, and names that may have either."""
    assert 2 == len(config(bind="[::1]:1", join=("10.0.0.1:1", other)).join)


def test_an_invalid_host_name_needs_a_configured_name() -> None:
    """A host name that is no valid name of a daemon is refused, unless a name is configured."""
    with pytest.raises(ConfigError, match="--name"):
        load({}, {}, None, host_name="my host")
    assert "n1" == load({"name": "n1"}, {}, None, host_name="my host").name


def test_all_problems_are_listed_at_once(tmp_path: Path) -> None:
    """Problems of all sources are lines of one error, in any combination."""
    file = tmp_path / "c.toml"
    file.write_text(
        'log_level = "loud"\nnmae = "x"\n[[pool]]\nname = "p"\nranges = ["10.0.0.0/24"]\n'
        '[[pool]]\nname = "q"\nranges = ["10.0.0.128/25"]\n'
    )

    with pytest.raises(ConfigError) as refused:
        load({"preset": "lab"}, {"WEAVEIPAM_BIND": "x", "WEAVEIPAM_BYND": "y"}, file, host_name="h")

    lines = str(refused.value).splitlines()
    expected = ("nmae", "WEAVEIPAM_BYND", "$WEAVEIPAM_BIND", "--preset", "log_level: ", "pools p")
    assert [] == [item for item in expected if not any(item in line for line in lines)]
    assert len(expected) == len(lines)


@pytest.mark.parametrize(
    ("text", "endpoint"),
    [
        ("10.0.0.1:6783", Endpoint("10.0.0.1", 6783)),
        ("[::1]:1", Endpoint("::1", 1)),
        (" host.example:65535 ", Endpoint("host.example", 65535)),
    ],
)
def test_endpoints_are_parsed_as_printed(text: str, endpoint: Endpoint) -> None:
    """Printing and parsing an endpoint gives the same endpoint."""
    assert endpoint == parse_endpoint(text)
    assert text.strip() == str(endpoint)


@given(st.text(max_size=30) | st.from_regex(r"[\[\]:.0-9a-f]*", fullmatch=True))
def test_any_text_is_an_endpoint_or_refused(text: str) -> None:
    """Any text is an endpoint with a valid port, or raises ValueError."""
    try:
        found = parse_endpoint(text)
    except ValueError:
        return
    assert found.host
    assert 1 <= found.port <= 65535


@given(st.binary(max_size=60))
def test_any_file_is_read_or_refused(tmp_path_factory: pytest.TempPathFactory, content: bytes) -> None:
    """Any bytes in the file give a configuration or a ConfigError."""
    file = tmp_path_factory.getbasetemp() / "any.toml"
    file.write_bytes(content)
    with contextlib.suppress(ConfigError):
        assert isinstance(load({}, {}, file, host_name="h"), Config)


def test_a_file_that_flags_override_is_not_called_empty(tmp_path: Path) -> None:
    """The warning is only for files without options."""
    file = tmp_path / "c.toml"
    file.write_text('log_level = "debug"')
    assert () == load({"log_level": "info"}, {}, file, host_name="host").warnings

    file.write_text("")
    (warning,) = load({"log_level": "info"}, {}, file, host_name="host").warnings
    assert "sets no option" in warning


def test_the_file_of_an_add_on_install_causes_no_warning() -> None:
    """
    The configuration file of an add-on install causes no warning, although it sets no option.

    Its pools come from WeavePools and NetworkAttachmentDefinitions.
    """
    file = Path(__file__).parents[2] / "deploy/addon/no-pod-network/config.toml"
    assert () == load({"kubernetes": True}, {}, file, host_name="host").warnings
