"""Reads the problems in a response from `/v1/cluster/check` or `/v1/cluster/probe`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from weaveipam.client.cluster_problems import ClusterProblem

if TYPE_CHECKING:
    from weaveipam.client import responses


def problems_in(check: responses.ClusterCheck) -> list[ClusterProblem]:
    """Returns the problems of the whole cluster."""
    return [*map(ClusterProblem.of, check["problems"])]
