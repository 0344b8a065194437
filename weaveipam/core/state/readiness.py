"""A daemon's startup progress: whether it serves clients yet, and whether it may own addresses."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Readiness:
    """The readiness flags of a daemon. All of its components share one instance."""

    serving: bool = False
    """Whether the daemon serves allocation requests and may change the ring. Until then, clients wait."""
    admitted: bool = False
    """
    Whether the daemon may request and own addresses. Until then, requests that need more addresses wait.
    """
    reason: str = "the daemon has just started"
    """Why the daemon is not serving yet, as a sentence for its status. Meaningless once it is serving."""
    may_be_outdated: bool = False
    """
    Whether the host has booted, and nothing has confirmed since that its disk is current.

    The daemon then allocates only from its boot reserve, and transfers no addresses (see `last_resort`).
    """
    may_lack_votes: bool = False
    """
    Whether the daemon is an elector that may have forgotten its votes, because its disk was rolled back.
    """

    @property
    def trusts_disk(self) -> bool:
        """Whether the daemon is serving, and may rely on its disk for what it owns and has allocated."""
        return self.serving and not self.may_be_outdated

    @property
    def is_unconfirmed(self) -> bool:
        """Whether the daemon is serving, but only from its boot reserve."""
        return self.serving and self.may_be_outdated

    @property
    def can_vouch(self) -> bool:
        """
        Whether the daemon's response can confirm the disk of another host that has booted.

        A new identity has no boot to confirm, but it may have kept a restored disk. So it must first be
        admitted, which needs a quorum.
        """
        return self.admitted and not self.may_be_outdated

    @property
    def voting(self) -> bool:
        """Whether the daemon takes part in decisions, admits members, and stores names."""
        return self.serving and not self.may_lack_votes
