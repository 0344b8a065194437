"""Kubernetes objects, gRPC and files follow the same nesting rules, and share their allocations."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from ipaddress import ip_interface
from pathlib import Path
from typing import Any, NamedTuple

import grpc
import pytest
import yaml

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support.loopback import own_place
from support.management import Kubectl
from support.nesting_cases import VERSION, Case, Document, cases, document
from support.patience import PATIENCE_S
from weaveipam.integrations.grpc import schemas

DEPLOY = Path(__file__).parents[2] / "deploy"
GROUP = VERSION.partition("/")[0]
FRONTS = ("files", "calls", "objects")
"""Names of fixtures."""


class Response(NamedTuple):
    """The result for a document. A network instance has no prefix."""

    prefix: str | None = None
    refusal: str | None = None


Front = Callable[[list[Document]], list[Response]]
"""Carries out documents of one or several instances, and waits for their answers."""


def command(daemon: Daemon, *words: str) -> list[str]:
    """A command line for this daemon."""
    return [sys.executable, "-m", "weaveipam", *words, f"--socket={daemon.socket}"]


@contextmanager
def beside(daemon: Daemon, *words: str, **environ: str) -> Iterator[None]:
    """Runs a command in the background."""
    log = daemon.plan.directory / f"{words[0]}.log"
    process = forks.start([*words, f"--socket={daemon.socket}"], log, os.environ | environ)
    try:
        yield
    finally:
        process.kill()
        process.wait()


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """One daemon for all three front ends."""
    directory = tmp_path_factory.mktemp("plans")
    plan = DaemonPlan(name="a", directory=directory, place=own_place(), pools=("pods=10.32.0.0/24",))
    with Daemon(plan) as running:
        running.start()
        running.wait_ready()
        yield running


@pytest.fixture(scope="module")
def files(daemon: Daemon) -> Front:
    """`weaveipam fill`, with the file `plan.yaml`."""

    def carry_out(documents: list[Document]) -> list[Response]:
        path = daemon.plan.directory / "plan.yaml"
        path.write_text(yaml.safe_dump_all(documents))
        ran = subprocess.run(
            command(daemon, "fill", str(path), "-o", "json"), capture_output=True, check=False
        )
        assert ran.stdout, ran.stderr
        result = json.loads(ran.stdout)
        assert result["problems"] == []
        answers = [Response(row["prefix"], row["detail"]) for row in result["resources"]]
        assert ran.returncode == any(answer.refusal for answer in answers)
        return answers

    return carry_out


@pytest.fixture(scope="module")
def calls(daemon: Daemon) -> Iterator[Front]:
    """The service of k8s-ipam, called as its client does."""
    path = daemon.plan.directory / "grpc.sock"

    def call(name: str, item: Document, owner_kind: str) -> Any:
        method, names = schemas.nephio().methods[name], item["metadata"]
        gvk = {"group": GROUP, "version": "v1alpha1", "kind": item["kind"]}
        header = {"gvk": gvk, "nsn": names, "ownerGvk": gvk | {"kind": owner_kind}, "ownerNsn": names}
        request = method.request(header=header, spec=json.dumps(item), expiryTime="never")
        send = channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        return send(request, timeout=PATIENCE_S, wait_for_ready=True)

    def claim(item: Document, owner_kind: str, **more: Any) -> Response:
        spec = item["spec"] | more | ({} if owner_kind == "IPClaim" else {"createPrefix": True})
        owner = {"nephio.org/owner-gvk": f"{owner_kind}.v1alpha1.{GROUP}"}
        spec["labels"] = spec.get("labels", {}) | owner
        try:
            response = call("Claim", item | {"kind": "IPClaim", "spec": spec}, owner_kind)
        except grpc.RpcError as error:
            return Response(refusal=error.details())
        return Response(json.loads(response.status)["status"]["prefix"])

    def carry_out(item: Document) -> Response:
        if item["kind"] != "NetworkInstance":
            return claim(item, item["kind"])
        call("CreateIndex", item, item["kind"])
        name, (entry,) = item["metadata"]["name"], item["spec"]["prefixes"]
        dashed = entry["prefix"].replace("/", "-").replace(":", "-")
        aggregate = document("IPClaim", f"{dashed}-{name}-aggregate", kind="aggregate", **entry)
        return Response(refusal=claim(aggregate, item["kind"], networkInstance={"name": name}).refusal)

    with beside(daemon, "grpc", f"--listen={path}"), grpc.insecure_channel(f"unix:{path}") as channel:
        yield lambda documents: [carry_out(item) for item in documents]


@pytest.fixture(scope="module")
def kubectl(daemon: Daemon, any_kubeconfig: Path) -> Iterator[Kubectl]:
    """An API server with the CRDs and a controller."""
    admin = Kubectl(any_kubeconfig)
    admin("apply", "-f", str(DEPLOY / "nephio"))
    admin("wait", "--for=condition=Established", "crd", "--all")
    admin.free_lease()
    with beside(daemon, "controller", "--namespace=kube-system", KUBECONFIG=str(any_kubeconfig)):
        yield admin


def settled(kubectl: Kubectl, documents: list[Document]) -> list[Response]:
    """Waits until the controller has accepted or refused each object."""
    kinds = ",".join({f"{item['kind']}.{GROUP}" for item in documents})

    def answers() -> list[Response]:
        found = {}
        for item in kubectl.items(kinds):
            status = item.get("status", {})
            for condition in status.get("conditions", []):
                if condition["type"] == "Ready":
                    refusal = None if condition["status"] == "True" else condition["message"]
                    found[item["metadata"]["name"]] = Response(status.get("prefix"), refusal)
        names = [item["metadata"]["name"] for item in documents]
        return [found[name] for name in names] if found.keys() >= set(names) else []

    return list(wait_until(answers, timeout_s=TIMEOUT_S + len(documents)))


@pytest.fixture(scope="module")
def objects(kubectl: Kubectl) -> Front:
    """The front end that creates objects at the API server."""

    def carry_out(documents: list[Document]) -> list[Response]:
        kubectl("create", "-f", "-", typed=yaml.safe_dump_all(documents))
        return settled(kubectl, documents)

    return carry_out


def check(front: Front, chosen: list[Case]) -> None:
    """Runs cases through a front end, and compares the responses with the table."""
    assert {answer.refusal for answer in front([case.instance for case in chosen])} == {None}
    existing = front([case.existing for case in chosen])
    assert {answer.refusal for answer in existing} == {None}
    answers = front([case.new for case in chosen])

    wrong = {}
    for case, old, answer in zip(chosen, existing, answers, strict=True):
        asked = case.new["spec"]["prefix"]
        assert ip_interface(str(old.prefix)).network.overlaps(ip_interface(asked).network)
        refused = answer.prefix is None and str(answer.refusal).endswith(".")
        if not (answer == Response(asked) if case.accepted else refused):
            wrong[case.name] = answer
    assert wrong == {}


def remove(name: str, chosen: list[Case], request: pytest.FixtureRequest) -> None:
    """Deletes the instances of some cases, because each pool change costs more with many pools."""
    daemon = request.getfixturevalue("daemon")
    if name == "objects":
        documents = [item for case in chosen for item in (case.new, case.existing, case.instance)]
        request.getfixturevalue("kubectl")("delete", "-f", "-", typed=yaml.safe_dump_all(documents))
    else:
        typed = yaml.safe_dump_all(case.instance for case in chosen).encode()
        subprocess.run(
            command(daemon, "fill", "--release-all", "-"), input=typed, capture_output=True, check=True
        )
    left = {network["name"].partition(".")[2] for network in daemon.ask("GET", "/v1/networks")}
    assert left.isdisjoint(case.name for case in chosen)


@pytest.mark.nightly
@pytest.mark.parametrize("family", [4, 6])
@pytest.mark.parametrize("side", ["below", "above"])
@pytest.mark.parametrize("name", FRONTS)
def test_each_front_follows_both_tables(
    name: str, side: str, family: int, request: pytest.FixtureRequest
) -> None:
    """Each front end gives an accepted document its prefix, and a rejected one an explanation."""
    chosen = cases(name, side, family)
    assert len(chosen) == 24
    check(request.getfixturevalue(name), chosen)
    remove(name, chosen, request)


@pytest.mark.slow
@pytest.mark.parametrize("name", FRONTS)
def test_each_front_accepts_and_refuses(name: str, request: pytest.FixtureRequest) -> None:
    """Each front end handles one accepted and one rejected case of each table correctly."""
    tables = (cases(f"{name}-day", "below", 4), cases(f"{name}-day", "above", 6))
    chosen = [{case.accepted: case for case in table}[wanted] for table in tables for wanted in (True, False)]
    check(request.getfixturevalue(name), chosen)


@pytest.mark.slow
def test_filled_claims_keep_their_addresses(
    daemon: Daemon, files: Front, calls: Front, kubectl: Kubectl
) -> None:
    """Objects and gRPC return the addresses in the filled file, although claims arrive in another order."""
    inside = {"networkInstance": {"name": "site"}}
    claims = [
        document("IPClaim", f"host{number}", **inside, selector={"matchLabels": {"net": "a"}})
        for number in range(3)
    ]
    claims.append(document("IPClaim", "nat", **inside, kind="pool", createPrefix=True, prefixLength=16))
    network = document("IPPrefix", "net", **inside, prefix="10.0.1.1/24", labels={"net": "a"})
    instance = document("NetworkInstance", "site", prefixes=[{"prefix": "10.0.0.0/8"}])
    files([*reversed(claims), network, instance])
    path = daemon.plan.directory / "plan.yaml"
    written = {item["metadata"]["name"]: item.get("status") for item in yaml.safe_load_all(path.read_text())}
    wanted = [Response(written[item["metadata"]["name"]]["prefix"]) for item in claims]
    assert len(set(wanted)) == len(claims)

    kubectl(
        "apply", "-f", "-", typed=yaml.safe_dump_all(reversed(list(yaml.safe_load_all(path.read_text()))))
    )

    wait_until(lambda: not any(answer.refusal for answer in settled(kubectl, [instance, network, *claims])))
    assert settled(kubectl, claims) == wanted
    assert calls(claims) == wanted
