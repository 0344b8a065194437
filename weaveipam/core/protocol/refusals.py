"""
The reasons for which a daemon rejects a request.

They have their own module so that clients can import them without loading all request types.
"""

from __future__ import annotations

from enum import StrEnum


class Reason(StrEnum):
    """Why a request was rejected. The values are the `type` of HTTP problem documents, and never change."""

    EXHAUSTED = "exhausted"
    IN_USE = "in-use"
    NOT_OWNER = "not-owner"
    NO_SUCH_POOL = "no-such-pool"
    NOT_READY = "not-ready"
    NOT_FOUND = "not-found"
    CONFLICT = "conflict"
    INVALID = "invalid"
    OVERLOADED = "overloaded"


class Cause(StrEnum):
    """
    A special case of a `Reason`. The values are the `cause` of problem documents, and never change.

    The `subject` of a refusal identifies what its cause refers to.
    """

    UNKNOWN_MEMBER = "unknown-member"
    """
    With `NOT_FOUND`: the daemon does not know a member. The subject is the name from the request.

    A client that removes several members can repeat the request without that member.
    """
    UNUSABLE_ADDRESS = "unusable-address"
    """
    With `INVALID`: the address is excluded, or belongs to another pool or to another node's block.

    The subject is the address or range. The request is otherwise valid, so the client can try another
    address.
    """
    CLUSTER_KEY = "cluster-key"
    """With `NOT_FOUND`: the key is cluster-wide, so another daemon may hold it. There is no subject."""
    FREES_ADDRESSES = "frees-addresses"
    """With `CONFLICT`: a change would free excluded or reserved addresses. The subject is the pool."""
    NODE_LIMIT = "node-limit"
    """With `EXHAUSTED`: this node has reached the `node_limit` of its pools. There is no subject."""
    RANGE_FULL = "range-full"
    """With `EXHAUSTED`: every address of the requested ranges is in use. There is no subject."""
    HELD = "held"
    """With `NOT_READY`: the address is on hold while a backup is restored. The subject is its pool."""
    SERVICE_POOL = "service-pool"
    """
    With `NOT_READY`: a client that is not a Service uses a Service pool for the first time, and must wait.

    The subject is the pool.
    """
