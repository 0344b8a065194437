"""The controller's interface to another address manager. It has the calls of PureLB's external groups."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ring.address import Family
from weaveipam.errors import WeaveipamError

SHARING_LABEL = "weaveipam.io/sharing-key"
"""The label of an allocation that Services share. Its value is their sharing key."""


class ManagerError(WeaveipamError):
    """The manager has refused. The message says why, and what to do."""


class FullError(ManagerError):
    """The manager has no free address now."""


class AbsentError(ManagerError):
    """The manager did not answer, or failed. It may have carried out the request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """The addresses that a Service asks for."""

    service: str
    """`NAMESPACE/NAME`."""
    sharing_key: str = ""
    addresses: Sequence[str] = ()
    """Exactly these. Empty: one of each family in `families`."""
    families: Sequence[Family] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Usage:
    """How full the pool of a manager is."""

    used: Mapping[Family, int] = field(default_factory=dict)
    sizes: Mapping[Family, int] | None = None
    """None: the manager does not know."""
    ranges: Sequence[str] = ()
    """Texts for people."""


class Manager(ABC):
    """
    One pool of another address manager.

    Every call can be repeated, has a time limit, and raises a `ManagerError` if it fails.
    """

    can_list: bool = False
    """Whether `holders` works. Then the controller can repeat a release that was missed."""

    @abstractmethod
    async def allocate(self, wanted: Wanted) -> Sequence[str]:
        """All wanted addresses or none, without prefix lengths. A Service keeps those that it has."""

    @abstractmethod
    async def release(self, service: str, address: str | None = None) -> None:
        """Releases one address of a Service. None: all of them."""

    @abstractmethod
    async def usage(self) -> Usage:
        """Counts the addresses."""

    async def holders(self) -> Mapping[str, Sequence[str]]:
        """The addresses that this cluster has allocated, by Service. It is empty unless `can_list`."""
        return {}

    @abstractmethod
    async def close(self) -> None:
        """Closes all connections."""
