"""Parses the arguments of `preflight`, and prints its report and the Helm command or values."""

from __future__ import annotations

import argparse
import json
import re
import shlex
import sys
from collections.abc import Iterator
from ipaddress import ip_address, ip_network, summarize_address_range

from weaveipam.kubectl.invocation import Invocation
from weaveipam.kubectl.preflight.cluster import Cidr, Cluster, join_cidrs
from weaveipam.kubectl.preflight.reader import Reader
from weaveipam.kubectl.preflight.rules import FEATURES, Plan, make_plan

EXIT_FINDINGS = 4
HELM_OPTIONS = {
    "--kubeconfig": "--kubeconfig",
    "--context": "--kube-context",
    "--server": "--kube-apiserver",
}
"""Helm's names for the kubectl options that select a cluster. Credentials are never printed."""


def preflight(invocation: Invocation) -> int:
    """Runs `kubectl weaveipam preflight`, and returns its exit status. Raises PluginError or OSError."""
    at = invocation.positions[0]
    options = _parse_arguments([*invocation.arguments[:at], *invocation.arguments[at + 1 :]])
    cluster = Cluster(Reader(invocation))
    plan = make_plan(cluster, options.features, options.pod_cidr, options.service_range)
    if not options.image and not cluster.installation and plan.has_command:
        plan.notes.append("Unless the chart refers to your image or the nodes already have it, add --image.")
    print(*_report(cluster, plan), "", sep="\n", file=sys.stderr)
    values = options.image | plan.values
    if plan.has_command and options.output == "values":
        print(*_values_file(values), sep="\n")
    elif plan.has_command:
        print(*_helm_command(invocation, cluster, options.chart, values), sep=" \\\n  ")
    return EXIT_FINDINGS if plan.changes or cluster.reader.forbidden else 0


def _parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="kubectl weaveipam preflight",
        description="Read the cluster, and print the Helm command for these features. Nothing is changed.",
        epilog="The exit status is 4 if you must change something first, or if something could not be read.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("features", nargs="+", choices=FEATURES, metavar="FEATURE", help=", ".join(FEATURES))
    add("--image", type=_image_values, default={}, metavar="REPOSITORY[:TAG]", help="the image to install")
    add("--chart", default="deploy/helm/weaveipam", help="the chart to install (default: %(default)s)")
    add("--pod-cidr", type=_strict_cidrs, default=[], metavar="CIDR[,CIDR]", help="instead of the cluster's")
    add(
        "--service-range",
        type=_service_ranges,
        default={},
        metavar="RANGE[,RANGE]",
        help="the addresses of a layer2 pool, such as 192.0.2.200-192.0.2.219",
    )
    add(
        "-o", "--output", choices=("command", "values"), help="print a command (the default) or a values file"
    )
    options = parser.parse_intermixed_args(arguments)
    if options.pod_cidr and "pod-network" not in options.features:
        parser.error("--pod-cidr needs the feature pod-network")
    if options.service_range and "services" not in options.features:
        parser.error("--service-range needs the feature services")
    return options


def _image_values(text: str) -> dict[str, str]:
    match = re.fullmatch(r"(?P<repository>(?:[\w.:-]+/)*[\w.-]+)(?::(?P<tag>[\w.-]+))?", text)
    if not match:
        raise argparse.ArgumentTypeError(f"{text!r} does not have the form REPOSITORY[:TAG]")
    return {f"image.{name}": value for name, value in match.groupdict().items() if value}


def _strict_cidrs(text: str) -> list[Cidr]:
    try:
        cidrs = [ip_network(part) for part in text.split(",")]
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if any(cidr.num_addresses == 1 for cidr in cidrs):
        raise argparse.ArgumentTypeError(f"{text} has a single address. Write a CIDR, such as 10.244.0.0/16")
    return cidrs


def _service_ranges(text: str) -> dict[str, list[Cidr]]:
    ranges: dict[str, list[Cidr]] = {}
    for part in text.replace(" ", "").split(","):
        first, dash, last = part.partition("-")
        try:
            ends = (
                (ip_address(first), ip_address(last)) if dash else (ip_network(part)[0], ip_network(part)[-1])
            )
            ranges[part] = list(summarize_address_range(*ends))
        except (ValueError, TypeError) as error:
            raise argparse.ArgumentTypeError(f"{error}. Write a CIDR, or FIRST-LAST") from None
    return ranges


def _report(cluster: Cluster, plan: Plan) -> Iterator[str]:
    facts = {
        "Distribution": cluster.distribution,
        "Pod network": cluster.pod_network,
        "Pod CIDR": join_cidrs(cluster.pod_cidrs),
        "Service CIDR": join_cidrs(cluster.service_cidrs),
        "kube-proxy": cluster.proxy.mode if cluster.proxy else "",
    }
    if "services" in plan.features:
        excluded = f"{len(cluster.excluded_nodes)} of {len(cluster.nodes)}"
        facts["Excluded nodes"] = excluded if cluster.nodes else ""
        facts["Load balancers"] = ", ".join(cluster.load_balancers)
    missing = "unknown" if cluster.reader.forbidden else "not found"
    yield from (f"{name + ':':16}{value or missing}" for name, value in facts.items())
    for heading, entries in (
        ("The result may be wrong, because you have no permission to read", cluster.reader.forbidden),
        ("Change first", plan.changes),
        ("Notes", plan.notes),
    ):
        if entries:
            yield f"\n{heading}:"
            yield from (f"- {entry}" for entry in entries)


def _helm_command(
    invocation: Invocation, cluster: Cluster, chart: str, values: dict[str, object]
) -> Iterator[str]:
    """Yields the lines of the command. `install` and `upgrade` both fail if the other one was needed."""
    release, namespace = cluster.release
    words = [release or "weaveipam", chart, "-n", namespace or "kube-system"]
    for name, _, target in (option.partition("=") for option in invocation.kubectl_options):
        if name in HELM_OPTIONS:
            words += [HELM_OPTIONS[name], target]
    if cluster.installation:
        yield f"helm upgrade {shlex.join(words)} --reset-then-reuse-values"
    else:
        yield f"helm install {shlex.join(words)}"
    for name, value in values.items():
        option = {"image.tag": "--set-string", "services.pools": "--set-json"}.get(name, "--set")
        if isinstance(value, list) and option == "--set":
            text = "{" + ",".join(value) + "}"
        elif isinstance(value, str):
            text = re.sub(r"[\\,{]", r"\\\g<0>", value)
        else:
            text = json.dumps(value)
        yield shlex.join([option, f"{name}={text}"])


def _values_file(values: dict[str, object]) -> Iterator[str]:
    """Yields the lines of a YAML file, in which each part of a dotted name is one level."""
    sections: dict[str, dict[str, object]] = {}
    for name, value in sorted(values.items()):
        section, dot, key = name.partition(".")
        if dot:
            sections.setdefault(section, {})[key] = value
        else:
            yield f"{name}: {json.dumps(value)}"
    for section, nested in sections.items():
        yield f"{section}:"
        yield from (f"  {line}" for line in _values_file(nested))
