"""
Runs `weaveipam import whereabouts` on all nodes, with objects that only the user's credentials can read.

A pod that ends during the import can get its CNI DEL before its address is imported, which would leak the
address. So the pods are listed again afterwards, and a last step frees every address that has no pod.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import time
from collections import defaultdict
from contextlib import suppress

from weaveipam.kubectl.invocation import PROGRAM, Invocation, PluginError, note
from weaveipam.kubectl.objects import list_objects, qualified_name, status_condition
from weaveipam.kubectl.preflight.reader import Object

NODE_TIMEOUT_S = 300.0
"""The maximum duration of the import on one node, because `kubectl exec` hangs if the node loses power."""
_IP_POOLS = "/apis/whereabouts.cni.cncf.io/v1alpha1/ippools"
_NADS = "/apis/k8s.cni.cncf.io/v1/network-attachment-definitions"
_NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"


def import_whereabouts(invocation: Invocation) -> int:
    """Runs `import whereabouts --all-nodes`, and returns its exit status. Raises PluginError."""
    parser = argparse.ArgumentParser(
        "kubectl weaveipam import whereabouts",
        description="Import the addresses of whereabouts on all nodes, and free those that no pod uses.",
        allow_abbrev=False,
    )
    parser.add_argument("--all-nodes", action="store_true", required=True)
    parser.add_argument("--dry-run", action="store_true", help="show the result, and change nothing")
    parser.add_argument("--timeout", type=float, default=180, help="seconds to wait for terminating pods")
    for name in ("--cni-network", "--ifname", "--network"):
        parser.add_argument(
            name,
            metavar="NAME",
            dest="passed",
            action="append",
            default=[],
            type=f"{name}={{}}".format,
            help="passed to the import on each node",
        )
    options = parser.parse_args(invocation.arguments_after(2))
    if invocation.node:
        parser.error("use either --node or --all-nodes")
    _WhereaboutsImport(invocation, options).run()
    return 0


class _WhereaboutsImport:
    """One run of the command."""

    def __init__(self, invocation: Invocation, options: argparse.Namespace) -> None:
        self._invocation, self._options = invocation, options
        path = f"/api/v1/namespaces/{invocation.namespace}/pods"
        daemons = list_objects(invocation, path, labelSelector="app.kubernetes.io/name=weaveipam")
        self._daemons = {pod["spec"]["nodeName"]: pod for pod in daemons if "nodeName" in pod["spec"]}
        if not self._daemons:
            raise PluginError(f"there is no daemon in namespace {invocation.namespace}. Install weaveipam")
        if not options.dry_run:
            self._require_replaced()
        # Listing the pods first ensures that the IPPools have an entry for each of their addresses.
        self._pods = self._list_pods()
        self._sources = [*list_objects(invocation, _IP_POOLS), *list_objects(invocation, _NADS)]
        entries = (item.get("spec", {}).get("allocations") or {} for item in self._sources)
        self._holders = {entry.get("podref") for by_offset in entries for entry in by_offset.values()}
        """The pods that whereabouts has given addresses, as `NAMESPACE/NAME`."""
        self._printed: set[str] = set()

    def run(self) -> None:
        by_node = defaultdict(list)
        for pod in self._pods:
            by_node[pod["spec"]["nodeName"]].append(pod)
        busy = {pod["spec"]["nodeName"] for pod in self._pods if qualified_name(pod) in self._holders}
        # Each import rewrites the pools' reservations, so concurrent imports would undo each other's work.
        nodes = sorted({*busy, *self._daemons})
        if failed := [node for node in nodes if not self._import_node(node, by_node[node])]:
            raise PluginError(f"the import fails on {', '.join(failed)}. Fix the cause, and repeat it")
        if self._options.dry_run:
            return
        holders = self._await_ending_pods()
        report = self._call(nodes[-1], holders, "--finish")
        print(f"addresses freed because no pod uses them: {len(report['freed'])}")
        if ending := [qualified_name(pod) for pod in holders if pod["is_ending"]]:
            raise PluginError(
                f"these pods are terminating or have no sandbox, and keep their old addresses: "
                f"{', '.join(ending)}. Repeat the import when they are deleted or running again"
            )

    def _require_replaced(self) -> None:
        """Raises PluginError if whereabouts can still allocate, which would cause duplicate IPs."""
        for item in list_objects(self._invocation, "/apis/apps/v1/daemonsets"):
            if "whereabouts" in item["metadata"]["name"]:
                raise PluginError(f"whereabouts still runs. Delete the DaemonSet {qualified_name(item)}")
        for node, pod in self._daemons.items():
            if status_condition(pod, "Ready").get("status") == "True" and not _replaces_whereabouts(pod):
                raise PluginError(
                    f"{node} still has the whereabouts binary. Set the Helm value "
                    "secondaryNetworks.replaceWhereabouts=true, and wait for the rollout"
                )

    def _list_pods(self) -> list[Object]:
        pods = list_objects(self._invocation, "/api/v1/pods", fieldSelector="spec.nodeName!=")
        return [_reduce_pod(pod) for pod in pods]

    def _await_ending_pods(self) -> list[Object]:
        """Returns the pods that have entries, as soon as none of them is ending or the timeout expires."""
        deadline = time.monotonic() + self._options.timeout
        while True:
            holders = [pod for pod in self._list_pods() if qualified_name(pod) in self._holders]
            ending = [qualified_name(pod) for pod in holders if pod["is_ending"]]
            if not ending or time.monotonic() >= deadline:
                return holders
            self._print_once(f"waiting for pod {ending[0]} to give up its addresses")
            time.sleep(3)

    def _import_node(self, node: str, pods: list[Object]) -> bool:
        """Imports a node's addresses, prints the result, and returns whether everything was imported."""
        try:
            report = self._call(node, pods, *(["--dry-run"] if self._options.dry_run else []))
        except PluginError as error:
            note(str(error))
            return False
        failures = [row for row in (*report["pools"], *report["addresses"]) if row["outcome"] == "failed"]
        for pool in report["pools"]:
            self._print_once(f"pool {pool['name']}: {', '.join(pool['ranges'])}")
        for row in (*report["pools"], *failures):
            if row["detail"]:
                self._print_once(f"{row.get('where') or row['name']}: {row['detail']}")
        verb = "would be imported" if self._options.dry_run else "imported"
        print(f"{node}: {report['taken']} {verb}, {report['held']} imported earlier", flush=True)
        return not failures

    def _call(self, node: str, pods: list[Object], *flags: str) -> Object:
        """Runs the import in a node's daemon pod, and returns its report. Raises PluginError."""
        daemon = self._daemons.get(node)
        if not daemon or status_condition(daemon, "Ready").get("status") != "True":
            raise PluginError(f"{node} has no ready weaveipam pod")
        command = [*PROGRAM, "--output=json", "import", "whereabouts", "-", f"--node={node}", *flags]
        command += self._options.passed
        try:
            result = subprocess.run(  # noqa: S603 - no shell is involved
                self._invocation.in_pod(daemon["metadata"]["name"], *command, flags=("--stdin",)),
                # The import rejects an input without any pod.
                input=json.dumps([*self._sources, *(pods or [daemon])]),
                capture_output=True,
                text=True,
                timeout=NODE_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise PluginError(f"{node} did not respond within {NODE_TIMEOUT_S:g} seconds") from None
        with suppress(ValueError):
            report: Object = json.loads(result.stdout)
            if result.returncode == 0 or "addresses" in report:
                return report
        raise PluginError(f"{node}: {result.stderr.strip()}")

    def _print_once(self, line: str) -> None:
        if line not in self._printed:
            self._printed.add(line)
            print(line, flush=True)


def _replaces_whereabouts(daemon: Object) -> bool:
    installers = daemon["spec"].get("initContainers", ())
    return any("--replace-whereabouts" in container.get("args", ()) for container in installers)


def _reduce_pod(pod: Object) -> Object:
    """Returns the fields of a pod that the import reads, and `is_ending`."""
    metadata = pod["metadata"]
    annotations = {_NETWORK_STATUS: metadata.get("annotations", {}).get(_NETWORK_STATUS)}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "namespace": metadata["namespace"],
            "name": metadata["name"],
            "annotations": annotations,
        },
        "spec": {"nodeName": pod["spec"]["nodeName"]},
        "status": {key: pod["status"].get(key) for key in ("phase", "podIP")},
        "is_ending": _is_ending(pod),
    }


def _is_ending(pod: Object) -> bool:
    """Returns whether a pod's sandbox may have had its CNI DEL, although the pod shows its addresses."""
    phase = pod["status"].get("phase")
    if phase in {"Succeeded", "Failed"}:
        return False
    if "deletionTimestamp" in pod["metadata"]:
        return True
    # The kubelet reports a final phase only after it has stopped the sandbox.
    states = [container.get("state", {}) for container in pod["status"].get("containerStatuses", ())]
    if pod["spec"].get("restartPolicy") != "Always" and states and all("terminated" in it for it in states):
        return True
    return phase == "Running" and status_condition(pod, "PodReadyToStartContainers").get("status") == "False"
