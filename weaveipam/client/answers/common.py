"""Parts of several answers, and the refusal."""

from typing import Annotated, Any, NamedTuple, NotRequired, TypeAlias, TypedDict


class OneOf(NamedTuple):
    """The values that the schema allows."""

    values: tuple[str | int, ...]


class Format(NamedTuple):
    """The format of a string in the schema."""

    name: str


class Named(NamedTuple):
    """The name of a schema that has another source, such as the table of the settings of pools."""

    name: str


Time: TypeAlias = Annotated[str, Format("date-time")]
Family: TypeAlias = Annotated[int, OneOf((4, 6))]
MemberState: TypeAlias = Annotated[str, OneOf(("alive", "suspect", "dead", "left"))]
PoolDefinition: TypeAlias = Annotated[dict[str, Any], Named("PoolDefinition")]
Dns: TypeAlias = Annotated[dict[str, Any], Named("Dns")]
Route: TypeAlias = Annotated[dict[str, Any], Named("Route")]
OpenApi: TypeAlias = Annotated[dict[str, Any], Named("OpenApi")]


class Identity(TypedDict):
    """A daemon."""

    name: str
    """The name of the daemon."""
    incarnation: str
    """The number of its identity: 16 hexadecimal digits."""


class Place(TypedDict):
    """Addresses of one network."""

    network: str
    """The network."""
    family: Family
    """The address family."""
    range: str
    """The addresses."""
    size: int
    """How many they are."""


class DaemonState(TypedDict):
    """Whether this daemon is ready, and in which cluster."""

    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    why_not_ready: str
    """The reason for which the daemon waits, or empty."""
    cluster_id: str
    """16 hexadecimal digits. Empty before there is a cluster."""
    members_alive: int
    """Including this daemon."""
    members_total: int
    """Including this daemon."""


class Refusal(TypedDict):
    """A problem document (RFC 9457). Decide by `type` and `cause`. The wording of `detail` can change."""

    type: str
    """The kind of error. Each status lists its types."""
    title: str
    """The same for people."""
    status: int
    """The status of the answer."""
    detail: str
    """A sentence with the cause and its remedy."""
    cause: NotRequired[str]
    """$causes Later releases can have more."""
    subject: NotRequired[str]
    """The subject of `cause`."""
    errors: NotRequired[list[str]]
    """After a reload: all errors of the configuration."""
