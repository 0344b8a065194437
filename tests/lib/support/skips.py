"""The lines that name the skipped tests of a run."""

from __future__ import annotations

from collections.abc import Iterable


def lines(skipped: Iterable[tuple[str, str]]) -> list[str]:
    """One line for each reason, from the id and the reason of each test. Tests of one file are counted."""
    reasons: dict[str, dict[str, list[str]]] = {}
    for test, reason in sorted(skipped):
        reasons.setdefault(reason, {}).setdefault(test.partition("::")[0], []).append(test)
    return [
        f"SKIPPED, {reason}: "
        + ", ".join(
            tests[0] if len(tests) == 1 else f"{file} ({len(tests)})" for file, tests in files.items()
        )
        for reason, files in sorted(reasons.items())
    ]
