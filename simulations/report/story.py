"""Tells what happened in a run, as sentences and table rows that the summary and the HTML report share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from simulations.report.formatting import count, duration, node_names, noun
from simulations.simulator.outcome import Outcome, Phase, Side

COLUMNS = ("phase", "length", "side", "served", "refused", "longest wait", "ran out after")
"""The headings of the cells in `phase_rows`."""
TEXT_COLUMNS = frozenset({"phase", "side"})
FINAL_CHECK = "The final check exhausts the pool on purpose, to detect leaks."
SHORTAGES_MAX = 3
"""The most sides for which a sentence says when they ran out of addresses."""


def phase_rows(phase: Phase) -> Iterator[tuple[str, ...]]:
    """Yields one table row for each side of a phase."""
    head = phase.title, duration(phase.seconds)
    for side in phase.sides:
        refused = sum(side.refused.values())
        wait = duration(side.longest_wait_seconds) if side.longest_wait_seconds else ""
        ran_out_at = None if phase.part == "final-check" else side.ran_out_at
        ran_out = "" if ran_out_at is None else duration(ran_out_at - phase.at)
        yield *head, node_names(side.nodes) or "all", count(side.served), count(refused), wait, ran_out
        head = "", ""


def has_expected_refusals(phases: Iterable[Phase]) -> bool:
    """Returns whether the table needs the explanation `FINAL_CHECK`."""
    return any(side.refused for phase in phases if phase.part == "final-check" for side in phase.sides)


def scenario_sides(outcome: Outcome) -> list[Side]:
    """Returns the sides of all phases except the formation and the final check."""
    return [side for phase in outcome.phases if phase.part == "scenario" for side in phase.sides]


def describe_clients(outcome: Outcome) -> str:
    """Says whether any pod had to wait during the scenario, and where the addresses ran out."""
    sides = scenario_sides(outcome)
    if not any(side.served or side.refused for side in sides):
        return "No pod requested an address." if sides else ""
    delayed, unserved = sum(side.delayed for side in sides), sum(side.unserved for side in sides)
    longest = duration(max(side.longest_wait_seconds for side in sides))
    if not delayed:
        return f"No pod had to wait. The slowest got its address in {longest}."
    sentences = []
    if delayed > unserved:
        sentences.append(f"{noun(delayed - unserved, 'pod')} had to wait for an address.")
    if unserved:
        sentences.append(f"{noun(unserved, 'pod')} got no address.")
    return " ".join([*sentences, f"The longest wait was {longest}.", *_describe_shortages(outcome.phases)])


def _describe_shortages(phases: Iterable[Phase]) -> list[str]:
    """Says when each side first ran out of addresses."""
    sentences: dict[tuple[str, ...], str] = {}
    for phase in phases:
        for side in phase.sides:
            if phase.part == "scenario" and side.ran_out_at is not None:
                who = f"The side {node_names(side.nodes)}" if side.nodes else "A node"
                when = f'{duration(side.ran_out_at - phase.at)} into the phase "{phase.title}"'
                sentences.setdefault(side.nodes, f"{who} ran out of addresses {when}.")
    return [*sentences.values()][:SHORTAGES_MAX]


def describe_clients_of_all(outcomes: Sequence[Outcome]) -> str:
    """Says in how many runs of a scenario pods had to wait."""
    runs = [sides for outcome in outcomes if outcome.cluster and (sides := scenario_sides(outcome))]
    if not runs:
        return ""
    affected = sum(any(side.delayed for side in sides) for sides in runs)
    longest = duration(max(side.longest_wait_seconds for sides in runs for side in sides))
    where = f"{count(affected)} of {noun(len(runs), 'run')}"
    return f"Pods had to wait, or got no address, in {where}. The longest wait was {longest}."


def describe_headroom(outcomes: Iterable[Outcome]) -> str:
    """Says how few free addresses a node had when a partition began. The result is empty if none did."""
    counts = [
        side.fewest_free
        for outcome in outcomes
        for before, phase in pairwise(outcome.phases)
        if not any(side.nodes for side in before.sides)
        for side in phase.sides
        if side.fewest_free is not None
    ]
    if not counts:
        return ""
    return f"When the partition began, the node with the fewest free addresses had {count(min(counts))}."


def describe_healing(phases: Iterable[Phase]) -> str:
    """Says how long the daemons took to agree after partitions. The result is empty if none has healed."""
    healings = [phase.agreed_after_seconds for phase in phases if phase.heals]
    agreed = [seconds for seconds in healings if seconds is not None]
    if not agreed:
        return "The nodes were not seen to agree after the network had healed." if healings else ""
    text = f"All nodes agreed on members and owners within {duration(max(agreed))} of the network healing."
    if missed := len(healings) - len(agreed):
        text += f" That excludes {missed} of {len(healings)} healings that did not last until they agreed."
    return text
