"""Lists the controllers that the leader runs. A standby replica does not import them."""

from __future__ import annotations

from weaveipam.controller import (
    daemon_check,
    ipam_claims,
    network_policies,
    stateful_sets,
    unserved,
    virtual_machines,
)
from weaveipam.controller.machine_claims import controller as machine_claims
from weaveipam.controller.manager import Manager
from weaveipam.controller.network_instances import controller as network_instances
from weaveipam.controller.nodes import controller as nodes
from weaveipam.controller.nodes import network_condition
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.secondary_networks import controller as secondary_networks
from weaveipam.controller.services import controller as services
from weaveipam.controller.settings import Settings


def register(manager: Manager, settings: Settings) -> None:
    """
    Registers the leader's controllers.

    With `only_claims`, the leader resigns if its daemon stays unready.
    """
    machine_claims.register(manager, settings.address_spaces)
    network_instances.register(manager, is_private=settings.only_claims)
    unserved.register(manager)
    if settings.only_claims:
        daemon_check.register(manager)
    else:
        nodes.register(manager, settings.grace_s, settings.outside)
        pools.register(manager, pod_network=settings.pod_network)
        ipam_claims.register(manager)
        stateful_sets.register(manager)
        virtual_machines.register(manager)
        services.register(manager)
        if settings.pod_network:
            network_condition.register(manager)
            network_policies.register(manager)
        if settings.secondary_networks:
            secondary_networks.register(manager)
