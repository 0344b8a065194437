"""
Our firewall rules cannot bypass those of a NetworkPolicy enforcer, in a real kernel.

The enforcer's rules are laid out like kube-router's: a jump at the top of FORWARD, to a chain that rejects
denied packets. Allowed packets return here, so that they also need our rule to pass the chain's policy.
"""

from __future__ import annotations

import io
import shutil
import socket
from functools import partial
from ipaddress import ip_address, ip_network

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.firewall.chains import FORWARD, Pods
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs, remove_rules
from weaveipam.routing.kernel.iptables import VARIANTS, Iptables
from weaveipam.routing.model import Port
from weaveipam.system.log import PlainLog

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(
        not all(shutil.which(f"iptables-{variant}") for variant in VARIANTS),
        reason="a variant of iptables is missing",
    ),
]

ALLOWED, DENIED = 8080, 8081
SERVERS = {4: "172.30.1.1", 6: "fd30:1::1"}
PREFIXES = (ip_network("172.30.0.0/16"), ip_network("fd30::/16"))
NEEDS = FirewallInputs(
    PREFIXES,
    Pods(PREFIXES, by_device=True),
    closed=(Port("tcp", 6783),),
    services={ip_address("192.0.2.200"): [Port("tcp", 80)]},
)
"""All chains that a forwarded packet can pass."""
ENFORCER = f"""*filter
:FORWARD DROP [0:0]
:ENFORCER - [0:0]
-I FORWARD 1 -j ENFORCER
-A ENFORCER -p tcp --dport {DENIED} -j REJECT --reject-with tcp-reset
COMMIT
"""


def connects(client: str, server: str, address: str, port: int) -> bool:
    """Whether a connection to a listening port succeeds. False if it is rejected; a timeout is an error."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with within(server, lambda: socket.create_server(("", port), family=family)):
        try:
            within(client, lambda: socket.create_connection((address, port), PATIENCE_S)).close()
        except ConnectionRefusedError:
            return False
    return True


@pytest.mark.slow
@pytest.mark.parametrize("variant", VARIANTS)
@pytest.mark.parametrize("is_enforcer_first", [True, False])
def test_denied_connections_stay_denied(segments: Segments, variant: str, *, is_enforcer_first: bool) -> None:
    """Denied connections stay denied whichever program starts first, and after our rules are restored."""
    node, client, server = segments.switch, segments.add("client", 0, 1), segments.add("server", 1, 1)
    iptables = Iptables(variant)
    within(node, lambda: iptables.restore(4, "*mangle\n:KUBE-KUBELET-CANARY - [0:0]\nCOMMIT\n"))

    def start_routes() -> None:
        log = PlainLog("json", Level.INFO, io.StringIO())
        within(node, lambda: Firewall(masquerade=True, forward_accept=True, log=log).reconcile(NEEDS))
        assert [] == list(log.standing())

    def start_enforcer() -> None:
        for version in SERVERS:
            within(node, partial(iptables.restore, version, ENFORCER))

    def delete_jumps() -> None:
        for version in SERVERS:
            assert iptables.run(version, ["-D", "FORWARD", "-j", FORWARD]) is not None

    def assert_enforced() -> None:
        for address in SERVERS.values():
            assert [True, False] == [connects(client, server, address, port) for port in (ALLOWED, DENIED)]

    for start in (start_enforcer, start_routes) if is_enforcer_first else (start_routes, start_enforcer):
        start()
    assert_enforced()
    for damage in (delete_jumps, remove_rules):
        within(node, damage)
        start_routes()
        assert_enforced()
