"""Runs KubeVirt's real `virt-controller` against a bare API server, without its operator or `virt-api`."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.kube.client import NAMESPACES, Client, Kind, NotFoundError

MACHINES = Kind("virtualmachines", "kubevirt.io", name="VirtualMachine")
INSTANCES = Kind("virtualmachineinstances", "kubevirt.io", name="VirtualMachineInstance")
MIGRATIONS = Kind("virtualmachineinstancemigrations", "kubevirt.io", name="VirtualMachineInstanceMigration")

_CRDS = Kind("customresourcedefinitions", "apiextensions.k8s.io")
_WATCHED = {
    "kubevirt.io/v1": "KubeVirt VirtualMachineInstanceReplicaSet",
    "backup.kubevirt.io/v1alpha1": "VirtualMachineBackup VirtualMachineBackupTracker",
    "clone.kubevirt.io/v1beta1": "VirtualMachineClone",
    "export.kubevirt.io/v1": "VirtualMachineExport",
    "instancetype.kubevirt.io/v1beta1": "VirtualMachineInstancetype VirtualMachineClusterInstancetype "
    "VirtualMachinePreference VirtualMachineClusterPreference",
    "migrations.kubevirt.io/v1alpha1": "MigrationPolicy",
    "pool.kubevirt.io/v1beta1": "VirtualMachinePool",
    "snapshot.kubevirt.io/v1beta1": "VirtualMachineSnapshot VirtualMachineSnapshotContent "
    "VirtualMachineRestore",
}
"""The other kinds that the controller lists before it starts to work, by their `apiVersion`."""


@contextmanager
def run_virt_controller(binary: Path, cluster: PodCluster) -> Iterator[Path]:
    """Creates the CRDs without schemas, runs the controller on loopback, and yields the path of its log."""
    kinds = [MACHINES, INSTANCES, MIGRATIONS, NADS]
    for api_version, names in _WATCHED.items():
        group, version = api_version.split("/")
        for name in names.split():
            plural = f"{name.lower()}s".replace("policys", "policies")
            kinds.append(Kind(plural, group, version, name))
    cluster.administer(partial(_install, kinds))
    wait_until(lambda: cluster.administer(partial(_are_served, kinds)))

    log = cluster.directory / "virt-controller.log"
    flags = [f"--kubeconfig={cluster.kubeconfig}", "--listen=127.0.0.1", f"--port={free_port()}"]
    with (
        log.open("wb") as output,
        subprocess.Popen([binary, *flags], stdout=output, stderr=output) as process,
    ):
        try:
            yield log
        finally:
            process.kill()


async def _install(kinds: list[Kind], client: Client) -> None:
    await client.create(NAMESPACES, {"metadata": {"name": "kubevirt"}})
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in kinds:
        version = {"name": kind.version, "served": True, "storage": True, "schema": schema}
        if kind in {MACHINES, MIGRATIONS}:  # an instance's status is not a subresource
            version["subresources"] = {"status": {}}
        names = {"plural": kind.plural, "kind": kind.name}
        spec = {"group": kind.group, "scope": "Namespaced", "names": names, "versions": [version]}
        await client.create(_CRDS, {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec})


async def _are_served(kinds: list[Kind], client: Client) -> bool:
    try:
        for kind in kinds:
            await client.listing(kind)
    except NotFoundError:
        return False
    return True
