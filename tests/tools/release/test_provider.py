"""
The files for clusterctl follow the provider contract of Cluster API, and their controller serves claims.

The rules are in the Cluster API book, in "clusterctl Provider Contract" and "IPAM Provider Specification".
tests/controller/machine_claims checks the rules for the behaviour, such as pausing and finalizers.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.waiting import wait_until
from support.management import Kubectl, Replicas, named
from tools.release import provider
from tools.release.images import Image
from tools.release.manifests import DEPLOY
from weaveipam import __version__

Object = dict[str, Any]

CLUSTERCTL = "clusterctl.cluster.x-k8s.io"
GROUP = "ipam.cluster.x-k8s.io"
DEFINITION = "CustomResourceDefinition"
WEBHOOKS = "ValidatingWebhookConfiguration"
GLOBAL = {"Namespace", DEFINITION, "ClusterRole", "ClusterRoleBinding", WEBHOOKS}
EXAMPLE = f"""
apiVersion: {GROUP}/v1alpha2
kind: InClusterIPPool
metadata: {{name: machines, namespace: default}}
spec: {{addresses: [10.20.0.100-10.20.0.199], prefix: 24}}
---
apiVersion: {GROUP}/v1beta2
kind: IPAddressClaim
metadata: {{name: first, namespace: default}}
spec: {{poolRef: {{apiGroup: {GROUP}, kind: InClusterIPPool, name: machines}}}}
"""
CRITICAL_NEEDS_QUOTA = """
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: ResourceQuota
    configuration:
      apiVersion: apiserver.config.k8s.io/v1
      kind: ResourceQuotaConfiguration
      limitedResources:
        - resource: pods
          matchScopes:
            - scopeName: PriorityClass
              operator: In
              values: [system-node-critical, system-cluster-critical]
