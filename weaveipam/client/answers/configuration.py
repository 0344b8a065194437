"""The answers about options, keys and tokens."""

from typing import Annotated, Any, NotRequired, TypedDict

from weaveipam.client.answers.common import (
    OneOf,
    PoolDefinition,
)


class Option(TypedDict):
    """An option of the daemon."""

    value: Any
    """As in a file. Null: not set."""
    source: Annotated[str, OneOf(("flag", "environment", "file", "default"))]
    """The origin of the value."""
    where: str
    """The flag, variable or file."""


class Configuration(TypedDict):
    """The configuration in force."""

    options: dict[str, Option]
    """By key."""
    pools: list[PoolDefinition]
    """Those of the cluster. Before there is one, those of the configuration."""
    formed: bool
    """Whether there is a cluster."""
    restart: list[str]
    """Options that a reload found changed, and that need a restart."""


class Difference(TypedDict):
    """A setting that changes."""

    key: str
    """Its key."""
    before: Any
    """Its value now."""
    after: Any
    """The new one."""


class PoolOutcome(TypedDict):
    """The result of a reload for one pool."""

    name: str
    """The name of the pool."""
    outcome: Annotated[str, OneOf(("created", "changed", "unchanged", "refused", "unlisted", "ignored"))]
    """The result."""
    detail: str
    """Why it was refused or ignored."""
    changes: NotRequired[list[Difference]]
    """In a dry run: the settings that would change."""


class Reload(TypedDict):
    """The changes of a reload."""

    applied: list[str]
    """Options that are in force now. `keyring`: the key file had other keys."""
    restart: list[str]
    """Options that need a restart."""
    pools: list[PoolOutcome]
    """The result for each pool."""
    dry_run: NotRequired[bool]
    """True in a dry run."""
    options: NotRequired[list[Difference]]
    """In a dry run: the options that would change."""


class Key(TypedDict):
    """A key that encrypts packets. The key itself is never shown."""

    id: str
    """Six hexadecimal digits, or `plain`."""
    used: bool
    """Whether this daemon sends with it."""
    members: list[str]
    """Names of daemons that still send with it."""


class Token(TypedDict):
    """A named token."""

    name: str
    """Unique at this daemon."""
    scope: str
    """`read` or `allocate`."""
    pools: list[str]
    """The pools in which it may allocate and release."""
    created: str
    """When it was created, as in RFC 3339."""
    token: NotRequired[str]
    """The secret. Only the answer to its creation has it."""
