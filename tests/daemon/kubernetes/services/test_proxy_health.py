"""Which addresses leave a node whose kube-proxy has failed, in virtual time."""

from __future__ import annotations

from typing import Any

import pytest

from support.failover import Segment
from weaveipam.core.protocol.fitness import PROXY_DOWN
from weaveipam.daemon.kubernetes.services.proxy_health import DOWN_S, STUCK_S, Response
from weaveipam.kube.service_status import Announced

pytestmark = [pytest.mark.slow, pytest.mark.computes]

MOVED_S = DOWN_S + 10


def proxied(names: str = "abc") -> Segment:
    """A segment on whose nodes kube-proxy has been healthy for some time."""
    segment = Segment(names)
    segment.proxies = dict.fromkeys(names, "healthy")
    segment.run(STUCK_S)
    return segment


@pytest.mark.parametrize("response", ["closed", "hung", "stuck"])
@pytest.mark.parametrize("change", [{"backends": 1}, {"ports": ["443/TCP"]}])
def test_an_address_stays_until_its_rules_are_outdated(response: Response, change: dict[str, Any]) -> None:
    """A failed kube-proxy is reported, but only a change to the Service moves the address, and only once."""
    segment = proxied("ab")
    segment.proxies["a"] = response
    segment.change("b", **change)
    segment.run(MOVED_S)
    assert ([], [("a", PROXY_DOWN)]) == (segment.changes, segment.findings())

    segment.change("a", **change)
    segment.run(4)
    assert "b" == segment.holders("a")
    segment.restart("ab")
    segment.proxies["a"] = "healthy"
    segment.run(30)

    assert [("b", "takes"), ("a", "drops")] == [entry[1:3] for entry in segment.changes]
    assert [] == segment.findings()


def test_hidden_backends_count_as_changed() -> None:
    """The address of Cilium's Ingress leaves a dead agent, because its endpoints never show a change."""
    segment = proxied("ab")
    segment.change("a", hides_backends=True)
    segment.run(10)
    segment.proxies["a"] = "closed"
    segment.run(MOVED_S)

    assert "b" == segment.holders("a")


def test_a_change_of_mode_needs_no_new_rules() -> None:
    """An address stays when only the way of announcing it changes."""
    segment = proxied()
    segment.proxies["a"] = "closed"
    segment.change("a", addresses=[Announced(str(segment.addresses["a"]), "layer2")])
    segment.run(MOVED_S)

    assert [] == segment.changes


def test_a_stuck_kube_proxy_admits_it_late() -> None:
    """The change on which kube-proxy got stuck counts, although its checks passed for another minute."""
    segment = proxied()
    segment.change("a", backends=1)
    segment.run(60)
    segment.proxies["a"] = "stuck"
    segment.run(MOVED_S)

    assert segment.holders("a") in {"b", "c"}


def test_missing_rules_move_the_address() -> None:
    """An unchanged Service moves when the rules of a dead kube-proxy are flushed."""
    segment = proxied()
    segment.proxies["a"] = "closed"
    segment.flushed.add("a")
    segment.run(MOVED_S)

    assert segment.holders("a") in {"b", "c"}


def test_a_failing_node_gets_no_new_address() -> None:
    """New and failed-over addresses go to the healthy node, and to a failing one only as the last resort."""
    segment = proxied("abcd")
    segment.proxies.update(a="closed", b="hung")
    segment.run(3)
    segment.add_service("new", "ab")
    segment.endpoints["c"] = "ab"
    segment.power_off("c")
    segment.run(4)
    assert {("d", "takes")} == {change[1:3] for change in segment.changes}
    assert ["d", "d"] == [segment.holders("new"), segment.holders("c")]

    segment.run(10)
    segment.power_off("d")
    segment.run(4)
    assert all(map(segment.holders, segment.addresses))


