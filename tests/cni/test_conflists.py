"""The example configurations."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cni.conflists import Example, NetworkKind, is_example, read_example

SOCKET = Path("/run/x/cni.sock")
RELEASED = """\
{
  "cniVersion": "1.0.0",
  "name": "weaveipam",
  "plugins": [
    {
      "type": "bridge",
      "bridge": "cni0",
      "isGateway": false,
      "ipMasq": false,
      "ipam": {
        "type": "weaveipam",
        "socket": "/run/x/cni.sock"
      }
    }
  ]
}
"""


def test_the_bridge_is_as_released() -> None:
    """The bridge example is identical to the released file, so that earlier releases recognize it."""
    assert Example(SOCKET).content().decode() == RELEASED


@pytest.mark.parametrize("network", NetworkKind)
def test_no_runtime_calls_status_by_default(network: NetworkKind) -> None:
    """
    No example offers CNI 1.1.0 by default, so runtimes do not call STATUS.

    STATUS would fail without the daemon, and Kubernetes would evict running pods.
    """
    assert b"1.1.0" not in Example(SOCKET, network=network).content()


def test_all_callers_choose_the_same_version() -> None:
    """
    All callers choose the same CNI version from an example.

    Thin Multus reports `cniVersion` to the runtime, but returns a result in the latest of `cniVersions`.
    """
    assert "cniVersions" not in Example(SOCKET, network=NetworkKind.VETH).document()


def test_an_upgrade_withdraws_an_offer_of_1_1_0_that_nobody_asked_for() -> None:
    """
    The file of the release that always offered CNI 1.1.0 is read as an example without that offer.

    A file that offers 1.1.0 on request keeps the offer.
    """
    main = {"type": "weaveipam-veth", "mtu": 1450, "statusGraceSeconds": 300}
    routes = [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]
    ipam = {"type": "weaveipam", "socket": "/run/x/cni.sock", "routes": routes}
    released = {
        "cniVersions": ["0.4.0", "1.0.0", "1.1.0"],
        "cniVersion": "0.4.0",
        "name": "weaveipam",
        "plugins": [{**main, "capabilities": {"portMappings": True}, "ipam": ipam}],
    }
    example = Example(SOCKET, (), NetworkKind.VETH, 1450, gets_annotations=False)
    asked = example._replace(offers_1_1=True)

    assert example == read_example(f"{json.dumps(released, indent=2)}\n".encode())
    assert (asked, released) == (read_example(asked.content()), asked.document())


def test_routed_pods_have_a_way_out() -> None:
    """`ptp` masquerades nothing, and sets default routes. `portmap` and the CNI plugin follow it."""
    document = Example(SOCKET, ["blue"], NetworkKind.ROUTED, 1450).document()
    ptp, portmap, settle = document["plugins"]

    assert document["cniVersion"] == "0.4.0"
    assert (ptp["type"], ptp["ipMasq"], ptp["mtu"]) == ("ptp", False, 1450)
    assert ptp["ipam"] == {
        "type": "weaveipam",
        "socket": "/run/x/cni.sock",
        "pools": ["blue"],
        "family": "all",
        "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
        "skipDad": True,
    }
    assert portmap == {"type": "portmap", "snat": True, "capabilities": {"portMappings": True}}
    assert settle == {"type": "weaveipam"}


@pytest.mark.parametrize("network", NetworkKind)
@pytest.mark.parametrize("mtu", [None, 1400])
def test_examples_are_recognized(network: NetworkKind, mtu: int | None) -> None:
    """Examples are recognized with any network kind, socket, pools and MTU, but changed files are not."""
    example = Example(SOCKET, ["blue", "green"], network, mtu)

    assert example == read_example(example.content())
    assert example == read_example(json.dumps(example.document(), sort_keys=True).encode())
    assert not is_example(example.content().replace(b"cniVersion", b"CNIVersion"))
    assert not is_example(example.content().replace(b'"ipam": {', b'"ipam": {"sticky": true,'))


@pytest.mark.parametrize("content", [b"", b"\0\0\n"])
def test_a_file_without_content_is_an_example(content: bytes) -> None:
    """An empty file counts as an example, because a power cut can empty the file."""
    assert is_example(content)


@pytest.mark.parametrize("content", [b"[]", b"{}", b'{"plugins": [{"ipam": 3}]}', b"\xff"])
def test_other_files_are_no_examples(content: bytes) -> None:
    """A file with any other content does not count as an example."""
    assert not is_example(content)
