"""
Installs Cluster API and Metal3 from supplied releases with the real `clusterctl`.

Their controllers and webhooks are real. This module stands in for cert-manager, for the Bare Metal Operator,
and for the workload cluster, whose Nodes it registers in the management cluster.
"""

from __future__ import annotations

import base64
import json
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from simulations.testbeds.kubernetes import image, observe
from simulations.testbeds.kubernetes.certificates import Authority
from support.kubernetes_page import User
from support.management import named
from support.supplied import supplied
from weaveipam.kube.client import Object
from weaveipam.kube.objects import condition_of

PROVIDERS = {
    "cluster-api": {"name": "cluster-api", "type": "CoreProvider"},
    "infrastructure-metal3": {"name": "metal3", "type": "InfrastructureProvider"},
    "ipam-metal3": {"name": "metal3", "type": "IPAMProvider"},
}
"""The supplied directories. Each contains the files `manager`, `components.yaml` and `metadata.yaml`."""

_HEALTHY = {"Ready": "True", "MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False"}


def kubectl(user: User, *words: str, typed: str | None = None) -> str:
    """Returns the output of a command, which must succeed."""
    done = user.cluster.control.kubectl(words, text=typed)
    assert done.returncode == 0, done.stderr
    return done.stdout


def install_providers(user: User) -> None:
    """Puts `clusterctl` on the user's path, and installs all providers from a local repository."""
    layout, config = user.cluster.layout, user.checkout / "clusterctl.yaml"
    providers = [{**entry, "url": str(_publish(user, label))} for label, entry in PROVIDERS.items()]
    no_download = {"url": str(user.checkout / "cert-manager.yaml")}
    config.write_text(yaml.safe_dump({"providers": providers, "cert-manager": no_download}))
    script = layout.directory / "clusterctl"
    script.write_text(
        f"#!/bin/sh\nexec nsenter --net={user.cluster.network.control} env -i HOME={user.checkout} "
        f"KUBECONFIG={layout.kubeconfig()} CLUSTERCTL_DISABLE_VERSIONCHECK=true "
        f'{supplied("clusterctl")} --config={config} "$@"\n'
    )
    script.chmod(0o755)
    crds = [
        _schemaless_crd("cert-manager.io", "v1", "Issuer"),
        _schemaless_crd("cert-manager.io", "v1", "Certificate"),
        _schemaless_crd("metal3.io", "v1alpha1", "BareMetalHost"),
    ]
    kubectl(user, "apply", "-f-", typed=yaml.safe_dump_all(crds))
    user.repeat("kubectl get issuers,certificates,baremetalhosts")
    user.run(
        "clusterctl init --bootstrap - --control-plane - --infrastructure metal3 --ipam metal3 "
        "--wait-providers"
    )


def _publish(user: User, label: str) -> Path:
    """Adds a provider to the local repository and its image to the nodes, and returns its manifest."""
    source = supplied(label)
    objects = list(yaml.load_all((source / "components.yaml").read_text(), yaml.CSafeLoader))
    (deployment,) = (item for item in objects if item["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    container.update(image=f"registry.example.org/{label}:test", imagePullPolicy="Never")
    archive, links = user.checkout / "product.tar", {"/manager": "/usr/local/bin/manager"}
    image.save_product(archive, container["image"], [source / "manager"], links)
    for node in user.nodes:
        node.import_images(archive)
    archive.unlink()

    series = yaml.safe_load((source / "metadata.yaml").read_text())["releaseSeries"][0]
    manifest = user.checkout / label / f"v{series['major']}.{series['minor']}.0" / "components.yaml"
    manifest.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source / "metadata.yaml", manifest.parent)
    _add_certificate(Authority(user.cluster.layout), objects)
    manifest.write_text(yaml.dump_all(objects, Dumper=yaml.CSafeDumper))
    return manifest


def _add_certificate(authority: Authority, objects: list[Object]) -> None:
    """Adds the Secret and the CA bundles that cert-manager would provide for a provider's webhooks."""
    (request,) = (item for item in objects if item["kind"] == "Certificate")
    name, hosts = request["spec"]["secretName"], request["spec"]["dnsNames"]
    certificate, key = authority.sign(name, "/CN=webhook", tuple(f"DNS:{host}" for host in hosts))
    for item in objects:
        conversion = item.get("spec", {}).get("conversion", {}).get("webhook")
        for webhook in filter(None, [conversion, *item.get("webhooks", ())]):
            webhook["clientConfig"]["caBundle"] = _encoded(authority.certificate)
    metadata = {"name": name, "namespace": request["metadata"]["namespace"]}
    data = {"tls.crt": _encoded(certificate), "tls.key": _encoded(key)}
    objects.append({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data})


def _encoded(path: Path) -> str:
    return base64.b64encode(path.read_bytes()).decode()


def _schemaless_crd(group: str, version: str, kind: str) -> Object:
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"name": version, "served": True, "storage": True, "schema": schema}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{**served, "subresources": {"status": {}}}],
    }
    return named({"metadata": {"name": f"{plural}.{group}"}, "spec": spec})


