"""A minimal Docker Engine API client, which lists networks and containers, and starts containers."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from http import HTTPStatus
from ipaddress import ip_interface
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

import aiohttp

from weaveipam.client.results import IPAddress
from weaveipam.errors import REPORT_BUG
from weaveipam.integrations.docker.errors import EngineError

TIMEOUT_S = 10.0
START_TIMEOUT_S = 300.0
"""
Timeout in seconds for requests that wait for containers to start.

At startup, dockerd accepts connections immediately, but responds only after it has started its containers.
"""
_KEEPALIVE_S = 86_400.0
_BUILT_IN_DRIVERS = frozenset({"default", "null"})
_DOCKER_29_API = 1, 52


class Endpoint(NamedTuple):
    """One address of a container's interface."""

    address: IPAddress
    mac: str


class IpamConfig(NamedTuple):
    """The IPAM options of one subnet, as passed to `docker network create`."""

    subnet: str
    gateway: IPAddress | None
    auxiliary: tuple[IPAddress, ...]


class Network(NamedTuple):
    """A Docker network."""

    name: str
    ipam_driver: str
    options: Mapping[str, str]
    configs: tuple[IpamConfig, ...]
    endpoints: Mapping[Endpoint, str]
    """The container name for each endpoint in the network."""
    is_template: bool
    """Whether the network was created with `--config-only`."""
    has_implicit_gateway: bool
    """Whether a subnet has a gateway even if dockerd shows none."""


class Engine:
    """
    A single connection to dockerd. It must be created in a running event loop.

    Only `connect` opens the connection, because systemd starts a stopped dockerd as soon as a process
    connects to its socket.
    """

    def __init__(self, socket: Path, pidfile: Path) -> None:
        self._socket = socket
        self._pidfile = pidfile
        self._is_connected = False
        self._may_connect = False
        self._version: Any = None
        hooks = aiohttp.TraceConfig()
        hooks.on_connection_create_start.append(self._before_connecting)
        connector = aiohttp.UnixConnector(str(socket), limit=1, keepalive_timeout=_KEEPALIVE_S)
        self._session = aiohttp.ClientSession(connector=connector, trace_configs=[hooks])

    async def aclose(self) -> None:
        """Closes the connection."""
        await self._session.close()

    def note_restart(self) -> None:
        """Makes the next `connect` reconnect, because dockerd may have closed the current connection."""
        self._is_connected = False

    async def connect(self) -> None:
        """Connects to dockerd if necessary, and waits until it responds. Raises EngineError."""
        if self._is_connected:
            return
        if not self._pidfile.exists():
            raise EngineError(f"there is no {self._pidfile}. If dockerd runs, set --docker-pidfile")
        self._may_connect = True
        try:
            self._version = await self._get("/version", START_TIMEOUT_S)
        finally:
            self._may_connect = False
        self._is_connected = True

    async def networks(self) -> list[Network]:
        """
        Returns the Docker networks that use an IPAM plugin, whether this one or another.

        Raises:
            EngineError: the request failed, or there is no connection. The method does not wait for one.
        """
        if not self._is_connected:
            raise EngineError("there is no connection to dockerd")
        try:
            # The list omits containers, so each network has to be inspected separately.
            documents = [
                await self._get(f"/networks/{summary['Id']}", may_be_gone=True)
                for summary in await self._get("/networks")
                if summary["IPAM"]["Driver"] not in _BUILT_IN_DRIVERS
            ]
            api_version = tuple(map(int, self._version["ApiVersion"].split(".")))
            return [_parse_network(document, api_version) for document in documents if document is not None]
        except (KeyError, TypeError, ValueError) as error:  # containers must still get addresses
            raise EngineError(f"cannot read dockerd's networks: {error!r}. Please {REPORT_BUG}") from None

    async def failed_restarts(self, networks: Sequence[str]) -> dict[str, str]:
        """
        Returns the last error of each stopped container with a restart policy, by container name.

        Only containers in the given Docker networks are included. Raises EngineError.
        """
        filters = quote(json.dumps({"status": ["exited"], "network": networks}))
        errors = {}
        try:
            for summary in await self._get(f"/containers/json?all=1&filters={filters}"):
                container = await self._get(f"/containers/{summary['Id']}/json", may_be_gone=True)
                if container is not None and container["HostConfig"]["RestartPolicy"]["Name"] not in {
                    "",
                    "no",
                }:
                    errors[container["Name"].lstrip("/")] = container["State"].get("Error", "")
        except (KeyError, TypeError) as error:
            raise EngineError(f"cannot read dockerd's containers: {error!r}. Please {REPORT_BUG}") from None
        return errors

    async def start(self, name: str) -> str:
        """Starts a container, and returns dockerd's error message, or "" on success. Raises EngineError."""
        async with self._request("POST", f"/containers/{name}/start", START_TIMEOUT_S) as response:
            text = await response.text()
            return "" if response.ok else text.strip()

    async def _before_connecting(self, *_arguments: object) -> None:
        if not self._may_connect:
            raise aiohttp.ClientError("dockerd has closed the connection")

    async def _get(self, path: str, timeout_s: float = TIMEOUT_S, *, may_be_gone: bool = False) -> Any:
        async with self._request("GET", path, timeout_s) as response:
            document = await response.json()
            if may_be_gone and response.status == HTTPStatus.NOT_FOUND:
                return None
            response.raise_for_status()
            return document

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, timeout_s: float
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        timeout = aiohttp.ClientTimeout(total=timeout_s)
        try:
            async with self._session.request(method, f"http://localhost{path}", timeout=timeout) as response:
                yield response
        except (aiohttp.ClientError, TimeoutError, ValueError) as error:
            self._is_connected = False
            why = str(error) or f"no response within {timeout_s:g} s"
            raise EngineError(f"{self._socket}: {why}. If dockerd runs, check --docker-socket") from None


def _parse_network(document: Mapping[str, Any], api_version: tuple[int, ...]) -> Network:
    ipam = document["IPAM"]
    configs = tuple(
        IpamConfig(
            config["Subnet"],
            ip_interface(config["Gateway"]).ip if config.get("Gateway") else None,
            tuple(ip_interface(text).ip for text in (config.get("AuxiliaryAddresses") or {}).values()),
        )
        for config in ipam.get("Config") or ()
        if config.get("Subnet")
    )
    endpoints = {
        Endpoint(ip_interface(container[field]).ip, container.get("MacAddress", "")): container.get(
            "Name", ""
        )
        for container in (document.get("Containers") or {}).values()
        for field in ("IPv4Address", "IPv6Address")
        if container.get(field)
    }
    options, is_template = ipam.get("Options") or {}, bool(document.get("ConfigOnly"))
    is_implicit = api_version < _DOCKER_29_API or document["Driver"] not in {"macvlan", "ipvlan"}
    return Network(document["Name"], ipam["Driver"], options, configs, endpoints, is_template, is_implicit)
