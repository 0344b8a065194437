"""The findings of `weaveipam check` about this node's NetworkPolicies."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from weaveipam.client.silent_members import short_time
from weaveipam.core.protocol.findings import POLICY_RULES_MISSING, Problem, one_line
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import ForbiddenError
from weaveipam.kube.informer import Key
from weaveipam.kube.reflector import Reflector

STALE_S = 30.0
"""Seconds without a working watch after which the node's view is reported."""
BEHIND_S = 15.0
"""Seconds for which the routes process may fail to confirm an update before that is reported."""
ROUTES_LOG = "the log of the container routes in this node's weaveipam pod"


def report_stale(reflectors: Iterable[Reflector], now: float) -> Iterator[Problem]:
    """Yields a finding if a watch has not worked for a while."""
    failing = [(it.stale_since, it) for it in reflectors if it.stale_since is not None and it.error]
    since, reflector = min(failing, key=lambda pair: pair[0], default=(now, None))
    if reflector is None or now - since < STALE_S:
        return
    summary = (
        f"The daemon has been unable to watch {reflector.watch.kind.plural} for {short_time(now - since)}, "
        f"so this node enforces NetworkPolicies as it last saw them: {one_line(str(reflector.error), 300)}"
    )
    advice = ("Restore the node's connection to the API server.",)
    if isinstance(reflector.error, ForbiddenError):
        advice = ("To grant the RBAC permissions, apply the manifests of this version.",)
    yield Problem("policies-stale", summary, steps=advice)


def report_behind(since: float | None, now: float) -> Iterator[Problem]:
    """Yields a finding if the kernel has lacked some rules for a while."""
    if since is not None and now - since >= BEHIND_S:
        summary = (
            f"weaveipam routes has applied no rules for NetworkPolicies for {short_time(now - since)}, so "
            "this node's rules are missing or outdated, and isolated pods cannot start"
        )
        yield Problem(POLICY_RULES_MISSING, summary, steps=(f"See {ROUTES_LOG}.",))


def report_omitted(policies: Collection[Key], namespaces: Collection[str]) -> Iterator[Problem]:
    """Yields findings about the policies that have lost rules, and the namespaces whose pods are unknown."""
    if policies:
        summary = (
            "Some NetworkPolicies exceed this node's limits, so they deny traffic that their rules allow: "
            f"{listed(sorted(map('/'.join, policies)))}"
        )
        yield Problem(
            "policy-rules-omitted",
            summary,
            "rules",
            steps=("Delete policies in those namespaces, or give them fewer peers and ports.",),
        )
    if namespaces:
        summary = (
            "This node's NetworkPolicies refer to more pods than its daemon can hold, so they deny traffic "
            f"with the pods of other nodes in these namespaces: {listed([*namespaces])}"
        )
        yield Problem(
            "policy-rules-omitted",
            summary,
            "peers",
            steps=("Replace the broadest `namespaceSelector` with a narrower one, or with an `ipBlock`.",),
        )
