"""Keys under which the daemon itself allocates."""

from __future__ import annotations

from weaveipam.core.protocol.keys import is_node_key


def test_a_node_knows_its_own_keys() -> None:
    """Keys of a node with a longer name, and of pods, are not this node's."""
    assert is_node_key("routes/node-1/ipv4", "node-1")
    assert not is_node_key("routes/node-10/ipv4", "node-1")
    assert not is_node_key("cni/pods/4f2a/eth0", "node-1")
