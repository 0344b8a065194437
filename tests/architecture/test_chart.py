"""The Helm chart renders the objects of the kustomizations, and refuses values that cannot work."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.kubernetes.programs import program
from support.chart import CHART, ROOT, needs_helm
from weaveipam.config.cluster_facts import ENFORCE_BINDING
from weaveipam.config.config import pools_in
from weaveipam.config.pools import parse_pool, parse_pools
from weaveipam.controller.pools.spec import table_of

pytestmark = [needs_helm, pytest.mark.slow, pytest.mark.computes]

DEPLOY = ROOT / "deploy"
NETBOX = f"--set=netbox.enabled=true --set-file=netbox.config={DEPLOY}/netbox/netbox.toml"
EVERYTHING = (
    "--set=services.enabled=true,services.groups=true,networkInstances.enabled=true,grpc.enabled=true "
    "--set=claims.clusterApi=true,claims.metal3=true,claims.webhook=true,podNetwork.ownKeys=true "
    f"--set=monitoring.enabled=true,monitoring.operator=true {NETBOX}"
)
CHOICES = ("--set=podNetwork.enabled=true,networkPolicy.enabled=false",)
"""The values that the chart requires when it cannot read the cluster. Later options override them."""
MANAGEMENT = "--set=podNetwork.enabled=false"
POOL = "services.pools[0].name=lan,services.pools[0].services=layer2,services.pools[0]"
STATE = {"weaveipam-gossip", "weaveipam-cluster", "weaveipam-nodes"}
STANDARD_LABELS = {
    "helm.sh/chart",
    *(f"app.kubernetes.io/{key}" for key in ("instance", "version", "managed-by")),
}
SYNC_OPTIONS = "argocd.argoproj.io/sync-options"
CLIENT_SIDE = (SYNC_OPTIONS, "ServerSideApply=false")
COMPONENTS = {
    str(file.parent.relative_to(DEPLOY))
    for file in DEPLOY.rglob("kustomization.yaml")
    if "kind: Component" in file.read_text()
}
DISTRIBUTIONS = sorted(
    {file.name for file in (DEPLOY / "presets").iterdir() if f"presets/{file.name}" not in COMPONENTS}
    - {"own"}
)
SERVICES_ONLY = "--set=podNetwork.enabled=false,services.enabled=true"
SECONDARY_ONLY = "--set=podNetwork.enabled=false,secondaryNetworks.enabled=true"
DAEMONS_ONLY = ["kubernetes", "addon/no-pod-network", "addon/no-cni", "addon/no-routes"]

SWITCHES = {
    "": ["kubernetes"],
    **{f"--set=distribution={name}": [f"presets/{name}"] for name in DISTRIBUTIONS},
    "--set=podNetwork.ownKeys=true": ["kubernetes", "presets/keys"],
    "--set=podNetwork.migration=true,podNetwork.ranges={10.32.0.0/13}": ["kubernetes", "presets/migration"],
    "--set=podNetwork.migration=true,podNetwork.ranges={10.32.0.0/13},networkPolicy.enabled=true": [
        "kubernetes",
        "presets/network-policy",
        "presets/migration",
    ],
    "--set=networkPolicy.enabled=true": ["pod-network"],
    **{
        f"--set=networkPolicy.enabled=true,distribution={name}": [f"pod-network/{name}"]
        for name in DISTRIBUTIONS
    },
    "--set=services.enabled=true": ["kubernetes", "services"],
    "--set=services.enabled=true,services.groups=true": [
        "kubernetes",
        "services",
        "services/definitions.yaml",
    ],
    "--set=services.enabled=true,services.bgp.enabled=true": ["kubernetes", "services", "bgp"],
    "--set=claims.clusterApi=true": ["kubernetes", "claims/cluster-api.yaml"],
    "--set=claims.metal3=true,claims.webhook=true": ["kubernetes", "claims/metal3.yaml", "claims-webhook"],
    "--set=networkInstances.enabled=true": ["kubernetes", "nephio/network-instances.yaml"],
    "--set=grpc.enabled=true": ["kubernetes", "grpc"],
    NETBOX: ["kubernetes", "netbox"],
    "--set=monitoring.enabled=true": ["kubernetes", "presets/monitoring"],
    "--set=monitoring.enabled=true,monitoring.operator=true": [
        "kubernetes",
        "presets/monitoring",
        "monitoring",
    ],
    f"{MANAGEMENT},claims.clusterApi=true": ["management", "claims/cluster-api.yaml"],
    f"{MANAGEMENT},networkInstances.enabled=true": ["management", "nephio/network-instances.yaml"],
    "--set=secondaryNetworks.enabled=true,secondaryNetworks.replaceWhereabouts=true": [
        "kubernetes",
        "secondary-networks",
        "presets/replace-whereabouts",
    ],
    SERVICES_ONLY: ["addon/services"],
    SECONDARY_ONLY: ["addon/secondary-networks"],
    f"{SERVICES_ONLY} {SECONDARY_ONLY}": ["addon/all"],
    f"{SECONDARY_ONLY},secondaryNetworks.replaceWhereabouts=true": [
        "addon/secondary-networks",
        "presets/replace-whereabouts",
    ],
    f"{SECONDARY_ONLY},distribution=openshift": [
        "presets/openshift",
        "addon/no-pod-network",
        "addon/no-routes",
        "secondary-networks",
    ],
    f"{SERVICES_ONLY},monitoring.enabled=true,podNetwork.ownKeys=true": [
        "addon/services",
        "presets/monitoring",
        "presets/keys",
    ],
    f"--set=podNetwork.enabled=false,grpc.enabled=true {NETBOX}": [*DAEMONS_ONLY, "addon/grpc", "netbox"],
}
"""Options of Helm, and the paths in deploy/ that a user of kubectl applies for the same result."""

Objects = dict[tuple[str, str], dict[str, Any]]
"""By kind and name."""


def helm(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs Helm."""
    return subprocess.run([program("helm"), *arguments], capture_output=True, text=True, check=False)


