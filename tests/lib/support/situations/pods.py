"""Networks on which pods must reach each other."""

from __future__ import annotations

from support.situations.base import ORDINARY, Situation, pods_reach_each_other

ROWS = (Situation("healthy", ORDINARY, works=pods_reach_each_other),)