def start_control_plane(user: User, cluster: str) -> None:
    """Makes the management cluster's API server also serve as the control plane of a Cluster."""
    kubeconfig = kubectl(user, "config", "view", "--flatten")
    metadata = {"name": f"{cluster}-kubeconfig", "labels": {"cluster.x-k8s.io/cluster-name": cluster}}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"value": kubeconfig}}
    kubectl(user, "apply", "-f-", typed=json.dumps(secret))
    kubectl(user, "wait", f"cluster/{cluster}", "--for=condition=InfrastructureReady", "--timeout=3m")
    condition = {
        "type": "ControlPlaneInitialized",
        "status": "True",
        "reason": "Initialized",
        "message": "",
        "lastTransitionTime": "2020-01-01T00:00:00Z",
    }
    _set_status(user, f"cluster/{cluster}", conditions=[condition])


def add_hosts(user: User, count: int) -> None:
    """Creates BareMetalHosts, which `operate_hosts` makes available."""
    host = {"apiVersion": "metal3.io/v1alpha1", "kind": "BareMetalHost", "spec": {"online": False}}
    hosts = ({**host, "metadata": {"name": f"host-{number}"}} for number in range(count))
    kubectl(user, "apply", "-f-", typed=yaml.safe_dump_all(hosts))


def operate_hosts(user: User) -> list[Object]:
    """Gives each host with an image a healthy Node, frees the other hosts, and returns the former."""
    items = observe.objects(user.cluster, "baremetalhosts,nodes")
    nodes = {item["metadata"]["name"]: item for item in items if item["kind"] == "Node"}
    hosts = [item for item in items if item["kind"] == "BareMetalHost"]
    for host in hosts:
        name, state = host["metadata"]["name"], "available"
        if host["spec"].get("image"):
            state = "provisioned"
            _report_healthy(user, host, nodes.get(name, {}))
        elif name in nodes:
            kubectl(user, "delete", "node", name, "--ignore-not-found")
        if host.get("status", {}).get("provisioning", {}).get("state") != state:
            _set_status(user, f"baremetalhost/{name}", provisioning={"state": state})
    return [host for host in hosts if host["spec"].get("image")]


def _report_healthy(user: User, host: Object, node: Object) -> None:
    """Registers a host's Node if `node` is empty, and marks it as ready, as a kubelet does."""
    name = host["metadata"]["name"]
    if not node:
        metadata = {"name": name, "labels": {"metal3.io/uuid": host["metadata"]["uid"]}}
        new = {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": {"unschedulable": True}}
        kubectl(user, "create", "-f-", typed=json.dumps(new))
    if condition_of(node, "Ready").get("status") != "True":
        heartbeat = {"lastHeartbeatTime": datetime.now(UTC).isoformat()}
        conditions = [{"type": kind, "status": status, **heartbeat} for kind, status in _HEALTHY.items()]
        _set_status(user, f"node/{name}", conditions=conditions)


def _set_status(user: User, target: str, **status: Any) -> None:
    patch = json.dumps({"status": status})
    kubectl(user, "patch", target, "--subresource=status", "--type=merge", "--patch", patch)
