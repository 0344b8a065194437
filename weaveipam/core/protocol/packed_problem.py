"""The form of a finding in packets."""

from __future__ import annotations

from typing import NamedTuple

from weaveipam.core.protocol.field_flags import Sentence
from weaveipam.core.protocol.findings import Problem, Reference

_ADVICE_BYTES_MAX = 4096


class PackedProblem(NamedTuple):
    """
    A `Problem` in a packet. Its summary is the part of `detail` that precedes the steps.

    COMPAT(0.13.0, running): that release reads and writes `advice` instead of `steps`.
    """

    kind: str
    detail: Sentence
    subject: str = ""
    causes: tuple[Reference, ...] = ()
    advice: str | None = None
    """The steps as one text. If it is None, 0.13.0 takes the first sentence of `detail` as the summary."""
    pools: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    pods: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    steps: tuple[Sentence, ...] = ()


def pack(it: Problem) -> PackedProblem:
    """Returns a finding in the form that packets have."""
    text = " ".join(it.steps)
    advice = text if len(text.encode()) <= _ADVICE_BYTES_MAX else None
    concerned = it.pools, it.services, it.pods, it.addresses
    return PackedProblem(it.kind, it.detail, it.subject, it.causes, advice, *concerned, it.steps)


def unpack(it: PackedProblem) -> Problem:
    """Returns the finding that a packet contains."""
    steps = it.steps or ((it.advice,) if it.advice else ())
    summary = it.detail.removesuffix(" ".join(("", *steps)))
    return Problem(
        it.kind, summary, it.subject, it.causes, steps, it.pools, it.services, it.pods, it.addresses
    )
