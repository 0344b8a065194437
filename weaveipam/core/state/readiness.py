"""How far a daemon is with its start: whether it serves clients, and may own addresses."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Readiness:
    """Shared by all parts of a daemon."""

    serving: bool = False
    """Whether it answers allocations and states ownership. Before that, clients wait."""
    admitted: bool = False
    """Whether it may request and own addresses. Before that, requests that need more addresses wait."""
    reason: str = "the daemon has just started"
    """Why it does not serve yet, as a sentence for the status. Outdated once it serves."""
