"""The `weaveipam controller` command, which runs the Kubernetes controller."""

from __future__ import annotations

import asyncio
import os
import sys
from typing import Literal

import click

from weaveipam.cli.common import Failure, common, parse_duration, socket_flag
from weaveipam.cli.flags import log_format_of, log_format_option, parse_endpoint_option
from weaveipam.daemon.lazy_imports import lean_imports
from weaveipam.errors import WeaveipamError


@common(
    "weaveipam controller",
    "weaveipam controller --namespace kube-system --grace 5m",
    remote=False,
)
@click.command()
@click.option(
    "--grace",
    default="60s",
    show_default=True,
    metavar="TIME",
    type=parse_duration,
    help="How long a deleted node's daemon must be unresponsive before it is removed.",
)
@click.option(
    "--outside",
    multiple=True,
    metavar="PATTERN",
    help="Name pattern for daemons outside this Kubernetes cluster, such as db-*. Can be repeated.",
)
@click.option(
    "--only-claims",
    is_flag=True,
    help="Manage only Cluster API and Metal3 claims and network instances, using a dedicated daemon.",
)
@click.option(
    "--pod-network/--no-pod-network",
    default=True,
    help="Clear the NetworkUnavailable condition on nodes, and warn about unenforced NetworkPolicies. "
    "Default: on.",
)
@click.option(
    "--secondary-networks",
    is_flag=True,
    help="Create pools for the ranges of NetworkAttachmentDefinitions.",
)
@click.option(
    "--address-spaces",
    type=click.Choice(["shared", "namespace", "pool"]),
    default="shared",
    show_default=True,
    help="Whether Cluster API and Metal3 pools share one address space, or have one per namespace or per "
    "pool.",
)
@click.option(
    "--namespace",
    metavar="NAME",
    help="Namespace for the controller's resources. Default: the pod's namespace.",
)
@click.option(
    "--http",
    metavar="HOST:PORT",
    callback=parse_endpoint_option,
    help="Serve /healthz on this address. Default: off.",
)
@click.option(
    "--webhook-port",
    type=click.IntRange(1, 65535),
    default=6787,
    show_default=True,
    metavar="PORT",
    help="Port of the admission webhook for Cluster API and Metal3 pools, if the webhook is installed.",
)
@log_format_option
def controller(  # noqa: PLR0913 - one for each option
    *,
    grace: int,
    outside: tuple[str, ...],
    only_claims: bool,
    pod_network: bool,
    secondary_networks: bool,
    address_spaces: Literal["shared", "namespace", "pool"],
    namespace: str | None,
    http: tuple[str, int] | None,
    webhook_port: int,
    log_format: str | None,
) -> None:
    """
    Run the Kubernetes controller for nodes, pools, Services, machines and network instances.

    The controller removes the daemons of deleted nodes so that their addresses are reclaimed, and keeps pools
    in sync with WeavePool resources. With deploy/services, it assigns addresses to Services of type
    LoadBalancer. It also reconciles Cluster API and Metal3 claims and Nephio network instances, if their CRDs
    are installed.

    You can run several replicas, which elect one leader. Each replica needs a daemon on its host, and access
    to the API server through its service account or a kubeconfig. It logs to standard error.

    A daemon is removed once its Node is deleted or tainted with node.kubernetes.io/out-of-service, and the
    daemon has been unresponsive for --grace. Therefore, delete a Node only after its host is powered off.
    """
    # These imports are slow, so they are deferred to keep --help fast.
    with lean_imports():
        from weaveipam.client.endpoint import Endpoint  # noqa: PLC0415 - see above
        from weaveipam.controller.main import run  # noqa: PLC0415 - see above
        from weaveipam.controller.settings import Settings  # noqa: PLC0415 - see above
        from weaveipam.core.protocol.effects import Level  # noqa: PLC0415 - see above
        from weaveipam.daemon.log import Reporter  # noqa: PLC0415 - see above
        from weaveipam.kube.access import from_environment  # noqa: PLC0415 - see above
        from weaveipam.system.clock import Clock  # noqa: PLC0415 - see above
        from weaveipam.system.event_loop import new_event_loop  # noqa: PLC0415 - see above
        from weaveipam.system.signals import until_stopped  # noqa: PLC0415 - see above

    try:
        access = from_environment(os.environ)
        settings = Settings(
            access=access,
            socket=Endpoint.of(socket_flag(), os.environ).path,
            namespace=namespace or access.namespace,
            grace_s=grace,
            outside=outside,
            only_claims=only_claims,
            pod_network=pod_network,
            secondary_networks=secondary_networks,
            address_spaces=address_spaces,
            http=http,
            webhook_port=webhook_port,
        )
        reporter = Reporter(log_format_of(log_format), Level.INFO, sys.stderr)
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(until_stopped(run(settings, reporter, Clock())))
    except WeaveipamError as error:
        raise Failure(str(error)) from None
    except OSError as error:
        raise Failure(
            f"the controller failed: {error}. If it cannot listen on a port, check --http"
        ) from None
