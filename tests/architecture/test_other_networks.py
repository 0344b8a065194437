"""The page for users of other networks names only what the program has, and its examples work."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from cni.annotations import ANNOTATIONS, read_annotations
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from weaveipam.cli.program import program
from weaveipam.config.pools import parse_pool
from weaveipam.config.routes import RoutesConfig, load_routes
from weaveipam.controller.address_set import address_set
from weaveipam.controller.pools.spec import table_of
from weaveipam.daemon.kubernetes.pods import Namespace, PodLookup

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs" / "other-networks.md").read_text().partition("\n## Weave Net\n")[0]
OBJECTS = ROOT / "deploy" / "kubernetes" / "objects.yaml"
SPAN = re.compile(r"`([^`]+)`")
BLOCK = re.compile(r"^ *```(\w+)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
OURS = re.compile(r"weaveipam[ _.]|spec\.|Weave|kubectl \w+ weave")
KUBERNETES = {"kubectl -l", "NetworkPolicy", "--node-ip"}
"""Names on our side that belong to Kubernetes."""
KEYS = {each.key for each in ANNOTATIONS}
DEFINITIONS = {
    each["spec"]["names"]["kind"]: each["spec"] for each in yaml.safe_load_all(OBJECTS.read_text())
}

pytestmark = pytest.mark.sources


def rows() -> Iterator[tuple[str, str]]:
    """The rows of all tables: what others have, and what we have."""
    for line in BLOCK.sub("", PAGE).splitlines():
        if line.startswith("| ") and not line.startswith("| ---"):
            theirs, ours = line.strip("|").split(" | ")
            yield theirs, ours


def names() -> list[str]:
    """All names on our side: those in the right column, and those in sentences that can only be ours."""
    sentences = re.sub(r"^\|.*$", "", BLOCK.sub("", PAGE), flags=re.MULTILINE)
    right = [name for _, ours in rows() for name in SPAN.findall(ours)]
    return [*right, *filter(OURS.match, SPAN.findall(sentences))]


def blocks(language: str) -> list[str]:
    """The examples in one language."""
    return [text for found, text in BLOCK.findall(PAGE) if found == language]


def objects() -> list[dict[str, Any]]:
    """All objects in the examples."""
    return [item for text in blocks("yaml") for item in yaml.safe_load_all(text)]


def accept_command(line: str) -> None:
    """Parses a command as the program does. Raises click.UsageError if it is wrong."""
    words = shlex.split(line.partition(" > ")[0])[1:]
    command: click.Command | None = program
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    assert command is not None, line
    command.make_context(line, words)


def accept_field(text: str) -> None:
    """Looks up a field in the CRDs, and reads its value as the controller does."""
    path, _, value = text.partition(": ")
    name = path.removeprefix("spec.")
    schemas = [each["versions"][0]["schema"]["openAPIV3Schema"] for each in DEFINITIONS.values()]
    assert any(name in schema["properties"]["spec"]["properties"] for schema in schemas), text
    if value:
        ranges = ["10.0.0.0/8", "fd00::/48"] if ", " in value else ["10.0.0.0/8"]
        spec = {"ranges": ranges} | {name: yaml.safe_load(value)}
        parse_pool(table_of({"metadata": {"name": "pool"}, "spec": spec}))


def accept_setting(text: str, directory: Path) -> None:
    """Reads a setting as `weaveipam routes` does."""
    file = directory / "config.toml"
    file.write_text(f"[routes]\n{text}\n")
    load_routes({}, {}, file, allow_no_pools=True)


def test_our_side_exists(tmp_path: Path) -> None:
    """The program knows each command with its options, field, annotation and setting."""
    known = {
        *KEYS,
        *KUBERNETES,
        *DEFINITIONS,
        *RoutesConfig.__dataclass_fields__,
        "[routes]",
        "[[pool]]",
        "config.toml",
    }
    known |= {f"kubectl get {each['names']['plural']}" for each in DEFINITIONS.values()}
    known |= {f"kubectl explain {each['names']['singular']}.spec" for each in DEFINITIONS.values()}
    found = names()

    assert len(found) > 60
    for name in found:
        if name.startswith("weaveipam "):
            accept_command(name)
        elif name.startswith("spec."):
            accept_field(name)
        elif " = " in name:
            accept_setting(name, tmp_path)
        else:
            assert name in known or name.startswith("weaveipam_"), name


def test_annotations_of_others_work_or_not() -> None:
    """The page says of each annotation of another network whether it has an effect."""
    listed = {
        (name, "works too" in ours) for theirs, ours in rows() for name in SPAN.findall(theirs) if "/" in name
    }
    listed = {(name, works) for name, works in listed if re.match(r"[a-z.]+\.(org|io)/", name)}

    assert len(listed) > 8
    assert all(works == (name in KEYS) for name, works in listed)


def test_examples_are_read(tmp_path: Path) -> None:
    """The controller reads the pools, the daemon the annotations, and the agent the configuration."""
    pools = [parse_pool(table_of(item)) for item in objects() if item["kind"] == "WeavePool"]
    places = [
        address_set(item["spec"]["addresses"]) for item in objects() if item["kind"] == "WeaveReservation"
    ]
    chosen = [
        read_annotations(PodLookup(None, Namespace("n", {}, item["metadata"]["annotations"])), "eth0").pools
        for item in objects()
        if item["kind"] == "Namespace"
    ]
    (config,) = blocks("toml")
    file = tmp_path / "config.toml"
    file.write_text(config)
    command = [sys.executable, "-m", "weaveipam", "agent", "--config", str(file), "--check-config"]
    checked = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert pools
    assert all(places)
    assert all(
        setting.values[0] in {pool.name for pool in pools} for each in chosen for setting in each.values()
    )
    assert (0, "") == (checked.returncode, checked.stderr)
    assert load_routes({}, {}, file).pools == ("pods", "*")


@pytest.mark.slow
def test_api_servers_accept_the_examples(any_kubeconfig: Path) -> None:
    """`kubectl apply` stores each object with all its fields, and the commands for objects work."""
    kubectl = shutil.which("kubectl", path=f"{os.environ.get('KUBEBUILDER_ASSETS', '')}:{os.environ['PATH']}")
    if kubectl is None:
        pytest.skip("kubectl is not installed")

    def run(*words: str, typed: str = "") -> str:
        command = [kubectl, "--kubeconfig", str(any_kubeconfig), *words]
        ran = subprocess.run(command, input=typed, capture_output=True, text=True, timeout=60, check=False)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    examples = "\n---\n".join(blocks("yaml"))
    definitions = [f"crd/{each['names']['plural']}.{each['group']}" for each in DEFINITIONS.values()]
    run("apply", "-f", str(OBJECTS))
    run("wait", "--for=condition=Established", *definitions)
    run("apply", "-f", "-", typed=examples)
    stored = yaml.safe_load(run("get", "-f", "-", "-o", "yaml", typed=examples))["items"]
    for item, found in zip(objects(), stored, strict=True):
        assert item.get("spec", {}).items() <= found["spec"].items()
    for name in {name for name in names() if name.startswith("kubectl get ")}:
        assert run(*shlex.split(name)[1:])
    run("delete", "--wait=false", "-f", "-", typed=examples)


@pytest.mark.slow
def test_metrics_exist(tmp_path: Path) -> None:
    """A daemon has each metric with these labels."""
    place = Place(bind="127.84.9.4:6783", advertise="127.84.9.4:6783", namespace=None)
    daemon = Daemon(
        DaemonPlan(name="n1", directory=tmp_path, place=place, join=(), pools=("pods=10.32.0.0/16",))
    )
    with daemon:
        daemon.start()
        daemon.wait_ready()
        samples = daemon.ask("GET", "/metrics").splitlines()
    metrics = [name for name in names() if name.startswith("weaveipam_")]

    assert metrics
    for metric in metrics:
        name, _, label = metric.rstrip("}").partition("{")
        assert any(re.match(rf"{name}[{{ ]", sample) and label in sample for sample in samples), metric
