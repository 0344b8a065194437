"""
Tells the compiler which pods run on this node, with which addresses and labels.

The addresses come from the allocations, because the API server learns them only after a pod has started, and
because the pods of another network are not ours to filter.

A pod that has just been scheduled is passed on without addresses. Its policies are then compiled, and its
peers listed, while the kubelet prepares the pod, so they are ready for its ADD and its first connections.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.model import LocalPod
from weaveipam.kube.informer import Key


class Sandbox(NamedTuple):
    """A container's primary interface. The name is empty if the runtime has not said that it is a pod's."""

    key: str
    """The allocation key."""
    addresses: tuple[str, ...]
    namespace: str = ""
    name: str = ""
    uid: str = ""
    is_static: bool = False


class LocalPods:
    """The sandboxes of this node."""

    def __init__(self, pods: PodCache, compiler: Compiler) -> None:
        self._pods = pods
        self._compiler = compiler
        self.sandboxes: dict[str, Sandbox] = {}
        """The sandboxes that have allocations, by key."""
        self._adopted: set[Key] = set()
        """The running pods whose allocations are lost. Their status has their addresses instead."""

    def knows_all(self, addresses: Collection[str]) -> bool:
        """Returns whether each address belongs to a pod whose labels are known."""
        pods = (self._compiler.pod(key) for key in self.sandboxes)
        return {it for pod in pods if pod.labels is not None for it in pod.addresses}.issuperset(addresses)

    def add(self, sandbox: Sandbox, found: Pod | None = None) -> None:
        """Adds a sandbox. `found` is its pod, as the ADD has read it."""
        cached = self._pods.get(sandbox.namespace, sandbox.name, sandbox.uid)
        self.sandboxes[sandbox.key] = sandbox
        self._put(sandbox, (cached or found) if self._pods.is_synced else (found or cached))

    def remove(self, key: str, *, may_run: bool = False) -> None:
        """Removes a sandbox, if it is known. If it `may_run`, its pod's status decides when its rules end."""
        if sandbox := self.sandboxes.pop(key, None):
            pod = self._pods.get(sandbox.namespace, sandbox.name, sandbox.uid) if may_run else None
            if pod and _is_running(pod) and set(pod.addresses) == set(sandbox.addresses):
                self._adopt(pod)
            self._compiler.put_pod(key, None)

    def note_pod(self, key: Key) -> None:
        """Applies a change of a Pod object. A sandbox that outlives its object keeps its last labels."""
        for sandbox in self.sandboxes.values():
            if (sandbox.namespace, sandbox.name) == key and (pod := self._pods.get(*key, sandbox.uid)):
                self._put(sandbox, pod)
        self._expect(key)
        if key in self._adopted:
            pod = self._pods.get(*key)
            if pod and not pod.has_ended and pod.addresses == self._compiler.pod(_adopted_key(key)).addresses:
                self._adopt(pod)
            else:
                self._adopted.remove(key)
                self._compiler.put_pod(_adopted_key(key), None)

    def match_by_address(self, recorded: Collection[str]) -> None:
        """
        Identifies the pods that no allocation names, by the addresses in their status.

        That concerns imported and shared allocations. It also keeps pods isolated after the daemon has lost
        its store, if their addresses are among those that the previous daemon has `recorded`.
        """
        holders = {address: it for it in self.sandboxes.values() for address in it.addresses}
        for pod in filter(_is_running, self._pods.pods()):
            sandbox = holders.get(pod.addresses[0])
            if sandbox is None and pod.addresses[0] in recorded:
                self._adopt(pod)
            elif sandbox and not self._pods.get(sandbox.namespace, sandbox.name, sandbox.uid):
                if sandbox.name and not pod.has_current_addresses:
                    continue  # the status may be from before the sandbox got this address
                self.add(sandbox._replace(namespace=pod.namespace, name=pod.name, uid=pod.uid))

    def _expect(self, key: Key) -> None:
        pod, scheduled = self._pods.get(*key), Sandbox("/".join(("scheduled", *key)), (), *key)
        if pod is None or pod.addresses or pod.host_network or pod.has_ended:
            self._compiler.put_pod(scheduled.key, None)
        else:
            self._put(scheduled, pod)

    def _adopt(self, pod: Pod) -> None:
        self._adopted.add(key := (pod.namespace, pod.name))
        self._put(Sandbox(_adopted_key(key), pod.addresses, *key), pod)

    def _put(self, sandbox: Sandbox, pod: Pod | None) -> None:
        # A static pod must be able to start before the API server has its labels, so it has none until then.
        local = LocalPod(
            sandbox.namespace, sandbox.name, sandbox.addresses, {} if sandbox.is_static else None
        )
        if pod is not None and pod.has_known_labels:
            local = local._replace(labels=pod.labels, ports=pod.ports)
        self._compiler.put_pod(sandbox.key, local)


def _adopted_key(key: Key) -> str:
    return "/".join(("status", *key))


def _is_running(pod: Pod) -> bool:
    return bool(pod.addresses) and not (pod.host_network or pod.has_ended)
