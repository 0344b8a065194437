"""
Types that several responses share, and the error response.

The docstrings of the `TypedDict` classes become the descriptions in `openapi.json`.
"""

from typing import Annotated, Any, NamedTuple, NotRequired, TypeAlias, TypedDict

from weaveipam.config import pool_definition


class OneOf(NamedTuple):
    """An annotation that lists a type's allowed values in the OpenAPI schema."""

    values: tuple[str | int, ...]


class Format(NamedTuple):
    """An annotation that sets the `format` of a string in the OpenAPI schema."""

    name: str


class Named(NamedTuple):
    """An annotation that refers to an OpenAPI schema from another source, such as the pool settings table."""

    name: str


Time: TypeAlias = Annotated[str, Format("date-time")]
Family: TypeAlias = Annotated[int, OneOf((4, 6))]
MemberState: TypeAlias = Annotated[str, OneOf(("alive", "suspect", "dead", "left"))]
PoolDefinition: TypeAlias = Annotated[pool_definition.PoolDefinition, Named("PoolDefinition")]
Dns: TypeAlias = Annotated[pool_definition.DnsDefinition, Named("Dns")]
Route: TypeAlias = Annotated[pool_definition.RouteDefinition, Named("Route")]
OpenApi: TypeAlias = Annotated[dict[str, Any], Named("OpenApi")]


class Identity(TypedDict):
    """The identity of a daemon."""

    name: str
    """The name of the daemon."""
    incarnation: str
    """The daemon's incarnation number, as 16 hexadecimal digits."""


class Place(TypedDict):
    """An address range in one network."""

    network: str
    """The name of the network."""
    family: Family
    """The address family."""
    range: str
    """The address range."""
    size: int
    """The number of addresses."""


class DaemonState(TypedDict):
    """Whether this daemon is ready, and which cluster it belongs to."""

    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    why_not_ready: str
    """Why the daemon is not ready. Empty if it is ready."""
    cluster_id: str
    """The cluster's ID, as 16 hexadecimal digits. Empty until the cluster has formed."""
    members_alive: int
    """The number of live members, including this daemon."""
    members_total: int
    """The number of members, including this daemon."""


class Refusal(TypedDict):
    """
    An error, as a problem document (RFC 9457).

    Clients should match on `type` and `cause`, because the wording of `detail` can change.
    """

    type: str
    """The type of the error. Each error response lists its possible types."""
    title: str
    """A human-readable summary of the error."""
    status: int
    """The HTTP status code."""
    detail: str
    """A human-readable explanation of the cause and the fix."""
    # `$causes` is a placeholder, which `tools/openapi` replaces with a description of each cause.
    cause: NotRequired[str]
    """$causes Later releases may add causes."""
    subject: NotRequired[str]
    """The member, address or pool that `cause` refers to."""
    errors: NotRequired[list[str]]
    """All errors in the configuration, if a reload failed."""
