"""The response types for options, encryption keys and tokens."""

from typing import Annotated, Any, NotRequired, TypedDict

from weaveipam.client.responses.common import (
    OneOf,
    PoolDefinition,
)


class Option(TypedDict):
    """An option of the daemon."""

    value: Any
    """The value, as it would be written in a file. Null if the option is not set."""
    source: Annotated[str, OneOf(("flag", "environment", "file", "default"))]
    """The origin of the value."""
    where: str
    """The flag, environment variable or file that set the value."""


class Configuration(TypedDict):
    """The effective configuration."""

    options: dict[str, Option]
    """The options by name."""
    pools: list[PoolDefinition]
    """The cluster's pools, or the configured pools until the cluster has formed."""
    formed: bool
    """Whether the cluster has formed."""
    restart: list[str]
    """The options that changed in a reload, but take effect only after a restart."""


class Difference(TypedDict):
    """A change to a setting."""

    key: str
    """The name of the setting."""
    before: Any
    """The current value."""
    after: Any
    """The new value."""


class PoolOutcome(TypedDict):
    """The result of a reload for one pool."""

    name: str
    """The name of the pool."""
    outcome: Annotated[str, OneOf(("created", "changed", "unchanged", "refused", "unlisted", "ignored"))]
    """What the reload did with the pool."""
    detail: str
    """Why the pool was rejected or ignored."""
    changes: NotRequired[list[Difference]]
    """In a dry run: the settings that would change."""


class Reload(TypedDict):
    """The result of a reload."""

    applied: list[str]
    """The options that have taken effect. Includes `keyring` if the key file has changed."""
    restart: list[str]
    """Options that need a restart."""
    pools: list[PoolOutcome]
    """The result for each pool."""
    dry_run: NotRequired[bool]
    """True in a dry run."""
    options: NotRequired[list[Difference]]
    """In a dry run: the options that would change."""


class Key(TypedDict):
    """A gossip encryption key. The key itself is never shown."""

    id: str
    """The key's ID, as six hexadecimal digits, or `plain` for no encryption."""
    used: bool
    """Whether this daemon encrypts with this key."""
    members: list[str]
    """The daemons that still encrypt with this key."""


class Token(TypedDict):
    """A named API token."""

    name: str
    """The token's name, which is unique on this daemon."""
    scope: str
    """`read` or `allocate`."""
    pools: list[str]
    """The pools in which the token may allocate and release addresses."""
    created: str
    """When the token was created, in RFC 3339 format."""
    token: NotRequired[str]
    """The secret. It is returned only when the token is created."""
