"""The pledges in the ledger stay small, and are compatible with those that daemons of 0.5.0 write."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.pool_definition import holds_services
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import address_set
from weaveipam.controller.services.pledges import Pledger, Pledges
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES
from weaveipam.kube.service_ledger import Ledger, withdrawn_data

LAN, DMZ = "192.0.2.0/28", "198.51.100.0/28"
A, B = Pledger.of("a", f"{1:016x}"), Pledger.of("b.example.org", f"{2:016x}")
OWN_KEY_OF_B = {"pledge.b.example.org.0000000000000002": "0123456789abcdef", "ranges.0123456789abcdef": LAN}
"""A pledge as a daemon of 0.5.0 writes it."""


def written(ledger: Ledger, pledges: Pledges) -> Ledger:
    """The ledger after the controller's merge patch."""
    merged = {**ledger.data, **pledges.changes_to(ledger)}
    return Ledger({key: value for key, value in merged.items() if value is not None})


def ledger_of(*pledgers: Pledger) -> Ledger:
    """A ledger in which these daemons have pledged both ranges."""
    pledges = Pledges({})
    for pledger in pledgers:
        pledges.put(pledger, [LAN, DMZ])
    return written(Ledger({"unrecorded": "192.0.2.1"}), pledges)


def test_five_thousand_pledges_take_less_than_50_kb() -> None:
    """The size does not depend on the names of the nodes, and pledges that were only read need no write."""
    pledgers = [Pledger.of(f"ip-10-0-{n}.eu-west-1.compute.internal", f"{n:016x}") for n in range(5000)]

    ledger = ledger_of(*pledgers)

    pledges = Pledges.read(ledger)
    assert sum(len(key) + len(value) for key, value in ledger.data.items()) < 50_000
    assert (address_set([LAN, DMZ]), {}) == (pledges.common_to(pledgers), pledges.changes_to(ledger))


def test_a_new_identity_has_no_pledge() -> None:
    """A daemon that has lost its disk may now run outside Kubernetes, so it must be asked again."""
    pledges, successor = Pledges.read(ledger_of(A, B)), Pledger.of("a", f"{3:016x}")

    assert not any(pledges.common_to([successor, B]).values())
    assert [successor] == pledges.lacking([successor, B], address_set([LAN]))


def test_the_own_key_of_a_daemon_takes_precedence_until_the_daemon_is_asked() -> None:
    """The own key is newer than any group, because only a rollback has written both."""
    ledger = Ledger({**ledger_of(A, B).data, **OWN_KEY_OF_B})
    pledges = Pledges.read(ledger)
    assert address_set([LAN]) == pledges.common_to([A, B])

    pledges.put(B, [LAN, DMZ])

    assert ledger_of(A, B) == written(ledger, pledges)


def test_a_withdrawal_narrows_every_pledge_permanently() -> None:
    """The range counts neither before nor after the controller has deleted the withdrawal."""
    ledger = Ledger({**ledger_of(A).data, **OWN_KEY_OF_B, **withdrawn_data(["192.0.2.0/29"])})

    after = written(ledger, Pledges.read(ledger))

    assert ([], ["192.0.2.1"]) == (after.withdrawn, after.unrecorded)
    for pledges in map(Pledges.read, (ledger, after)):
        assert address_set(["192.0.2.8/29", DMZ]) == pledges.common_to([A])
        assert address_set(["192.0.2.8/29"]) == pledges.common_to([B])


@pytest.mark.parametrize("settings", [{}, {"services": "local"}, {"labels": dict([MANAGED_BY_SERVICES])}])
def test_the_controller_and_the_daemons_agree_on_the_service_pools(settings: dict[str, Any]) -> None:
    """Otherwise the controller could rely on a pledge for a pool that the daemons do not guard."""
    pool = parse_pool({"name": "lan", "ranges": [LAN], **settings})

    assert pool.holds_services == holds_services(pool_table(pool))
