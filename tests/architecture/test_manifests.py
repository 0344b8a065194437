"""The manifests in deploy/kubernetes and deploy/presets work with kubectl and the program."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaveipam import __version__
from weaveipam.config.routes import load_routes
from weaveipam.kube.client import TIMEOUT_S

ROOT = Path(__file__).resolve().parents[2]
BASE = ROOT / "deploy" / "kubernetes"
PRESETS = ROOT / "deploy" / "presets"
LABELS = {"app.kubernetes.io/name": "weaveipam"}


Documents = dict[tuple[str, str], dict[str, Any]]
"""Objects by kind and name."""


def documents(text: str) -> Documents:
    """The objects in a YAML stream."""
    found = [document for document in yaml.safe_load_all(text) if document]
    return {(document["kind"], document["metadata"]["name"]): document for document in found}


def base() -> Documents:
    """The objects that `kubectl apply -k deploy/kubernetes` applies."""
    files = yaml.safe_load((BASE / "kustomization.yaml").read_text())["resources"]
    return documents("\n---\n".join((BASE / name).read_text() for name in files))


def cleaner() -> Documents:
    """The objects that clean the nodes when everything else is deleted."""
    return documents((BASE / "uninstall" / "daemonset.yaml").read_text())


def pod(objects: Documents) -> dict[str, Any]:
    """The pod that runs on each node."""
    spec: dict[str, Any] = objects["DaemonSet", "weaveipam"]["spec"]["template"]["spec"]
    return spec


def containers(objects: Documents) -> dict[str, dict[str, Any]]:
    """The containers of the pod, by name."""
    spec = pod(objects)
    return {each["name"]: each for each in (*spec.get("initContainers", ()), *spec["containers"])}


def kubectls() -> dict[str, str]:
    """The `kubectl` programs of this machine, by their version of Kustomize."""
    places = (os.environ.get("KUBEBUILDER_ASSETS", ""), os.environ.get("PATH", ""))
    found: dict[str, str] = {}
    for place in filter(None, places):
        program = shutil.which("kubectl", path=place)
        if program is not None:
            command = [program, "version", "--client", "--output=json"]
            answer = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
            # Releases before 1.24 do not show it. They have version 2.0.3, and from 1.21 on version 4.
            found[json.loads(answer.stdout).get("kustomizeVersion", "v2.0.3")] = program
    return found


def presets() -> list[str]:
    """The presets that can be applied. Components are only added to them."""
    files = sorted(PRESETS.glob("*/kustomization.yaml"))
    return [file.parent.name for file in files if yaml.safe_load(file.read_text()).get("kind") != "Component"]


KUBECTLS = kubectls()
needs_kubectl = pytest.mark.skipif(not KUBECTLS, reason="kubectl is not installed")
modern = next((program for version, program in KUBECTLS.items() if int(version[1]) >= 4), None)
"""A kubectl that knows the fields in the presets."""


def render(program: str, directory: Path) -> Documents:
    """The output of kubectl for a directory, which must have no warnings."""
    outcome = subprocess.run(
        [program, "kustomize", str(directory)], capture_output=True, text=True, timeout=60, check=False
    )
    assert (outcome.returncode, outcome.stderr) == (0, "")
    return documents(outcome.stdout)


@pytest.mark.slow
@needs_kubectl
@pytest.mark.parametrize("version", KUBECTLS)
def test_kubectl_understands_the_base(version: str) -> None:
    """Old and new releases of kubectl apply the objects that are in the files."""
    assert render(KUBECTLS[version], BASE) == base()


@pytest.mark.slow
@pytest.mark.skipif(modern is None, reason="no kubectl of release 1.21 or newer is installed")
@pytest.mark.parametrize("name", presets())
def test_presets_change_only_addresses_and_places(name: str, tmp_path: Path) -> None:
    """A preset has all objects of the base, with its own settings, directories and permissions."""
    assert modern is not None
    expected = render(modern, ROOT / "deploy" / "pod-network") if name == "own" else base()
    objects = render(modern, PRESETS / name)
    for key in objects.keys() - expected.keys():
        assert key[0] == "RoleBinding"
    objects = {key: objects[key] for key in expected}
    config = objects["ConfigMap", "weaveipam"]["data"]["config.toml"]
    assert agent_accepts(objects, config, tmp_path)
    assert tomllib.loads(config).keys() == {"pool", "routes"}
    expected["ConfigMap", "weaveipam"]["data"]["config.toml"] = config
    if name == "openshift":
        (routes,) = (container for container in pod(objects)["containers"] if container["name"] == "routes")
        environ = {variable["name"]: variable["value"] for variable in routes.pop("env")}
        assert load_routes({"pools": ("pods",)}, environ, None).close_tcp_ports == (22623, 22624)
    for each in (objects, expected):
        pod(each)["volumes"] = sorted(volume["name"] for volume in pod(each)["volumes"])
    assert objects == expected


@pytest.mark.slow
@pytest.mark.skipif(modern is None, reason="no kubectl of release 1.21 or newer is installed")
def test_components_are_added_where_the_preset_says(tmp_path: Path) -> None:
    """With its comments activated, the preset `own` serves metrics on the node, and encrypts packets."""
    assert modern is not None
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    file = tmp_path / "deploy" / "presets" / "own" / "kustomization.yaml"
    file.write_text(re.sub(r"^  # - ", "  - ", file.read_text(), flags=re.MULTILINE))
    objects = render(modern, file.parent)
    agent = containers(objects)["weaveipam"]
    values = {each["name"]: each.get("value") for each in agent["env"]}
    mounts = {mount["mountPath"]: mount["name"] for mount in agent["volumeMounts"]}
    (monitor,) = documents((ROOT / "deploy" / "monitoring" / "podmonitor.yaml").read_text()).values()

    assert values["WEAVEIPAM_HTTP"] == "0.0.0.0:6784"
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    assert endpoint["port"] in {port["name"] for port in agent["ports"]}
    keys = mounts[str(Path(values["WEAVEIPAM_KEYRING"]).parent)]
    assert keys in {volume["name"] for volume in pod(objects)["volumes"] if "secret" in volume}


@pytest.mark.slow
@pytest.mark.skipif(modern is None, reason="no kubectl of release 1.21 or newer is installed")
def test_one_command_adds_rules_and_dashboard() -> None:
    """`kubectl apply -k deploy/monitoring` installs them for the Prometheus Operator and Grafana."""
    assert modern is not None
    objects = render(modern, ROOT / "deploy" / "monitoring")
    dashboard = objects.pop(("ConfigMap", "weaveipam-dashboard"))

    assert objects.keys() == {("PodMonitor", "weaveipam"), ("PrometheusRule", "weaveipam")}
    assert json.loads(dashboard["data"]["weaveipam.json"])["title"] == "weaveipam"


def agent_accepts(objects: Documents, config: str, directory: Path) -> bool:
    """Whether the agent accepts the arguments, variables and configuration in a manifest."""
    agent = containers(objects)["weaveipam"]
    file = directory / "config.toml"
    file.write_text(config)
    fields = {"spec.nodeName": "node-1", "status.hostIP": "192.0.2.14"}
    environ = {
        each["name"]: each.get("value") or fields[each["valueFrom"]["fieldRef"]["fieldPath"]]
        for each in agent["env"]
    }
    arguments = [
        re.sub(r"\$\((\w+)\)", lambda match: environ[match[1]], argument).replace(
            "/etc/weaveipam/config.toml", str(file)
        )
        for argument in agent["args"]
    ]
    command = [sys.executable, "-m", "weaveipam", *arguments, "--check-config"]
    outcome = subprocess.run(
        command, capture_output=True, text=True, timeout=60, env=os.environ | environ, check=False
    )
    assert outcome.returncode == 0, outcome.stderr
    return outcome.stderr == ""


@pytest.mark.slow
def test_agent_accepts_the_base(tmp_path: Path) -> None:
    """The agent accepts the arguments, variables and configuration in the base."""
    objects = base()

    assert agent_accepts(objects, objects["ConfigMap", "weaveipam"]["data"]["config.toml"], tmp_path)


def test_images_have_the_version() -> None:
    """All containers use the image that the Dockerfile names, with the present version as its tag."""
    image = f"weaveipam:{__version__}"
    (built,) = re.findall(r"--tag (\S+)", (ROOT / "deploy" / "Dockerfile").read_text())
    own = yaml.safe_load((PRESETS / "own" / "kustomization.yaml").read_text())["images"]
    specs = [
        each["spec"]["template"]["spec"] for each in base().values() if "template" in each.get("spec", {})
    ]
    specs += [each["spec"]["template"]["spec"] for each in cleaner().values()]
    named = [
        each["image"] for spec in specs for each in (*spec.get("initContainers", ()), *spec["containers"])
    ]

    assert set(named) == {image} == {built}
    assert own == [{"name": "weaveipam", "newName": "weaveipam", "newTag": __version__}]


def test_upgrades_keep_the_selector() -> None:
    """The DaemonSet keeps its name and selector in all releases, because a selector cannot change."""
    spec = base()["DaemonSet", "weaveipam"]["spec"]

    assert spec["selector"] == {"matchLabels": LABELS}
    assert spec["template"]["metadata"]["labels"] == LABELS | {"weaveipam.io/install-mode": "pod-network"}
    assert base()["Service", "weaveipam-peers"]["spec"]["selector"] == LABELS


def test_applying_again_keeps_how_the_cluster_began() -> None:
    """The manifest's cluster ConfigMap has no data, so reapplying it keeps the first daemon's data."""
    assert base()["ConfigMap", "weaveipam-cluster"].keys() == {"apiVersion", "kind", "metadata"}


def test_the_controller_runs_where_no_node_is_ready() -> None:
    """The controller runs on unready nodes, because it must start a cluster whose nodes are all new."""
    spec = base()["Deployment", "weaveipam-controller"]["spec"]["template"]["spec"]
    tolerated = {each["key"] for each in spec["tolerations"] if each.get("effect") in {None, "NoSchedule"}}

    assert {"node.kubernetes.io/not-ready", "node.kubernetes.io/network-unavailable"} <= tolerated


def test_no_probe_kills_a_container_on_a_busy_node() -> None:
    """Probes give each container five minutes to start, then tolerate delays and a minute of silence."""
    probed = [
        container
        for file in (ROOT / "deploy").rglob("*.yaml")
        if file.parent.name != "templates" and "livenessProbe" in (text := file.read_text())
        for item in documents(text).values()
        for container in item.get("spec", {}).get("template", {}).get("spec", {}).get("containers", ())
        if "livenessProbe" in container
    ]

    assert {"weaveipam", "controller", "daemon", "netbox"} <= {container["name"] for container in probed}
    for container in probed:
        start, life = container["startupProbe"], container["livenessProbe"]
        assert start["periodSeconds"] * start["failureThreshold"] >= 300
        assert life["periodSeconds"] * life["failureThreshold"] >= 60
        assert life["timeoutSeconds"] >= 5


def test_mounts_and_ports_exist() -> None:
    """Each mount has a volume, each volume is mounted, and the Service has the daemon's ports."""
    objects = base()
    mounted = {mount["name"] for each in containers(objects).values() for mount in each["volumeMounts"]}
    gossip = {
        (port["port"], port["protocol"]) for port in objects["Service", "weaveipam-peers"]["spec"]["ports"]
    }
    ports = containers(objects)["weaveipam"]["ports"]

    assert mounted == {volume["name"] for volume in pod(objects)["volumes"]}
    assert gossip == {(port["containerPort"], port["protocol"]) for port in ports}