def parse(text: str) -> Objects:
    """The objects in a YAML stream, in which none may be twice."""
    items = [item for item in yaml.load_all(text, yaml.CSafeLoader) if item]
    found = {(item["kind"], item["metadata"]["name"]): item for item in items}
    assert len(found) == len(items)
    return found


def template(options: str, chart: Path = CHART) -> Objects:
    """The objects of the chart, for options that are separated by spaces."""
    done = helm("template", "weaveipam", chart, *CHOICES, *options.split())
    assert (0, "") == (done.returncode, done.stderr)
    return parse(done.stdout)


def kustomize(paths: list[str], directory: Path) -> Objects:
    """The objects of these files, kustomizations and components together."""
    shutil.copytree(DEPLOY, directory / "deploy", ignore=shutil.ignore_patterns("helm"))
    lists: dict[str, list[str]] = {"resources": [], "components": []}
    for path in paths:
        lists["components" if path in COMPONENTS else "resources"].append(f"deploy/{path}")
    (directory / "kustomization.yaml").write_text(yaml.safe_dump(lists))
    text = subprocess.check_output([program("kubectl"), "kustomize", directory], text=True)
    # A changed configuration restarts this pod: here by a hash in the name, and with Helm by an annotation.
    return parse(re.sub(r"weaveipam-netbox-\w{10}\b", "weaveipam-netbox", text))


def comparable(value: Any, key: str = "") -> Any:
    """Leaves out the metadata that only the chart has, and sorts lists whose order has no meaning."""
    if isinstance(value, list):
        items = [comparable(item) for item in value]
        is_set = key in {"env", "ports", "volumeMounts", "volumes"}
        return sorted(items, key=lambda item: item["name"]) if is_set else items
    if not isinstance(value, dict):
        return value
    added = {"checksum/config", "checksum/manifest", "helm.sh/resource-policy", *STANDARD_LABELS}
    fields = {name: comparable(field, name) for name, field in value.items() if name not in added}
    return {
        name: field
        for name, field in fields.items()
        if (name, field) not in (("annotations", {}), ("labels", {}), CLIENT_SIDE)
    }


def pods(objects: Objects) -> dict[str, dict[str, Any]]:
    """The templates of pods, by the name of their workload."""
    kinds = {"DaemonSet", "Deployment"}
    return {name: item["spec"]["template"] for (kind, name), item in objects.items() if kind in kinds}


def containers(objects: Objects) -> dict[str, dict[str, Any]]:
    """All containers, by name."""
    specs = [pod["spec"] for pod in pods(objects).values()]
    return {
        item["name"]: item
        for spec in specs
        for item in (*spec.get("initContainers", ()), *spec["containers"])
    }


def annotated(objects: Objects, name: str, value: str) -> set[tuple[str, str]]:
    """The objects whose annotation has this value."""
    return {
        key for key, item in objects.items() if item["metadata"].get("annotations", {}).get(name) == value
    }


def kept(objects: Objects) -> set[tuple[str, str]]:
    """The objects that Helm does not delete. Flux and Argo CD must keep the same ones."""
    by_helm = annotated(objects, "helm.sh/resource-policy", "keep")
    assert by_helm == annotated(objects, "kustomize.toolkit.fluxcd.io/prune", "disabled")
    assert by_helm == annotated(objects, SYNC_OPTIONS, "Prune=false,Delete=false")
    return by_helm


