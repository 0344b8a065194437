"""Shows the `layer2` addresses that a host responds for, because they are on none of its interfaces."""

from __future__ import annotations

from weaveipam.routing.kernel.nft_schema import NETDEV
from weaveipam.routing.kernel.own_table import OwnTable
from weaveipam.routing.model import Address
from weaveipam.routing.services.driver.responder import devices_in
from weaveipam.routing.services.driver.responder_rules import TABLE


def read_responding() -> dict[Address, frozenset[int]]:
    """Returns the addresses that the kernel responds for now, each with the indexes of its devices."""
    elements, lease_s = OwnTable(NETDEV, TABLE).read()
    return devices_in(elements) if lease_s else {}