def test_daemon_sees_the_hosts_paths() -> None:
    """The CNI plugin runs on the host, and finds the daemon's files at the same paths."""
    volumes = {volume["name"]: volume.get("hostPath", {}).get("path") for volume in pod(base())["volumes"]}
    mounts = containers(base())["weaveipam"]["volumeMounts"]

    assert {mount["name"] for mount in mounts if volumes[mount["name"]] != mount["mountPath"]} == {"config"}


def test_containers_have_the_least_power() -> None:
    """The daemon has no capabilities, and no container can gain any or write to its image."""
    added = {}
    for name, each in containers(base()).items():
        context = each["securityContext"]
        assert context["capabilities"]["drop"] == ["ALL"]
        assert context["allowPrivilegeEscalation"] is False
        assert context["readOnlyRootFilesystem"] is True
        added[name] = context["capabilities"].get("add", [])

    assert added == {"cni-install": ["DAC_OVERRIDE"], "weaveipam": [], "routes": ["NET_ADMIN", "NET_RAW"]}


@pytest.mark.parametrize("name", ["rbac.yaml", "controller.yaml"])
def test_every_right_has_a_reason(name: str) -> None:
    """Each RBAC rule of the daemons and the controller has a comment above it, to which the manual refers."""
    text = (ROOT / "deploy" / "kubernetes" / name).read_text()
    rules = [rule for item in yaml.safe_load_all(text) if item for rule in item.get("rules", ())]

    assert rules
    assert len(rules) == len(re.findall(r"^  # .+\n  - apiGroups:", text, re.MULTILINE))


def test_the_controller_outwaits_an_unreachable_webhook() -> None:
    """`failurePolicy: Ignore` helps only if the API server gives up before the controller does."""
    objects = documents((ROOT / "deploy" / "claims-webhook" / "webhook.yaml").read_text())
    webhooks = objects["ValidatingWebhookConfiguration", "weaveipam-webhook"]["webhooks"]

    assert max(webhook["timeoutSeconds"] for webhook in webhooks) <= TIMEOUT_S / 2


def test_the_preset_own_begins_with_the_default_settings() -> None:
    """The `own` preset has the default settings, so copying it to set an image changes no addresses."""
    default = base()["ConfigMap", "weaveipam"]["data"]["config.toml"]
    assert tomllib.loads((PRESETS / "own" / "config.toml").read_text()) == tomllib.loads(default)
