"""When sessions count as down, and which addresses that affects."""

from __future__ import annotations

from ipaddress import ip_address
from itertools import product

from support.bgp import POOL, V4, V6, guide_objects
from weaveipam.config.pools import parse_pool
from weaveipam.daemon.kubernetes.bgp.health import GRACE_S, Health, Observation
from weaveipam.daemon.kubernetes.bgp.templates import read_template
from weaveipam.daemon.kubernetes.services.model import Advertising
from weaveipam.kube import frr

TEMPLATE = read_template(guide_objects()["FRRConfiguration"])
WANTED = Advertising(frozenset({V4, V6}), (parse_pool(POOL),))
ROUTER_V6 = "fd30-0000-0000-0000-0000-0000-0000-0100"


def seen(states: dict[str, str]) -> Observation:
    """An up-to-date copy of the guide's template, and the state of each peer."""
    assert TEMPLATE
    spec = TEMPLATE.spec_for("a", [ip_address(V4), ip_address(V6)])
    items = [{"status": {"peer": peer, "bgpStatus": state}} for peer, state in states.items()]
    return Observation([TEMPLATE], [{"spec": spec}], items)


def test_a_session_is_down_after_the_grace_period() -> None:
    """A new session looks down until FRR-K8s polls again. Only its own IP version is affected."""
    health, half = Health("a"), seen({"172.30.0.100": "Active", ROUTER_V6: "Established"})

    health.update(WANTED, half, 0)
    assert (health.findings, health.faults, health.due_at) == ((), (), GRACE_S)

    health.update(WANTED, half, GRACE_S)
    assert [(it.kind, it.subject) for it in health.findings] == [("bgp-session-down", "172.30.0.100")]
    assert [(it.version, it.effect) for it in health.faults] == [(4, "broken")]

    health.update(WANTED, seen({"172.30.0.100": "Established", ROUTER_V6: "Established"}), GRACE_S + 1)
    assert (health.findings, health.faults) == ((), ())


def test_missing_states_mean_that_frr_k8s_does_not_run() -> None:
    """FRR-K8s has no state for a session that it has not loaded."""
    health = Health("a")
    for now in (0, GRACE_S):
        health.update(WANTED, seen({}), now)

    assert ["reports no BGP session" in it.detail for it in health.findings] == [True, True]


def test_sessions_that_cannot_be_read_are_unknown() -> None:
    """The warning names neither a node nor a peer, so that `check --all` shows it once."""
    first, second = Health("a"), Health("b")
    for health, now in product((first, second), (0, GRACE_S)):
        health.update(WANTED, seen({})._replace(session_states=None), now)

    assert ([it.kind for it in first.findings], first.faults) == (["bgp-status-unknown"], ())
    assert first.findings == second.findings


def test_the_states_of_a_dead_frr_do_not_count() -> None:
    """FRR-K8s keeps the last state while it cannot ask FRR."""
    health, stale = Health("a"), seen({"172.30.0.100": "Established", ROUTER_V6: "Established"})
    for now in (0, GRACE_S):
        health.update(WANTED, stale._replace(is_frr_down=True), now)

    assert ["FRR is not running" in it.detail for it in health.findings] == [True, True]
    assert [it.effect for it in health.faults] == ["broken", "broken"]


def test_only_the_container_of_frr_shows_that_frr_is_down() -> None:
    """The sessions survive the failure of the pod's other containers, or of MetalLB's own FRR."""

    def is_down(**is_ready: bool) -> bool:
        statuses = [{"name": name, "ready": value} for name, value in is_ready.items()]
        return frr.is_down_in({"status": {"containerStatuses": statuses}})

    assert is_down(controller=True, frr=False)
    assert not any((is_down(), is_down(controller=False, frr=True), is_down(speaker=True, frr=False)))


def test_a_refused_copy_affects_only_new_addresses() -> None:
    """The stored copy keeps working."""
    health, wanted = Health("a"), WANTED._replace(addresses=frozenset({V4, V6, "198.51.100.8"}))

    health.update(wanted, seen({})._replace(refusals={"routed-a": "the webhook says no. Really"}), 0)

    assert [it.kind for it in health.findings] == ["bgp-copy-refused"]
    assert [(it.effect, set(it.addresses)) for it in health.faults] == [("selective", {"198.51.100.8"})]


def test_during_a_failure_only_what_frr_runs_is_advertised() -> None:
    """FRR may have applied all, some or none of the copy, and a new daemon cannot remember which."""
    health, failed = Health("a"), seen({})._replace(failure="failed: secret router not found")

    health.update(WANTED, failed._replace(running=WANTED.addresses), 0)
    assert list(health.faults) == []
    health.update(WANTED, failed._replace(running={V4}), 1)

    assert ["secret router not found" in it.detail for it in health.findings] == [True]
    assert [it.version for it in health.faults] == [6]