"""


@pytest.fixture(scope="module")
def files() -> dict[str, str]:
    """The files for an image with a short name."""
    return provider.files(Image.parse("weaveipam"))


@pytest.fixture(scope="module")
def objects(files: dict[str, str]) -> list[Object]:
    """The components."""
    return list(yaml.safe_load_all(files["ipam-components.yaml"]))


def of_kind(objects: list[Object], *kinds: str) -> list[Object]:
    """The objects of some kinds, of which there must be one at least."""
    found = [item for item in objects if item["kind"] in kinds]
    assert found
    return found


def references(objects: list[Object]) -> list[Object]:
    """The places, apart from metadata, in which clusterctl replaces the namespace."""
    bindings = of_kind(objects, "RoleBinding", "ClusterRoleBinding")
    return [subject for item in bindings for subject in item["subjects"]] + [
        hook["clientConfig"]["service"] for item in of_kind(objects, WEBHOOKS) for hook in item["webhooks"]
    ]


def test_the_files_have_the_usual_names(files: dict[str, str]) -> None:
    """
    The release has both files that a provider repository needs.

    Cluster templates are only for infrastructure providers.
    """
    assert {"metadata.yaml", "ipam-components.yaml"} == files.keys()


def test_the_version_has_a_series_with_a_contract(files: dict[str, str]) -> None:
    """The tag must be a semantic version, and its series is listed once."""
    metadata = yaml.safe_load(files["metadata.yaml"])
    major, minor, _ = (int(number) for number in __version__.split("."))
    contracts = [
        series["contract"]
        for series in metadata.pop("releaseSeries")
        if (series["major"], series["minor"]) == (major, minor)
    ]

    assert {"apiVersion": f"{CLUSTERCTL}/v1alpha3", "kind": "Metadata"} == metadata
    assert ["v1beta2"] == contracts


def test_all_objects_are_in_the_one_namespace(objects: list[Object]) -> None:
    """
    All objects are in one namespace, which is created first.

    It is the provider's own, because `delete --include-namespace` deletes it.
    """
    assert [objects[0]] == of_kind(objects, "Namespace")
    assert "weaveipam" == objects[0]["metadata"]["name"]
    assert {(True, None), (False, "weaveipam")} == {
        (item["kind"] in GLOBAL, item["metadata"].get("namespace")) for item in objects
    }


def test_another_target_namespace_reaches_all_places(files: dict[str, str], objects: list[Object]) -> None:
    """No argument, variable or text names a namespace, because clusterctl would not replace it there."""
    places = [item["metadata"] for item in objects if item["kind"] not in GLOBAL] + references(objects)

    assert {"weaveipam"} == {place["namespace"] for place in places}
    assert len(places) == files["ipam-components.yaml"].count("namespace: weaveipam\n")
    assert [] == re.findall(r"kube-system|\.svc\b|namespace=", files["ipam-components.yaml"])


def test_all_objects_have_the_label_of_the_provider(objects: list[Object]) -> None:
    """All objects have the provider label, by which `clusterctl delete` and `upgrade` find them."""
    assert {"ipam-weaveipam"} == {item["metadata"]["labels"]["cluster.x-k8s.io/provider"] for item in objects}


def test_clusterctl_deletes_the_roles(objects: list[Object]) -> None:
    """Role names begin with the namespace, because clusterctl does not delete other roles."""
    names = [item["metadata"]["name"] for item in of_kind(objects, "ClusterRole", "ClusterRoleBinding")]

    assert [] == [name for name in names if not name.startswith(f"{objects[0]['metadata']['name']}-")]


def test_it_takes_the_claims_from_a_controller_that_kubectl_has_installed(objects: list[Object]) -> None:
    """
    The provider takes over the role binding of a controller that kubectl has installed.

    Two controllers with different Leases therefore never assign addresses at the same time.
    """
    *_, before = yaml.safe_load_all((DEPLOY / "claims" / "cluster-api.yaml").read_text())
    bindings = {item["metadata"]["name"]: item for item in of_kind(objects, before["kind"])}
    after = bindings[before["metadata"]["name"]]

    assert before["roleRef"] == after["roleRef"]
    assert ["weaveipam"] == [subject["namespace"] for subject in after["subjects"]]


def test_the_controller_is_the_container_manager(objects: list[Object]) -> None:
    """
    The controller is the container `manager` of a Deployment, and is not limited to a namespace.

    All images have canonical names.
    """
    (deployment,) = of_kind(objects, "Deployment")
    containers = deployment["spec"]["template"]["spec"]["containers"]
    (manager,) = (container for container in containers if container["args"][0] == "controller")

    assert "manager" == manager["name"]
    assert [] == [argument for argument in manager["args"] if argument.startswith("--namespace")]
    assert {f"docker.io/library/weaveipam:{__version__}"} == {container["image"] for container in containers}


def test_the_pod_has_no_priority_class(objects: list[Object]) -> None:
    """The pod has no priority class, because GKE allows the critical classes only in kube-system."""
    assert "priorityClassName" not in of_kind(objects, "Deployment")[0]["spec"]["template"]["spec"]


@pytest.mark.nightly
def test_the_pod_is_admitted_where_critical_pods_are_limited(
    objects: list[Object], own_api_server: ApiServer, tmp_path: Path
) -> None:
    """The pod is admitted even if, as on GKE, critical pods need a quota in their namespace."""
    settings = tmp_path / "admission.yaml"
    settings.write_text(CRITICAL_NEEDS_QUOTA)
    own_api_server.stop()
    own_api_server.start(f"--admission-control-config-file={settings}")
    kubectl = Kubectl(own_api_server.kubeconfig)
    spec = of_kind(objects, "Deployment")[0]["spec"]["template"]["spec"]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "a", "namespace": "weaveipam"}}
    critical = {**spec, "priorityClassName": "system-cluster-critical"}

    kubectl("create", "-f", "-", typed=yaml.safe_dump_all([objects[0], {**pod, "spec": spec}]))
    with pytest.raises(AssertionError, match="insufficient quota to match these scopes"):
        kubectl("create", "-f", "-", typed=yaml.safe_dump({**pod, "spec": critical}))


def test_replacing_variables_changes_nothing(files: dict[str, str]) -> None:
    """
    The variable substitution of clusterctl changes nothing in the components.

    It interprets `${`, and treats `$$` and some backslashes as escapes, but leaves `$(NAME)` alone.
    """
    assert [] == re.findall(r"\$[{$]|\\[\\/]", files["ipam-components.yaml"])


def test_nothing_outside_the_components_is_needed(objects: list[Object]) -> None:
    """The components have all roles, accounts and the webhook Service, and mount no Secret or ConfigMap."""
    pod = of_kind(objects, "Deployment")[0]["spec"]["template"]["spec"]
    named_ones = [item["roleRef"] for item in of_kind(objects, "RoleBinding", "ClusterRoleBinding")]
    named_ones += [*references(objects), {"kind": "ServiceAccount", "name": pod["serviceAccountName"]}]
    present = [(item["kind"], item["metadata"]["name"]) for item in objects]

    assert {(place.get("kind", "Service"), place["name"]) for place in named_ones} <= set(present)
    assert len(present) == len(set(present))
    assert all("emptyDir" in volume for volume in pod["volumes"])


def test_only_the_pools_are_defined(objects: list[Object]) -> None:
    """
    Only pool CRDs are included.

    Claims and addresses belong to Cluster API, and Metal3's kinds to Metal3.
    """
    kinds = {f"{scope}InCluster{kind}Pool" for scope in ("", "Global") for kind in ("IP", "Prefix")}
    rules = [rule for hook in of_kind(objects, WEBHOOKS)[0]["webhooks"] for rule in hook["rules"]]

    assert {(kind, f"{kind.lower()}s.{GROUP}") for kind in kinds} == {
        (item["spec"]["names"]["kind"], item["metadata"]["name"]) for item in of_kind(objects, DEFINITION)
    }
    assert [[GROUP]] == [rule["apiGroups"] for rule in rules]


def test_pools_name_their_contract_and_are_moved(objects: list[Object]) -> None:
    """`clusterctl move` takes each pool with the addresses that it owns. Each has conditions."""
    for item in of_kind(objects, DEFINITION):
        labels, (version,) = item["metadata"]["labels"], item["spec"]["versions"]
        assert version["name"] == labels["cluster.x-k8s.io/v1beta2"]
        assert {CLUSTERCTL, f"{CLUSTERCTL}/move-hierarchy"} <= labels.keys()
        assert "conditions" in version["schema"]["openAPIV3Schema"]["properties"]["status"]["properties"]


def installed_in(namespace: str, text: str) -> list[Object]:
    """The components for `--target-namespace`, with the empty `--namespace` that a manager must accept."""
    objects = list(yaml.safe_load_all(text.replace("namespace: weaveipam\n", f"namespace: {namespace}\n")))
    objects[0]["metadata"]["name"] = namespace
    of_kind(objects, "Deployment")[0]["spec"]["template"]["spec"]["containers"][0]["args"] += ["--namespace="]
    return objects


@pytest.mark.slow
def test_the_components_serve_a_claim(files: dict[str, str], api_server: ApiServer, tmp_path: Path) -> None:
    """
    The components' RBAC permissions are enough to serve a claim in any namespace.

    test_management_cluster.py upgrades the components on real nodes.
    """
    kubectl = Kubectl(api_server.kubeconfig)
    replicas = Replicas(kubectl, api_server.kubeconfig, tmp_path, "elsewhere")
    objects = installed_in("elsewhere", files["ipam-components.yaml"])
    kubectl("create", "-f", "-", typed=yaml.safe_dump_all([*map(named, definitions("v1beta2")), *objects]))
    kubectl("wait", "--for=condition=Established", "crd", "--all")
    kubectl("create", "-f", "-", typed=EXAMPLE)
    try:
        replicas.start()
        (address,) = wait_until(lambda: kubectl.items(f"ipaddresses.{GROUP}"))
        wait_until(lambda: "caBundle" in json.dumps(kubectl.items(WEBHOOKS)))
    finally:
        replicas.end()

    assert ("first", "10.20.0.100") == (address["metadata"]["name"], address["spec"]["address"])
    assert [("IPAddressClaim", True, True), ("InClusterIPPool", False, True)] == [
        (owner["kind"], owner["controller"], owner["blockOwnerDeletion"])
        for owner in address["metadata"]["ownerReferences"]
    ]