def test_the_copies_of_the_manifests_are_up_to_date() -> None:
    """The chart has the files of deploy/ as they are now."""
    command = [sys.executable, str(ROOT / "tools" / "chart_manifests.py"), "--check"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (0, "") == (done.returncode, done.stderr)


def test_stale_copies_are_named_and_written_again(tmp_path: Path) -> None:
    """A stale copy of a changed or deleted manifest is reported and regenerated."""
    deploy = shutil.copytree(DEPLOY, tmp_path / "deploy")
    (tmp_path / "tools").mkdir()
    command = [sys.executable, shutil.copy(ROOT / "tools" / "chart_manifests.py", tmp_path / "tools")]
    (deploy / "grpc" / "server.yaml").write_text("changed")
    (deploy / "claims" / "metal3.yaml").unlink()
    copies = "deploy/helm/weaveipam/manifests"

    done = subprocess.run([*command, "--check"], capture_output=True, text=True, check=False)
    subprocess.run(command, check=True)

    stale = f"{copies}/claims/metal3.yaml, {copies}/grpc/server.yaml"
    assert (1, f"out of date: {stale}. Run `make generate`\n") == (done.returncode, done.stderr)
    assert "changed" == (tmp_path / copies / "grpc" / "server.yaml").read_text()
    assert not (tmp_path / copies / "claims" / "metal3.yaml").exists()


@pytest.mark.parametrize("options", SWITCHES, ids=lambda options: " ".join(SWITCHES[options]))
def test_a_switch_equals_its_kustomization(options: str, tmp_path: Path) -> None:
    """Helm and kubectl install the same objects."""
    expected = kustomize(SWITCHES[options], tmp_path)
    assert comparable(expected) == comparable(template(options))


def test_cleaning_leaves_only_the_cleaner_and_what_describes_the_data(tmp_path: Path) -> None:
    """
    With `cleanNodes`, only the cleaner, the CRDs and the state objects remain.

    `helm uninstall` then deletes everything except the CRDs.
    """
    before, cleaning = template(EVERYTHING), template(f"{EVERYTHING} --set=cleanNodes=true")
    definitions = {key for key in before if key[0] == "CustomResourceDefinition"}
    state = {key for key in before if key[1] in STATE}

    assert (len(STATE), definitions | state, definitions) == (len(state), kept(before), kept(cleaning))
    others = {key: item for key, item in cleaning.items() if key not in definitions | state}
    assert kustomize(["kubernetes/uninstall"], tmp_path) == comparable(others)


@pytest.mark.parametrize("options", ["", SERVICES_ONLY, f"{MANAGEMENT},claims.metal3=true"])
def test_argo_cd_syncs_a_release_when_it_adopts_it(options: str) -> None:
    """In each mode, some object lacks the label from which Argo CD concludes that it has synced before."""
    assert {"ServiceAccount"} == {
        kind
        for (kind, _), item in template(options).items()
        if "app.kubernetes.io/instance" not in item["metadata"]["labels"]
    }


def test_argo_cd_notices_a_removed_value_and_applies_it_client_side() -> None:
    """A removal also changes a field, which a server-side diff shows. The user's own sync options stay."""
    settings = "--set=services.settings.without-class=ignore,daemonSet.podLabels.team=net"
    before, after = (
        template(f"--set=services.enabled=true {settings}"),
        template("--set=services.enabled=true"),
    )

    changed = {key for key in after if before[key] != after[key]}
    assert {("ConfigMap", "weaveipam-services"), ("DaemonSet", "weaveipam")} == changed
    assert changed <= annotated(after, *CLIENT_SIDE)
    for key in changed:
        assert before[key]["metadata"]["annotations"] != after[key]["metadata"]["annotations"]
    own = template(f'--set-json=daemonSet.annotations={{{json.dumps(SYNC_OPTIONS)}:"Prune=false"}}')
    assert {("DaemonSet", "weaveipam")} == annotated(own, SYNC_OPTIONS, "Prune=false")


@pytest.mark.essential("chart")
def test_the_package_passes_the_linter_and_equals_the_directory(tmp_path: Path) -> None:
    """The package needs no file outside the chart."""
    assert 0 == helm("package", CHART, "--destination", tmp_path).returncode
    (package,) = tmp_path.iterdir()

    for options in ("", EVERYTHING, f"{MANAGEMENT},claims.metal3=true"):
        done = helm("lint", "--strict", package, *CHOICES, *options.split())
        assert (0, "") == (done.returncode, done.stderr), done.stdout
    assert template(EVERYTHING) == template(EVERYTHING, package)


@pytest.mark.parametrize("options", [EVERYTHING, f"{MANAGEMENT},claims.metal3=true", "--set=cleanNodes=true"])
def test_all_containers_use_the_image(options: str) -> None:
    """All containers use the configured image, with its tag, digest, pull policy and pull secrets."""
    digest = f"sha256:{'0' * 64}"
    image = f"image.repository=registry.example.org:5000/ipam,image.tag=test,image.digest={digest}"
    objects = template(f"{options} --set={image},image.pullPolicy=Always,imagePullSecrets[0].name=login")

    assert {(f"registry.example.org:5000/ipam:test@{digest}", "Always")} == {
        (container["image"], container["imagePullPolicy"]) for container in containers(objects).values()
    }
    assert all(pod["spec"]["imagePullSecrets"] == [{"name": "login"}] for pod in pods(objects).values())


def test_the_grpc_server_of_an_add_on_checks_the_namespaces() -> None:
    """The server does not rely on its NetworkPolicy, which the other pod network may not enforce."""
    objects = template("--set=podNetwork.enabled=false,grpc.enabled=true,grpc.namespaces={a,b}")

    assert ["--nephio-namespace=a", "--nephio-namespace=b"] == containers(objects)["grpc"]["args"][2:]
    policy = objects["NetworkPolicy", "weaveipam-grpc"]["spec"]
    assert policy["podSelector"] == objects["Deployment", "weaveipam-grpc"]["spec"]["selector"]
    ((clients,),) = (rule["from"] for rule in policy["ingress"])
    assert [["a", "b"]] == [it["values"] for it in clients["namespaceSelector"]["matchExpressions"]]


def test_settings_reach_their_objects() -> None:
    """Each value changes what values.yaml says."""
    objects = template(
        f"{EVERYTHING} --set=resources.routes.limits.memory=1Gi,claims.addressSpaces=pool "
        "--set=grpc.namespaces={a,b},services.settings.without-class=ignore,monitoring.labels.release=mine "
        "--set=services.settings.other-classes=metallb "
        "--set=netbox.dnsPolicy=ClusterFirstWithHostNet"
    )
    found = containers(objects)

    assert {"limits": {"memory": "1Gi"}} == found["routes"]["resources"]
    assert "--address-spaces=pool" in found["controller"]["args"]
    assert ["--nephio-namespace=a", "--nephio-namespace=b"] == found["grpc"]["args"][2:]
    settings = {"without-class": "ignore", "other-classes": "metallb"}
    assert settings == objects["ConfigMap", "weaveipam-services"]["data"]
    assert "ClusterFirstWithHostNet" == pods(objects)["weaveipam-netbox"]["spec"]["dnsPolicy"]
    assert {"PodMonitor", "PrometheusRule", "ConfigMap"} == {
        kind for (kind, _), item in objects.items() if "release" in item["metadata"].get("labels", {})
    }


def test_each_container_can_have_resources() -> None:
    """The schema knows the names of all containers that keep running, or run at each start."""
    names = containers(template(EVERYTHING))
    names |= containers(template(f"{MANAGEMENT},claims.metal3=true"))
    names |= containers(template(SECONDARY_ONLY))
    schema = yaml.safe_load((CHART / "values.schema.json").read_text())

    assert names.keys() == schema["properties"]["resources"]["properties"].keys() - {"kube-router"}


def test_ranges_or_a_file_give_the_configuration(tmp_path: Path) -> None:
    """Ranges replace those of the distribution, and a file replaces the whole configuration."""
    file = tmp_path / "config.toml"
    file.write_text('  # {{ no template }}\n[routes]\npools = ["a", "b"]')
    ranges = "--set=distribution=k3s,podNetwork.ranges={10.8.0.0/16,fd00:8::/64}"
    results = [template(options) for options in ("", ranges, f"--set-file=podNetwork.config={file}")]
    default, chosen, own = (objects["ConfigMap", "weaveipam"]["data"]["config.toml"] for objects in results)

    pool = {"name": "pods", "ranges": ["10.8.0.0/16", "fd00:8::/64"]}
    assert tomllib.loads(default) | {"pool": [pool]} == tomllib.loads(chosen)
    assert file.read_text() == own


def with_values(values: dict[str, Any], directory: Path, options: str = "") -> Objects:
    """The objects for a file of values."""
    (directory / "mine.yaml").write_text(yaml.safe_dump(values))
    return template(f"--values={directory}/mine.yaml {options}")


def config(objects: Objects) -> dict[str, Any]:
    """The configuration of the daemons."""
    return tomllib.loads(objects["ConfigMap", "weaveipam"]["data"]["config.toml"])


@pytest.mark.parametrize(
    "pools",
    [
        '[pool]\nname = "pods"\nranges = ["10.244.0.0/16"]',
        'pool = "pods=10.244.0.0/16"',
        'pool = " pods=10.244.0.0/16,fd00::/64  more=10.9.0.0/24"',
    ],
)
def test_a_file_can_have_every_form_of_pools(pools: str, tmp_path: Path) -> None:
    """The file is passed on unchanged, and its pools keep their meaning when values add another."""
    text = f"{pools}\n[routes]\n"
    lan = f"--set=services.enabled=true,{POOL}.ranges={{192.0.2.8}}"
    results = [with_values({"podNetwork": {"config": text}}, tmp_path, options) for options in ("", lan)]
    alone, extended = (objects["ConfigMap", "weaveipam"]["data"]["config.toml"] for objects in results)

    assert text == alone
    added, *others = pools_in(extended, "chart")
    assert ("lan", pools_in(text, "file")) == (added.name, tuple(others))


@pytest.mark.parametrize(
    ("options", "capabilities", "paths"),
    [
        (SERVICES_ONLY, {"NET_ADMIN", "NET_RAW"}, {"/run/xtables.lock"}),
        (SECONDARY_ONLY, {"DAC_OVERRIDE"}, {"/my/bin", "/run/netns", "/var/lib/cni/results"}),
        ("--set=podNetwork.enabled=false,grpc.enabled=true", set(), set()),
    ],
)
def test_an_add_on_has_only_the_privileges_that_it_needs(
    options: str, capabilities: set[str], paths: set[str]
) -> None:
    """An add-on install cannot write a conflist, a sysctl or a node condition, and has no default pool."""
    objects = template(
        f"{options},distribution=microk8s,podNetwork.cniBinDir=/my/bin,podNetwork.cniConfDir=/my/conf"
    )
    contexts = [container["securityContext"] for container in containers(objects).values()]
    volumes = [volume for pod in pods(objects).values() for volume in pod["spec"]["volumes"]]
    mounted = {volume["hostPath"]["path"] for volume in volumes if "hostPath" in volume}
    rules = [rule for item in objects.values() for rule in item.get("rules", ())]

    assert capabilities == {name for context in contexts for name in context["capabilities"].get("add", ())}
    assert paths | {"/run/weaveipam", "/var/lib/weaveipam"} == mounted
    assert not {"nodes/status", "networkpolicies"} & {name for rule in rules for name in rule["resources"]}
    assert {"routes": {}} == config(objects)


def test_only_other_settings_than_pools_restart_the_daemons(tmp_path: Path) -> None:
    """Changing a setting restarts the daemons, but changing pools does not, even in a configuration file."""
    default = pods(template(""))
    lan = f"--set=services.enabled=true,{POOL}.ranges={{192.0.2.8}},podNetwork.ipv6Ranges={{fd00::/64}}"
    text = (DEPLOY / "presets/talos/config.toml").read_text()

    assert default == pods(template(lan))
    assert default == pods(with_values({"podNetwork": {"config": text}}, tmp_path))
    assert default != pods(with_values({"podNetwork": {"config": f"{text}mtu = 1400"}}, tmp_path))
    assert default != pods(template("--set=podNetwork.mtu=1400"))


def test_single_settings_keep_the_distribution(tmp_path: Path) -> None:
    """Overriding single settings keeps the distribution's range and other directory, and all value types."""
    text = 'a "b" \\ <ü> {{ c }}\n---\n[[pool]]'
    settings = {"label": {text: text}, "routes": {"probe": False}}
    network = {"mode": "auto", "mtu": 1400, "ipv6Ranges": ["fd00::/64"], "cniBinDir": "/a: b"}
    values = {"distribution": "openshift", "podNetwork": network | {"settings": settings}}
    objects = with_values(values, tmp_path, "--set=services.announceFromControlPlane=true")
    cleaner = containers(with_values(values, tmp_path, "--set=cleanNodes=true"))["uninstall"]

    routes = {"pools": ["pods", "*"], "mode": "auto", "mtu": 1400, "ignore_exclude_label": True}
    pool = {"name": "pods", "ranges": ["10.128.0.0/14", "fd00::/64"]}
    assert {"label": {text: text}, "pool": [pool], "routes": routes | {"probe": False}} == config(objects)
    assert isinstance(config(objects)["routes"]["mtu"], int)
    volume = {"name": "cni-bin", "hostPath": {"path": "/a: b", "type": "DirectoryOrCreate"}}
    assert volume in pods(objects)["weaveipam"]["spec"]["volumes"]
    assert ["--bin-dir=/a: b", "--conf-dir=/run/multus/cni/net.d"] == cleaner["args"][-2:]


def test_a_pool_for_services_equals_its_object(tmp_path: Path) -> None:
    """The same keys give the same pool as in a WeavePool."""
    spec = {
        "name": "007",
        "ranges": ["192.0.2.200 - 192.0.2.219"],
        "subnets": [{"range": "198.51.100.0/28", "prefixLength": 24, "gateway": "198.51.100.1"}],
        "services": "remote",
        "fastFailover": True,
        "announcerInterfaces": [r"eth\d+"],
        "labels": {"example.org/camelCase": "true"},
        "cooldown": 10_000_000,
        "limit": "30",
    }
    objects = with_values({"services": {"enabled": True, "pools": [spec]}}, tmp_path)

    assert parse_pool(table_of({"spec": spec})) == parse_pool(config(objects)["pool"][1])


@pytest.mark.parametrize(
    "other",
    [
        *(
            f"ranges = {json.dumps(text)}"
            for texts in (
                ("10.0.1.0/24", "10.0.0.255", "8.0.0.0/6", "10.0.1.0/23", "10.1.0.0/33", "10.1.0.9-10.1.0.1"),
                ("FD00:0:0:1::/64", "fd00::ffff:0:0:0/80", "fd01::1/64", "fd01::1::2", "fd01:1", "a00::/24"),
                ("fd01:0:0:0:0:0:0:0/112", "64:ff9b::10.0.0.0/120", "10.1.0.1-fd01::", "10.1.0.0/", ""),
            )
            for text in texts
        ),
        'ranges = [{range = "10.0.0.0/25"}]',
        'ranges = "10.0.0.0/24"\nnetwork = "blue"',
        'ranges = "1.0.0.0/8"\nkind = "aggregate"\n[[pool]]\nname = "c"\nranges = "1.0.0.0/9"\nkind = "pool"',
    ],
)
def test_the_chart_refuses_the_same_ranges_as_the_daemon(other: str, tmp_path: Path) -> None:
    """The chart accepts and rejects the same ranges as the daemon."""
    file, problems = tmp_path / "config.toml", list[str]()
    first = 'name = "a"\nranges = ["10.0.0.0/24", "fd00::/64"]'
    file.write_text(f'[routes]\n[[pool]]\n{first}\n[[pool]]\nname = "b"\n{other}')
    parse_pools("pool", tomllib.loads(file.read_text())["pool"], problems)

    done = helm("template", "weaveipam", CHART, *CHOICES, f"--set-file=podNetwork.config={file}")

    assert bool(problems) == bool(done.returncode) == ("the pool b" in done.stderr), (problems, done.stderr)


@pytest.mark.parametrize("part", ["daemonSet", "controller", "netbox", "grpc"])
def test_each_workload_has_the_usual_values(part: str, tmp_path: Path) -> None:
    """The usual Helm values of each workload reach its pods, which still match its selector."""
    key = ("DaemonSet", "weaveipam") if part == "daemonSet" else ("Deployment", f"weaveipam-{part}")
    own: dict[str, Any] = {
        **{name: {name: "true"} for name in ("labels", "annotations", "podAnnotations", "nodeSelector")},
        "podLabels": {"team": "007", "app.kubernetes.io/name": "other"},
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
        "tolerations": [{"key": "edge", "operator": "Exists"}],
        "priorityClassName": "high",
        "extraArgs": ["--a=b: c"],
        "extraEnv": [{"name": "NODE_ADDRESS", "value": "1"}],
        "extraVolumes": [{"name": "more", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
    }
    before, objects = template(EVERYTHING)[key]["spec"], with_values({part: own}, tmp_path, EVERYTHING)
    pod, old = pods(objects)[key[1]], before["template"]["spec"]
    spec, main = pod["spec"], pod["spec"]["containers"][0]

    labelled = [item for item in objects.values() if item["kind"] != "ServiceAccount"]
    assert all(item["metadata"]["labels"].keys() >= STANDARD_LABELS for item in labelled)
    assert all(objects[key]["metadata"][name][name] == "true" for name in ("labels", "annotations"))
    assert {"matchLabels": {"app.kubernetes.io/name": key[1]}} == objects[key]["spec"]["selector"]
    assert before["template"]["metadata"]["labels"] | {"team": "007"} == pod["metadata"]["labels"]
    assert ("true", "high") == (pod["metadata"]["annotations"]["podAnnotations"], spec["priorityClassName"])
    assert all(old.get(name, {}) | own[name] == spec[name] for name in ("nodeSelector", "affinity"))
    assert ([] if part == "daemonSet" else old["tolerations"]) + own["tolerations"] == spec["tolerations"]
    assert old["volumes"] + own["extraVolumes"] == spec["volumes"]
    assert (own["extraArgs"], own["extraVolumeMounts"]) == (main["args"][-1:], main["volumeMounts"][-1:])
    assert own["extraEnv"] == [item for item in main["env"] if item["name"] == "NODE_ADDRESS"]
    placed = {name for name, item in pods(objects).items() if "nodeSelector" in item["spec"]["nodeSelector"]}
    assert (set(pods(objects)) if part == "daemonSet" else {key[1]}) == placed


def test_the_steps_of_the_manual_have_values() -> None:
    """The values for the manual's steps reach the controller, the API server clients, and NetBox."""
    objects = template(
        f"{NETBOX} --set=netbox.caBundle=PEM,k8sServiceHost=api.example.org "
        "--set=controller.replicas=0,controller.grace=5m,controller.outside={*-db,web}"
    )
    files = objects["ConfigMap", "weaveipam-netbox"]["data"]

    assert 0 == objects["Deployment", "weaveipam-controller"]["spec"]["replicas"]
    assert ["--grace=5m", "--outside=*-db", "--outside=web"] == containers(objects)["controller"]["args"][-3:]
    assert "PEM" == files[Path(tomllib.loads(files["netbox.toml"])["netbox"]["ca_file"]).name]
    for name in ("weaveipam", "weaveipam-controller"):
        spec = pods(objects)[name]["spec"]
        assert ["api.example.org", "6443"] == [item["value"] for item in spec["containers"][0]["env"][-2:]]
        assert "Default" == spec["dnsPolicy"]


def with_choices(values: dict[str, Any]) -> dict[str, Any]:
    """Adds the values of `CHOICES`, which an empty key would erase."""
    choices = {"podNetwork": True, "networkPolicy": False}
    return values | {key: (values[key] or {}) | {"enabled": value} for key, value in choices.items()}


def test_empty_keys_have_their_defaults(tmp_path: Path) -> None:
    """Empty keys get their defaults at every level, also in a subchart, which can be disabled."""
    defaults, expected = yaml.safe_load((CHART / "values.yaml").read_text()), template("")
    inner = {key: dict.fromkeys(value) for key, value in defaults.items() if isinstance(value, dict)}
    inner |= {"controller": inner["daemonSet"], "resources": {"routes": None}}
    parent = shutil.copytree(CHART, tmp_path / "parent/charts/weaveipam").parents[1]
    (parent / "Chart.yaml").write_text("{apiVersion: v2, name: parent, version: 1.0.0}")

    for empty in (dict.fromkeys(defaults), inner):
        values = with_choices(empty)
        (parent / "values.yaml").write_text(yaml.safe_dump({"weaveipam": values}))
        assert expected == with_values(values, tmp_path) == template("", parent)
    assert {} == template("--set=weaveipam.enabled=false", parent)


def test_no_template_depends_on_the_order_of_files(tmp_path: Path) -> None:
    """Helm renders the file whose name sorts last first. Each template works there, even with empty keys."""
    chart = shutil.copytree(CHART, tmp_path / "chart")
    empty = tmp_path / "empty.yaml"
    keys = yaml.safe_load((CHART / "values.yaml").read_text())
    empty.write_text(yaml.safe_dump(with_choices(dict.fromkeys(keys))))
    expected = template("")

    for file in sorted((chart / "templates").glob("[!_]*")):
        last = file.rename(file.with_name(f"zz-{file.name}"))
        assert expected == template(f"--values={empty}", chart), file.name
        last.rename(file)


def test_shared_definitions_can_be_left_out() -> None:
    """The shared CRDs can be omitted, and those of weaveipam's own API group stay."""
    objects = template(f"{EVERYTHING} --set=sharedDefinitions=false")

    assert {"weavepools.weaveipam.io", "weavereservations.weaveipam.io"} == {
        name for kind, name in objects if kind == "CustomResourceDefinition"
    }


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ("service.enabled=true", "'service' not allowed"),
        ("podNetwork.range=10.0.0.0/8", "'range' not allowed"),
        ("services.enabled=yes", "want boolean"),
        ("distribution=k8s", "'k3s', 'rke2'"),
        ("image.repository=registry.example.org/weaveipam:1", "Move it to image.tag"),
        ("image.tag=1234567", "--set-string image.tag="),
        ("podNetwork.ranges=10.0.0.0/8", "array"),
        ("podNetwork.ranges={10.0.0.0}", 'has "10.0.0.0". Write a network'),
        ("podNetwork.ranges={10.300.0.0/16}", "Write a network"),
        ("podNetwork.ranges={10.0.0.0/8},podNetwork.config=[routes]", "are both set"),
        ("podNetwork.config=config.toml", "--set-file podNetwork.config=FILE"),
        ("podNetwork.config=create_key = false", "with the table [routes]"),
        ("podNetwork.ranges={10.244.0.1/16}", '"10.244.0.1/16" of the pool pods has host bits'),
        ("podNetwork.ipv6Ranges={fd00::/48,fd00:0:0:1::/64}", 'overlaps "fd00::/48"'),
        ("podNetwork.migration=true", "needs podNetwork.ranges"),
        ("ports.gossip=6784", "the same number twice"),
        ("ports.http=0", "minimum"),
        ("podNetwork.enabled=false,networkPolicy.enabled=true", "needs podNetwork.enabled"),
        ("podNetwork.mtu=100", "576"),
        ("controller.nodeSelectors.a=b", "'nodeSelectors' not allowed"),
        (f"{POOL}.ranges={{10.39.255.255-10.40.0.9}}", 'of the pool lan overlaps "10.32.0.0/13"'),
        (f"{POOL}.addresses={{192.0.2.8}}", "services.pools.0.addresses is unknown"),
        (f"{POOL}.fastFailover=yes", "of the type boolean"),
        (f"{POOL}.services=ospf", "one of layer2, bgp, local, remote, auto, none"),
        ("services.pools[0].name=lan", "Add `services: layer2`"),
        (f"{POOL}.services=auto", "has no addresses"),
        (f"{POOL}.name=pods", "two pools have the name pods"),
        (f"{POOL}.ranges={{192.0.2.8}}", "needs services.enabled"),
        ("netbox.enabled=true", "--set-file netbox.config="),
        ("services.groups=true", "needs services.enabled"),
        ("services.bgp.enabled=true", "needs services.enabled"),
        ("monitoring.operator=true", "needs monitoring.enabled"),
        ("claims.webhook=true", "needs claims.clusterApi or claims.metal3"),
        ("podNetwork.enabled=false", "nothing to serve"),
        ("podNetwork.enabled=false,monitoring.enabled=true", "nothing to serve"),
        ("podNetwork.enabled=false,claims.metal3=true,cleanNodes=true", "needs a daemon on each node"),
        ("podNetwork.enabled=false,services.enabled=true,podNetwork.mtu=1400", "mtu has no effect"),
        ("secondaryNetworks.replaceWhereabouts=true", "needs secondaryNetworks.enabled"),
    ],
)
def test_wrong_values_are_refused(values: str, message: str) -> None:
    """An invalid value is rejected with a message that names the value or says what to do."""
    done = helm("template", "weaveipam", CHART, f"--set={values}")

    assert 1 == done.returncode
    assert message in done.stderr


def test_the_image_of_an_older_release_is_rejected(tmp_path: Path) -> None:
    """The error gives the reason, and an option that selects the chart's own image."""
    earlier = tmp_path / "values.yaml"
    earlier.write_text(f"image: {{tag: 0.5.0, digest: 'sha256:{'5e' * 32}'}}")
    refusal = helm("template", "weaveipam", CHART, f"--values={earlier}").stderr
    (advice,) = re.findall(r"Add (--set \S+)", refusal)

    assert "image.tag is 0.5.0, but this chart uses flags" in refusal
    assert template("") == template(f"--values={earlier} {advice}")


@pytest.mark.parametrize(
    ("version", "tag", "status"),
    [
        ("0.7.0", "0.6.0", 1),
        ("0.10.0", "v0.9.1", 1),
        ("0.7.2", "0.7.0", 0),
        ("0.7.0", "0.10.0", 0),
        ("0.7.0", "0.6.0-custom", 0),
        ("0.7.0", "0.0.1", 0),
        ("0.7.0", "1", 0),
        ("nightly", "0.6.0", 0),
    ],
)
def test_the_oldest_tag_follows_the_chart(version: str, tag: str, status: int, tmp_path: Path) -> None:
    """Only older minor releases are rejected, so patch releases and custom tags work."""
    helm("package", CHART, f"--app-version={version}", f"--destination={tmp_path}")
    (package,) = tmp_path.iterdir()
    done = helm("template", "weaveipam", package, *CHOICES, f"--set-string=image.tag={tag}")

    assert (status, bool(status)) == (done.returncode, f"image.tag is {tag}," in done.stderr)


def test_a_configuration_can_replace_earlier_ranges(tmp_path: Path) -> None:
    """The option that the error suggests clears earlier ranges, which `null` and `{}` do not."""
    earlier = tmp_path / "values.yaml"
    earlier.write_text("podNetwork: {ranges: [10.8.0.0/16]}")
    options = f"--values={earlier} --set=podNetwork.config=[routes]"
    refusal = helm("template", "weaveipam", CHART, *options.split()).stderr
    (advice,) = re.findall(r"add (--set-json \S+)", refusal)

    objects = template(f"{options} {' '.join(shlex.split(advice))}")

    assert "[routes]" == objects["ConfigMap", "weaveipam"]["data"]["config.toml"]


@pytest.mark.parametrize("options", ["", EVERYTHING, SERVICES_ONLY], ids=["default", "everything", "add-on"])
def test_other_ports_replace_each_default(options: str, tmp_path: Path) -> None:
    """Custom ports replace every default, even from a values file, whose numbers Helm reads as floats."""
    values = tmp_path / "values.yaml"
    values.write_text("ports: {gossip: 7783, http: 7784, tunnel: 7785, controller: 7786}")
    objects = template(f"{options} --values={values}")

    kinds = {"DaemonSet", "Deployment", "Service"}
    specs = [item["spec"] for (kind, _), item in objects.items() if kind in kinds]
    assert [] == re.findall(r"\b678[3-6]\b", json.dumps(specs))
    assert "--bind=:7783" in containers(objects)["weaveipam"]["args"]
    assert "port = 7785\n" in objects["ConfigMap", "weaveipam"]["data"]["config.toml"]


def test_the_enforcer_adds_only_rbac_permissions() -> None:
    """Enabling the enforcer adds its ClusterRole and binding, and restarts no pod."""
    without, enforcing = template(""), template("--set=networkPolicy.enabled=true")

    added = {("ClusterRole", ENFORCE_BINDING), ("ClusterRoleBinding", ENFORCE_BINDING)}
    assert added == enforcing.keys() - without.keys()
    assert pods(without) == pods(enforcing)


def test_stored_values_for_kube_router_are_ignored() -> None:
    """The values with which 0.13.0 configured kube-router neither fail an upgrade nor change an object."""
    enabled = "--set=networkPolicy.enabled=true"
    stored = "networkPolicy.image=mirror:1,networkPolicy.extraArgs={--v=1},resources.kube-router.limits.cpu=1"

    assert template(enabled) == template(f"{enabled},{stored}")


def test_the_readme_names_each_value() -> None:
    """The README's table lists exactly the keys of values.yaml."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    keys = set()
    for name, value in values.items():
        keys |= {f"{name}.{key}" for key in value} if value and isinstance(value, dict) else {name}
    cells = re.findall(r"^\| (`.*?) \|", (CHART / "README.md").read_text(), re.MULTILINE)

    assert keys == set(re.findall(r"`(.*?)`", " ".join(cells)))


@pytest.mark.parametrize(
    "option",
    [
        "podNetwork.settings.http_cert=/tls/crt,podNetwork.settings.http_key=/tls/key",
        "daemonSet.extraArgs={--http-cert=/tls/crt}",
        "daemonSet.extraEnv[0].name=WEAVEIPAM_HTTP_CERT,daemonSet.extraEnv[0].value=/tls/crt",
    ],
)
def test_probes_and_scrapes_follow_tls(option: str) -> None:
    """Probes and scrapes use TLS if the daemon does, because plain HTTP probes would kill it."""
    objects = template(f"--set=monitoring.enabled=true,monitoring.operator=true,{option}")
    probes = [probe["httpGet"] for key, probe in containers(objects)["weaveipam"].items() if "Probe" in key]

    assert [("HTTPS", 6784)] * 3 == [(probe["scheme"], probe["port"]) for probe in probes]
    assert "https" == pods(objects)["weaveipam"]["metadata"]["annotations"]["prometheus.io/scheme"]
    assert ["https"] == [
        it["scheme"] for it in objects["PodMonitor", "weaveipam"]["spec"]["podMetricsEndpoints"]
    ]


def test_deployments_survive_a_rollout_and_allow_a_scale_down() -> None:
    """
    Deployments survive a rollout and allow a scale-down.

    Controllers share a port, so the startup probe alone does not protect a slow start.
    """
    objects = template(EVERYTHING)
    notes = [pod["metadata"]["annotations"] for name, pod in pods(objects).items() if name != "weaveipam"]

    assert ["true"] * 3 == [each["cluster-autoscaler.kubernetes.io/safe-to-evict"] for each in notes]
    assert containers(objects)["controller"]["livenessProbe"]["initialDelaySeconds"] >= 300
