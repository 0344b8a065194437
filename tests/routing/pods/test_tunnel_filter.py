"""Whose packets the tunnel's filter lets through, in a real kernel."""

from __future__ import annotations

import socket
from functools import partial
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from support.mutation import Mutation
from support.patience import PATIENCE_S
from weaveipam.routing.check.tunnel_admission import PATIENCE_S as CLAIM_PATIENCE_S
from weaveipam.routing.check.tunnel_admission import Admission
from weaveipam.routing.model import TRACEROUTE_PORT
from weaveipam.routing.pods import tunnel_filter
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_filter import NONCE_BYTES, FilterPlan, TunnelFilter
from weaveipam.routing.pods.tunnel_peers import mac_of

pytestmark = pytest.mark.root

TUNNEL = TunnelPlan(node=ip_address("172.30.0.1"), mtu=1450, vni=87, port=6785)
PLAN = FilterPlan(TUNNEL, b"n" * NONCE_BYTES)
MEMBER = TUNNEL.node + 1


def datagram(ttl: int) -> bytes:
    """Returns the VXLAN payload of a UDP packet to the traceroute port, in the name of `MEMBER`."""
    vxlan, ethernet = bytes([8, 0, 0, 0, 0, 0, TUNNEL.vni, 0]), bytes(6) + mac_of(MEMBER) + b"\x08\x00"
    header = bytes([0x45, 0, 0, 28, 0, 0, 0x40, 0, ttl, socket.IPPROTO_UDP]) + bytes(10)
    return vxlan + ethernet + header + bytes(2) + TRACEROUTE_PORT.to_bytes(2) + bytes(4)


def passes(sender: str, host: str) -> bool:
    """Whether an ordinary packet arrives. A probe follows it, which must arrive in any case."""
    with (
        within(sender, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as client,
        within(host, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as server,
    ):
        server.bind(("", TUNNEL.port))
        server.settimeout(PATIENCE_S)
        for ttl in (64, 1):
            client.sendto(datagram(ttl), (str(TUNNEL.node), TUNNEL.port))
        return server.recv(128) == datagram(64)


def test_a_removed_member_can_send_only_probes(segments: Segments, host: str) -> None:
    """Its address leaves the admitted set, and a packet that could reach a pod is no probe."""
    sender, admission, table = segments.add("two", 0, 2), Admission(), TunnelFilter()
    for members in ({}, {"two": MEMBER}, {}):
        admission.set_owners(members)
        within(host, lambda: table.apply(PLAN, admission.admitted(4), 0))
        assert passes(sender, host) == bool(members)


def test_a_claim_without_a_proof_admits_nobody(segments: Segments, host: str) -> None:
    """A stranger that sends in the name of a member that is down stays out, and is reported."""
    stranger, admission, table = segments.add("stranger", 0, 9), Admission(), TunnelFilter()
    admission.set_owners({"two": MEMBER})
    for now in (0, 1, CLAIM_PATIENCE_S):
        within(host, partial(table.apply, PLAN, admission.admitted(4), now))
        assert not passes(stranger, host)
        assert {"two"} == admission.run_round(*within(host, table.read_sightings), None, now)

    (problem,) = admission.problems(CLAIM_PATIENCE_S)
    assert "from 172.30.0.9 instead of 172.30.0.2, and no probe confirms that" in problem.detail


DEFECTS = {
    "address-stays-admitted": Mutation(TunnelFilter.apply, "_elements(self._admitted - admitted)", "[]"),
    "probe-has-any-ttl": Mutation(
        tunnel_filter._is_probe, "bytes([0x40, 0, 1, socket.IPPROTO_UDP])", "bytes([0x40, 0])"
    ),
}


@pytest.mark.parametrize("defect", DEFECTS.values(), ids=DEFECTS)
def test_a_planted_defect_is_found(segments: Segments, host: str, defect: Mutation) -> None:
    """The test above fails if the filter is wrong."""
    with defect.applied(), pytest.raises(AssertionError):
        test_a_removed_member_can_send_only_probes(segments, host)


CLAIM_AS_PROOF = {
    "in-the-decision": Mutation(
        Admission.run_round, "self._note_proofs(proofs, members)", "self._note_proofs(claims, members)"
    ),
    "in-the-kernel": Mutation(tunnel_filter._definition, "sighted(_CLAIMS)", "sighted(_PROOFS)"),
}


@pytest.mark.parametrize("defect", CLAIM_AS_PROOF.values(), ids=CLAIM_AS_PROOF)
def test_a_claim_that_counts_as_a_proof_is_found(segments: Segments, host: str, defect: Mutation) -> None:
    """The test of claims fails if the sender of one is admitted."""
    with defect.applied(), pytest.raises(AssertionError):
        test_a_claim_without_a_proof_admits_nobody(segments, host)
