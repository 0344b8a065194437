"""The settings of `weaveipam netbox`."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.config.netbox import NETBOX, load_netbox
from weaveipam.errors import ConfigError


def test_flags_override_variables_and_the_file(tmp_path: Path) -> None:
    """Flags override environment variables and the file, and all three accept the same settings."""
    file = tmp_path / "config.toml"
    file.write_text('socket = "/s"\n[netbox]\nurl = "file"\ntenant = "file"\nvrfs = { red = "" }\n')
    sources = "pool=a, prefix=10.0.0.0/16 pool=a,prefix=fd00::/48,block=/120"
    environ = {
        "WEAVEIPAM_NETBOX_URL": "u",
        "WEAVEIPAM_NETBOX_TENANT": "t",
        "WEAVEIPAM_NETBOX_SOURCE": sources,
    }

    config = load_netbox({"url": "flag", "mirror": ("a,b", "c"), "source": ()}, environ, file)

    assert (config.url, config.tenant, config.socket, config.mirror) == ("flag", "t", "/s", ("a", "b", "c"))
    assert [(source.block, source.low) for source in config.source] == [(24, 64), (120, 64)]
    assert [config.vrf_of(network) for network in ("default", "red", "blue")] == ["", "", "blue"]


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ({"url": " ", "mirror": "*"}, "URL of NetBox is missing"),
        ({}, "nothing to do"),
        ({"source": "pods"}, "expected pool=NAME,prefix=CIDR"),
        ({"source": "pool=a"}, "prefix is missing"),
        ({"source": "pool=a,prefix=10.0.0.1/16"}, "host bits"),
        ({"source": "pool=a,prefix=10.0.0.0/24"}, "/24 does not fit"),
        ({"source": "pool=a,prefix=10.0.0.0/16,blok=26"}, "did you mean block"),
        ({"source": "pool=a,prefix=10.0.0.0/16,gateway=10.0.0.1"}, "subnet=prefix"),
        ({"source": "pool=a,prefix=10.0.0.0/16,subnet=prefix,gateway=::1"}, "is not in 10.0.0.0/16"),
        ({"source": ("pool=a,prefix=10.0.0.0/16",) * 2}, "twice"),
        ({"interval": "nan"}, "--interval: expected seconds"),
        ({"address_fields": '{"custom_field": {}}'}, "did you mean custom_fields"),
        ({"prefix_fields": '{"status": "reserved"}'}, "there is no 'status'"),
        ({"prefix_fields": "team=web"}, "expected a table such as"),
        ({"http": "8080"}, "HOST:PORT"),
    ],
)
def test_a_wrong_setting_is_named(flags: dict[str, object], message: str) -> None:
    """An invalid setting is rejected with a message that gives the cause."""
    with pytest.raises(ConfigError, match=message):
        load_netbox({"url": "u", **flags}, {}, None)


def test_the_daemon_checks_the_table() -> None:
    """A misspelt key is a problem, and a table that is not complete yet is none."""
    assert NETBOX.problems({"url": "u"}, "f") == []
    assert NETBOX.problems({"mirrors": []}, "f") == ["f: there is no 'mirrors'; did you mean mirror?"]
