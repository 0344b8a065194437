"""
The interface through which the controller gets Service addresses from an external IPAM.

Messages and exception names call the external IPAM an *address manager*. The operations are those of PureLB's
external service groups, and they are implemented for gRPC servers (`grpc.external`) and for NetBox
(`netbox.reserved`).
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ring.address import Family
from weaveipam.errors import WeaveipamError


class ManagerError(WeaveipamError):
    """A call to the address manager failed. The message gives the reason and the remedy."""


class FullError(ManagerError):
    """The address manager currently has no free address."""


class ManagerUnavailableError(ManagerError):
    """The address manager did not respond or had an internal error. It may have executed the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AddressRequest:
    """A Service's request for addresses."""

    service: str
    """The Service, as `NAMESPACE/NAME`."""
    sharing_key: str = ""
    addresses: Sequence[str] = ()
    """The specific addresses to allocate. If empty, the Service needs one of each family in `families`."""
    families: Sequence[Family] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """The utilization of an address manager's pool."""

    used: Mapping[Family, int] = field(default_factory=dict)
    sizes: Mapping[Family, int] | None = None
    """The pool's capacity per address family, or None if the address manager does not know it."""
    ranges: Sequence[str] = ()
    """Human-readable descriptions of the pool's address ranges."""


class ExternalIpam(ABC):
    """
    One pool of an external address manager.

    Every call is idempotent, has a timeout, and raises `ManagerError` if it fails.
    """

    @abstractmethod
    async def allocate(self, request: AddressRequest) -> Sequence[str]:
        """
        Allocates the requested addresses, and returns them without prefix lengths.

        A Service keeps the addresses that it already has. If the call fails, some new addresses can remain
        allocated to the Service, for example because the rollback failed too. Repeating the call reuses them,
        and `release` frees them.
        """

    @abstractmethod
    async def release(self, service: str, address: str | None = None) -> None:
        """Releases one address of a Service, or all of its addresses if `address` is None."""

    @abstractmethod
    async def usage(self) -> Usage:
        """Returns the pool's utilization."""

    async def holders(self) -> Mapping[str, Sequence[str]]:
        """Returns this cluster's allocated addresses by Service, or an empty mapping if unsupported."""
        return {}

    @abstractmethod
    async def close(self) -> None:
        """Closes all connections."""
