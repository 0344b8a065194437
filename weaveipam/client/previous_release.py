"""
Adds the fields that daemons of the release before do not send.

This is the only place that reads the wording of a daemon's messages. The patterns are those of that release.
"""

from __future__ import annotations

import re
from typing import Any

from weaveipam.client.documents import Document
from weaveipam.core.protocol.refusals import Cause

_CAUSES = {
    Cause.UNKNOWN_MEMBER: r"not-found: there is no member (\S+)\.(?: |$)",
    Cause.UNUSABLE_ADDRESS: r"invalid: ([0-9a-f.:/, -]+) is (?:(?:set aside )?in pool|not in .* block of) ",
    Cause.NODE_LIMIT: r"exhausted: this node has reached the node_limit()",
}
"""Patterns for `TYPE: DETAIL`. The group is the subject."""


def with_new_fields(answer: Document) -> dict[str, Any]:
    """Completes a problem document, a roll call or a routing view. Fields that it has stay as they are."""
    derived: dict[str, object] = {}
    if "electors" in answer:
        derived["needs_survivors"] = "--survivors" in answer["detail"]
    elif "unrouted" in answer:
        whys = answer["unrouted"].items()
        derived["missing"] = [pool for pool, why in whys if why.startswith("there is no pool")]
    elif "cause" not in answer:
        for cause, pattern in _CAUSES.items():
            if found := re.match(pattern, f"{answer.get('type')}: {answer.get('detail')}"):
                derived = {"cause": cause, "subject": found[1]}
    return {**derived, **answer}
