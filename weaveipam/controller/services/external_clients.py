"""
Creates the clients for external IPAMs (NetBox and gRPC servers), and reads the NetBox API tokens.

A PureLB ServiceGroup can get its addresses from an external IPAM instead of listing ranges. `external` uses
these clients to allocate and release the addresses of such a ServiceGroup.
"""

from __future__ import annotations

import base64
import json
import os
from contextlib import suppress

from weaveipam.controller.services.sources import GrpcPool, NetBoxTenant
from weaveipam.integrations.address_manager import ExternalIpam, ManagerError, ManagerUnavailableError
from weaveipam.kube.client import NAMESPACES, Client, Kind, NotFoundError

SECRETS = Kind("secrets")
TOKEN_SECRET, TOKEN_SECRET_KEY = "netbox-client", "user-token"
"""The name of the Secret that contains a NetBox API token, and the token's key in that Secret."""
TOKEN_ENV_VAR = "NETBOX_USER_TOKEN"  # noqa: S105 - a name, not a password
"""The environment variable with the token to use if the controller's own namespace has no such Secret."""


class ExternalIpamClients:
    """A cache with one client for each external IPAM."""

    def __init__(self, client: Client, namespace: str) -> None:
        """Creates an empty cache. `namespace` is the namespace in which the controller runs."""
        self._client = client
        self._namespace = namespace
        self._clients: dict[NetBoxTenant | GrpcPool, ExternalIpam] = {}
        self._tokens: dict[str, str] = {}
        """The NetBox API token for each namespace."""

    async def connect(self, settings: NetBoxTenant | GrpcPool) -> ExternalIpam:
        """
        Returns the client for an IPAM. For NetBox, it first reloads the API token.

        Raises:
            ManagerUnavailableError: the token is missing, or the client cannot be created.
        """
        if isinstance(settings, NetBoxTenant):
            self._tokens[settings.namespace] = await self._read_token(settings.namespace)
        if settings not in self._clients:
            try:
                client = (
                    await self._create_netbox_client(settings)
                    if isinstance(settings, NetBoxTenant)
                    else _create_grpc_client(settings)
                )
            except ManagerError as error:
                raise ManagerUnavailableError(str(error)) from None
            self._clients.setdefault(settings, client)
        return self._clients[settings]

    async def close(self) -> None:
        """Closes all clients."""
        for client in self._clients.values():
            await client.close()

    async def _create_netbox_client(self, settings: NetBoxTenant) -> ExternalIpam:
        from weaveipam.integrations.netbox.reserved import ReservedAddresses  # noqa: PLC0415 - few clusters need it

        # This UID distinguishes clusters that share a tenant, and survives a reinstallation of weaveipam.
        cluster = (await self._client.get(NAMESPACES, "kube-system"))["metadata"]["uid"]
        return ReservedAddresses(
            settings.url,
            settings.tenant,
            lambda: self._tokens[settings.namespace],
            cluster,
            vrf=settings.vrf,
            custom_fields=json.loads(settings.custom_fields),
        )

    async def _read_token(self, namespace: str) -> str:
        """
        Returns the NetBox API token for the ServiceGroups in a namespace.

        A ServiceGroup specifies the URL to which the token is sent, so it must never get the token of another
        namespace.
        """
        token = ""
        with suppress(NotFoundError):
            data = (await self._client.get(SECRETS, TOKEN_SECRET, namespace)).get("data") or {}
            token = base64.b64decode(data.get(TOKEN_SECRET_KEY, "")).decode(errors="replace").strip()
        if not token and namespace == self._namespace:
            token = os.environ.get(TOKEN_ENV_VAR, "").strip()
        if not token:
            raise ManagerUnavailableError(
                "there is no token for NetBox. Create it: "
                f"kubectl -n {namespace} create secret generic {TOKEN_SECRET} "
                f"--from-literal={TOKEN_SECRET_KEY}=TOKEN"
            )
        return token


def _create_grpc_client(settings: GrpcPool) -> ExternalIpam:
    try:
        from weaveipam.integrations.grpc.external import ExternalManager  # noqa: PLC0415 - it needs an extra
    except ImportError:
        message = "external groups need gRPC in the controller. Install it: pip install 'weaveipam[grpc]'"
        raise ManagerError(message) from None
    return ExternalManager(settings.socket, settings.pool)