@pytest.mark.parametrize("order", ["fail change stop", "fail stop change", "stop fail change", "fail stop"])
def test_a_restart_forgets_nothing(order: str) -> None:
    """After a restart beside a dead kube-proxy, the address moves exactly if its Service has changed."""
    segment = proxied()
    for step in order.split():
        if step == "fail":
            segment.proxies["a"] = "closed"
        elif step == "change":
            segment.change("a", backends=1)
        else:
            segment.stop("a")
        segment.run(5)
    segment.start("a")
    segment.run(MOVED_S)

    assert ("change" in order) == (segment.holders("a") in {"b", "c"})
    assert [("a", PROXY_DOWN)] == segment.findings()


def test_a_crash_loop_is_a_failure() -> None:
    """A kube-proxy that passes a check after each start does not count as recovered."""
    segment = proxied()
    segment.change("a", backends=1)
    for _ in range(3):
        segment.proxies["a"] = "closed"
        segment.run(20)
        segment.proxies["a"] = "healthy"
        segment.run(3)

    assert segment.holders("a") in {"b", "c"}


@pytest.mark.parametrize(("gap_s", "backends", "publications"), [(8, 0, 0), (8, 1, 6), (40, 1, 12)])
def test_a_rollout_moves_nothing(gap_s: float, backends: int, publications: int) -> None:
    """Replacing kube-proxy moves and reports nothing. If it is quick, only a changed Service needs gossip."""
    segment = proxied()
    before = segment.publications
    for name in segment.names:
        segment.proxies[name] = "closed"
        segment.change(name, backends=backends)
        segment.run(gap_s)
        assert [] == segment.findings()
        segment.proxies[name] = "healthy"
    segment.run(MOVED_S)

    assert ([], publications) == (segment.changes, segment.publications - before)


def test_nothing_moves_if_all_fail() -> None:
    """If kube-proxy ends everywhere, the addresses stay, and all nodes report it until they are restarted."""
    segment = proxied()
    for name in segment.names:
        segment.proxies[name] = "closed"
        segment.change(name, backends=1)
        segment.run(10)
    segment.run(MOVED_S)
    assert [(name, PROXY_DOWN) for name in segment.names] == segment.findings()

    segment.restart(segment.names)
    segment.run(MOVED_S)
    assert ([], []) == (segment.changes, segment.findings())


def test_the_only_eligible_node_keeps_the_address() -> None:
    """With the traffic policy `Local`, a healthy node without an endpoint is no substitute."""
    segment = proxied()
    segment.proxies["a"] = "closed"
    segment.change("a", is_local=True)
    segment.run(MOVED_S + 60)

    assert [] == segment.changes


@pytest.mark.parametrize("others", ["healthy", "closed"])
@pytest.mark.parametrize("response", ["closed", "hung"])
def test_a_port_that_never_responded_means_nothing(response: Response, others: Response) -> None:
    """A node without a health port keeps its addresses, gets new ones, and is not reported."""
    segment = Segment("ab")
    segment.proxies.update(a=response, b=others)
    segment.flushed.add("a")
    segment.change("a", backends=1)
    segment.run(MOVED_S)
    segment.add_service("new", "a")
    segment.run(5)

    assert ([("a", "takes")], []) == ([change[1:3] for change in segment.changes], segment.findings())


def test_a_remote_address_is_withdrawn_while_it_is_outdated() -> None:
    """A node stops attracting the traffic of a remote address until its kube-proxy works again."""
    segment = proxied("ab")

    def announcers_after(seconds: float) -> str:
        segment.run(seconds)
        return "".join(name for name in "ab" if segment.entry(name, "a")["here"])

    segment.change("a", addresses=[Announced(str(segment.addresses["a"]), "remote")])
    segment.proxies["a"] = "closed"
    assert "ab" == announcers_after(MOVED_S)
    segment.change("a", backends=1)
    assert "b" == announcers_after(1)
    segment.proxies["a"] = "healthy"
    assert "ab" == announcers_after(3)


def test_a_change_before_the_first_failed_check_outlasts_a_restart() -> None:
    """A daemon that stops before it notices the failure still knows which Service is outdated."""
    segment = Segment("ab")
    segment.proxies = dict.fromkeys("ab", "healthy")
    segment.run(5)
    segment.proxies["a"] = "hung"
    segment.change("a", backends=1)
    segment.run(0.001)
    segment.restart("a", 60)

    assert "b" == segment.holders("a")
