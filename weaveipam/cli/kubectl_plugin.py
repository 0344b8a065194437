#!/usr/bin/env python3
"""The kubectl plugin `kubectl weaveipam`. Do not edit: `make generate` builds it from weaveipam/kubectl/."""

from __future__ import annotations

from collections import Counter
from collections import defaultdict
from collections.abc import Callable
from collections.abc import Collection
from collections.abc import Iterable
from collections.abc import Iterator
from collections.abc import Mapping
from collections.abc import Sequence
from contextlib import contextmanager
from contextlib import suppress
from dataclasses import dataclass
from dataclasses import field
from dataclasses import replace
from difflib import get_close_matches
from functools import cached_property
from ipaddress import IPv4Network
from ipaddress import IPv6Network
from ipaddress import ip_address
from ipaddress import ip_network
from ipaddress import summarize_address_range
from itertools import islice
from pathlib import Path
from typing import Any
from typing import IO
from typing import NamedTuple
from typing import Union
from urllib.parse import urlencode
import argparse
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import webbrowser


# weaveipam.kubectl.invocation

EXIT_FAILED, EXIT_USAGE, EXIT_UNREACHABLE, EXIT_INTERRUPTED = 1, 2, 3, 130
DEFAULT_NAMESPACE = "kube-system"
KUBECTL_OPTIONS = frozenset(
    {"--kubeconfig", "--kuberc", "--context", "--cluster", "--user", "--namespace", "--cache-dir"}
    | {"--server", "--proxy-url", "--request-timeout", "--tls-server-name", "--certificate-authority"}
    | {"--client-certificate", "--client-key", "--token", "--username", "--password"}
    | {"--as", "--as-group", "--as-uid", "--as-user-extra"}
    | {"--v", "--vmodule", "--log-flush-frequency", "--profile", "--profile-output"}
)
"""The global options of kubectl that take a value."""
KUBECTL_SWITCHES = frozenset(
    {"--disable-compression", "--insecure-skip-tls-verify", "--match-server-version", "--warnings-as-errors"}
)
"""The Boolean global options of kubectl, which take a value only after `=`."""
SHORT_OPTIONS = {"-n": "--namespace", "-s": "--server", "-v": "--v"}
COMMANDS_WITH_OPTION = {
    "--cluster": {"netbox"},
    "--namespace": {"allocations", "controller", "describe", "fill", "idle-names"},
    "--node": {"allocations", "backup", "import", "release"},
}
"""
The commands that have their own version of a kubectl or plugin option, by option name.

After one of these commands, the option is passed to weaveipam.
"""
OPTIONS_WITH_VALUE = frozenset(
    {"-o", "--output", "--socket", "--bundle", "--host", "--token-file", "--ca-file"}
    | {"--node", "--timeout", "--config", "--port", "--key", "--max-size"}
)
"""Options of weaveipam whose value could be mistaken for a command, a local file or another option."""
PROGRAM = ("env", "TMPDIR=/var/lib/weaveipam", "weaveipam")
"""
The command that runs weaveipam in the pod.

It sets TMPDIR because the root file system is read-only, and `check --all` needs temporary files in large
clusters.
"""


class PluginError(Exception):
    """An error that terminates the plugin with a message and an exit status."""

    def __init__(self, message: str, status: int = EXIT_FAILED) -> None:
        super().__init__(message)
        self.status = status


@dataclass
class Invocation:
    """A parsed command line, split into the arguments for kubectl, the plugin and weaveipam."""

    namespace: str = DEFAULT_NAMESPACE
    kubectl_options: list[str] = field(default_factory=list)
    """The other options for kubectl, as `NAME=VALUE`. Some can be repeated, such as `--as-group`."""
    node: str = ""
    arguments: list[str] = field(default_factory=list)
    """The arguments for weaveipam."""
    positions: list[int] = field(default_factory=list)
    """The indexes of the positional arguments in `arguments`."""

    @property
    def words(self) -> list[str]:
        """The positional arguments, such as the command, its subcommand and a file name."""
        return [self.arguments[index] for index in self.positions]

    def arguments_after(self, words: int) -> list[str]:
        """Returns the arguments without the first positional ones, which name the command."""
        return [text for index, text in enumerate(self.arguments) if index not in self.positions[:words]]

    def set_option(self, name: str, value: str) -> None:
        """Records an option of the plugin or of kubectl. `name` is the option's long form."""
        if name == "--node":
            self.node = value
        elif name == "--namespace":
            self.namespace = value
        else:
            self.kubectl_options.append(f"{name}={value}")

    def kubectl(self, *arguments: str) -> list[str]:
        """Returns a kubectl command line with the user's global options."""
        return [*_find_kubectl(), f"--namespace={self.namespace}", *self.kubectl_options, *arguments]

    def in_pod(self, pod: str, *command: str, flags: tuple[str, ...] = ()) -> list[str]:
        """Returns the kubectl command line that runs `command` in the daemon container of a pod."""
        return self.kubectl("exec", *flags, pod, "--container=weaveipam", "--", *command)

    def with_stream(self, word: int) -> list[str]:
        """Returns the weaveipam command line, with `-` in place of the file name in `words[word]`."""
        at = self.positions[word]
        return [*PROGRAM, *self.arguments[:at], "-", *self.arguments[at + 1 :]]


def _find_kubectl() -> list[str]:
    """Returns the command for kubectl. Some distributions start plugins without having it on the PATH."""
    program = next(filter(shutil.which, ("kubectl", "microk8s", "k0s", "k3s")), "kubectl")
    return [program] if program == "kubectl" else [program, "kubectl"]


def parse(arguments: list[str]) -> Invocation:
    """
    Separates the plugin's and kubectl's options from the arguments for weaveipam.

    Raises:
        PluginError: an option lacks its value.
    """
    invocation, rest = Invocation(), iter(arguments)
    for argument in rest:
        name, value = _split_option(argument)
        command = next(iter(invocation.words), None)
        is_for_command = command in COMMANDS_WITH_OPTION.get(name, ())
        if name in KUBECTL_SWITCHES:
            invocation.kubectl_options.append(argument)
        elif (name in KUBECTL_OPTIONS or name == "--node") and not is_for_command:
            if value is None:
                value = next(rest, "")
            if not value:
                raise PluginError(f"{argument.rstrip('=')} needs a value", EXIT_USAGE)
            invocation.set_option(name, value)
        elif is_for_command:
            invocation.arguments += [name, *islice(rest, 1)] if value is None else [f"{name}={value}"]
        elif argument in OPTIONS_WITH_VALUE:
            invocation.arguments += [argument, next(rest, "")]
        elif argument == "--":
            start = len(invocation.arguments) + 1
            invocation.arguments += [argument, *rest]
            invocation.positions += range(start, len(invocation.arguments))
        else:
            if argument == "-" or not argument.startswith("-"):
                invocation.positions.append(len(invocation.arguments))
            invocation.arguments.append(argument)
    return invocation


def _split_option(argument: str) -> tuple[str, str | None]:
    """Returns an option's long name, and its value if attached as in `-nNAME` or `--as=NAME`, else None."""
    short, attached = argument[:2], argument[2:]
    if short in SHORT_OPTIONS:
        return SHORT_OPTIONS[short], attached.removeprefix("=") if attached else None
    name, equals, value = argument.partition("=")
    return name, value if equals else None


def capture(
    command: list[str], timeout_s: float | None = None, stderr: int | None = None, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Runs kubectl and captures its output. Our standard input is left unread for the user's command."""
    return subprocess.run(  # noqa: S603 - no shell is involved
        command,
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=stderr,
        timeout=timeout_s,
        check=False,
    )


def printable(text: str) -> str:
    """Escapes control characters, so that text from a cluster's objects cannot control the terminal."""
    return "".join(it if it.isprintable() else it.encode("unicode_escape").decode() for it in text)


def note(text: str) -> None:
    """Prints a message of the plugin to standard error."""
    print(*map(printable, f"kubectl weaveipam: {text}".split("\n")), sep="\n", file=sys.stderr, flush=True)


# weaveipam.kubectl.downloads

def writes_file(words: list[str]) -> bool:
    """Returns whether the positional arguments name a local file for a backup or a support bundle."""
    if words[:-1] == ["backup"] and words[-1] in {"create", "restore"}:
        return False
    is_output = words[:-1] in (["backup"], ["backup", "create"], ["support-bundle"])
    return is_output and words[-1] not in {"-", ""}


def download(command: list[str], path: Path, *, is_backup: bool = False) -> int:
    """Replaces a local file with the output of a command, unless the command fails."""
    result = capture(command)
    if result.returncode != 0:
        return result.returncode
    if is_backup and _cluster_of(result.stdout) is None:
        raise PluginError(f"the backup arrived incomplete, so {path} is unchanged. Repeat the command")
    if path.exists() and not path.is_file():  # a pipe or a device must not be replaced
        path.write_bytes(result.stdout)
        return 0
    earlier = _cluster_of(path.read_bytes()) if is_backup and path.exists() else None
    if earlier is not None and earlier != _cluster_of(result.stdout):
        raise PluginError(
            f"{path} is the backup of another cluster ({earlier}), so it was not overwritten. "
            "Move it, or choose another file"
        )
    with tempfile.TemporaryDirectory(dir=path.resolve().parent) as directory:
        draft = Path(directory, "draft")
        draft.touch(mode=0o600)
        with draft.open("wb") as file:
            file.write(result.stdout)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path.resolve())
    note(f"wrote {path}")
    return 0


def _cluster_of(backup: bytes) -> str | None:
    """Returns the cluster ID in a backup, or None if the data is not a complete backup."""
    try:
        return str(json.loads(backup)["cluster_id"])
    except (ValueError, KeyError, TypeError):
        return None


# weaveipam.kubectl.pods

PROBE_TIMEOUT_S, PROBES_MAX = 5.0, 3
"""The timeout in seconds for checking that a pod responds, and the maximum number of pods to check."""

_DAEMON_SELECTOR = "--selector=app.kubernetes.io/name=weaveipam"
_POD_TEMPLATE = (
    "{range .items[*]}{.spec.nodeName},{.metadata.name},{.metadata.deletionTimestamp},"
    '{.status.conditions[?(@.type=="Ready")].status},'
    '{.status.containerStatuses[?(@.name=="weaveipam")].state.running.startedAt}{"\\n"}{end}'
)


class Pod(NamedTuple):
    """A daemon pod whose container is running."""

    node: str
    name: str
    is_ready: bool


def choose_pod(invocation: Invocation) -> Pod:
    """
    Returns the pod on the node in `--node`, or else the first ready pod that responds.

    If no pod is ready, any running pod is used. The last candidate is returned without being probed.

    Raises:
        PluginError: the pods cannot be listed, or none is running.
    """
    pods = running_pods(invocation)
    if not pods:
        where = f" on node {invocation.node}" if invocation.node else ""
        raise PluginError(
            f"no weaveipam daemon is running{where} in namespace {invocation.namespace}. To list the pods: "
            f"kubectl -n {invocation.namespace} get pods -l app.kubernetes.io/name=weaveipam -o wide",
            EXIT_UNREACHABLE,
        )
    ready = [pod for pod in pods if pod.is_ready]
    *probed, last = (ready or pods)[: PROBES_MAX + 1]
    # Kubernetes shows a pod as ready for up to a minute after its node has lost power.
    chosen = next((pod for pod in probed if _responds(invocation, pod)), last)
    if not ready and not invocation.node:
        note(f"no daemon pod is ready, so this runs on {chosen.node}")
    return chosen


def running_pods(invocation: Invocation) -> list[Pod]:
    """Returns the running daemon pods, sorted by node so that consecutive commands reach the same daemon."""
    command = invocation.kubectl("get", "pods", _DAEMON_SELECTOR)
    if invocation.node:
        command.append(f"--field-selector=spec.nodeName={invocation.node}")
    result = capture([*command, f"--output=jsonpath={_POD_TEMPLATE}"])
    if result.returncode != 0:
        raise PluginError(
            "kubectl cannot list the daemon pods. If the API server is down, run this on a node instead:\n"
            "  crictl exec $(crictl ps --quiet --name '^weaveipam$') weaveipam status",
            EXIT_UNREACHABLE,
        )
    rows = [line.split(",") for line in result.stdout.decode().splitlines()]
    return sorted(
        Pod(node, name, ready == "True" and not deleted)
        for node, name, deleted, ready, started in rows
        if started
    )


def _responds(invocation: Invocation, pod: Pod) -> bool:
    with suppress(subprocess.TimeoutExpired):
        if capture(invocation.in_pod(pod.name, "true"), PROBE_TIMEOUT_S, subprocess.DEVNULL).returncode == 0:
            return True
    note(f"cannot run commands on {pod.node}; trying the next node")
    return False


def run_on_any_pod(invocation: Invocation, command: Sequence[str], flags: tuple[str, ...]) -> int | None:
    """
    Runs a command that changes nothing with a single kubectl, which is much quicker than `choose_pod`.

    Returns its exit status, or None if kubectl has not reached a pod in time.
    """
    kubectl = invocation.in_pod("daemonset/weaveipam", *command, flags=flags)
    # A slow reader, such as a pager, must not cause a timeout after a part of the output is written.
    stdout = None if "--tty" in flags else subprocess.PIPE
    with subprocess.Popen(kubectl, stdout=stdout, stderr=subprocess.PIPE) as process:  # noqa: S603 - no shell
        try:
            output, errors = process.communicate(timeout=PROBE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.terminate()
            return None
    if process.returncode != 0 and b"command terminated with exit code" not in errors:
        return None
    with suppress(BrokenPipeError), open(1, "wb", closefd=False) as file:
        file.write(output or b"")
    sys.stderr.buffer.write(errors)
    return process.returncode


def with_namespace_for_command(invocation: Invocation) -> Invocation | None:
    """Returns an invocation that passes `-n NAME` on to the command, or None if it cannot be meant for it."""
    command = next(iter(invocation.words), "")
    if invocation.namespace == DEFAULT_NAMESPACE or command not in COMMANDS_WITH_OPTION["--namespace"]:
        return None
    if any(argument.partition("=")[0] == "--namespace" for argument in invocation.arguments):
        return None
    at, arguments = invocation.positions[0] + 1, invocation.arguments
    return replace(
        invocation,
        namespace=DEFAULT_NAMESPACE,
        arguments=[*arguments[:at], f"--namespace={invocation.namespace}", *arguments[at:]],
        positions=[index + (index >= at) for index in invocation.positions],
    )


def assign_namespace(invocation: Invocation) -> Invocation:
    """Passes `-n NAME` from before the command on to it, unless the daemons are in that namespace."""
    passed_on = with_namespace_for_command(invocation)
    if passed_on is None:
        return invocation
    # A namespace in which the user may not list pods counts as having no daemons.
    listing = invocation.kubectl("get", "pods", _DAEMON_SELECTOR, "--output=name")
    return invocation if capture(listing, stderr=subprocess.DEVNULL).stdout else passed_on


# weaveipam.config.cluster_facts

TEMPLATE_LABEL = "weaveipam.io/template"
"""A label that no node has. An FRRConfiguration whose `nodeSelector` requires it is a BGP template."""
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The label of the nodes that announce no Service address."""
ENFORCED_BY = "weaveipam.io/policies-enforced-by"
"""An annotation on weaveipam's DaemonSet, which declares that another program enforces NetworkPolicies."""
KUBE_ROUTER = "weaveipam-network-policy"
"""
The DaemonSet and the RBAC objects of the kube-router that 0.13.0 installed.

deploy/presets/network-policy sets `ENFORCED_BY` to this name, which therefore declares no other program.
"""
ENFORCE_BINDING = "weaveipam-enforce"
"""The ClusterRoleBinding in deploy/presets/network-policy. The daemons enforce policies while it exists."""
RELEASES, RELEASES_KEY = "weaveipam-service-releases", "releases"
"""The ConfigMap and its key, which list the addresses that Services have recently released."""
K3S_ARGUMENTS = "k3s.io/node-args"
"""The annotation in which K3s lists the flags with which it runs on a Node."""
HEALTH_PORT = 10256
"""The default port of kube-proxy's health endpoints."""
OPENSHIFT_HEALTH_PORT = 10255
"""That port on OpenShift. Elsewhere it can be the kubelet's read-only port, which has no `/livez`."""
NO_STRICT_ARP = (
    (
        "kube-proxy runs in IPVS mode without strictARP, so every node answers ARP for the addresses of "
        "Services, and connections break when a client switches nodes."
    ),
    "Set ipvs.strictARP to true and restart kube-proxy.",
)
INSTALL_MODULES = (
    "weaveipam needs the kernel modules nft_compat and xt_*.",
    "On RHEL, Rocky Linux and AlmaLinux 10, install them with `dnf install kernel-modules-extra-$(uname -r)`",
)
NO_POD_CIDR = (
    "kube-proxy has no pod CIDR, so pods reach the external address of a Service with "
    "externalTrafficPolicy: Local only from nodes that have one of its endpoints."
)


def how_to_configure_proxy(flag: str, distribution: str = "") -> tuple[str, ...]:
    """
    Returns instructions for changing a setting of kube-proxy.

    Args:
        flag: The setting as a flag without dashes, such as `cluster-cidr=10.244.0.0/16`.
        distribution: If empty, the instructions cover the common distributions.
    """
    kubeadm = (
        "With kubeadm: kubectl -n kube-system edit configmap kube-proxy && "
        "kubectl -n kube-system rollout restart daemonset kube-proxy"
    )
    rancher = f"With K3s or RKE2, restart each node's service with --kube-proxy-arg={flag}"
    talos = "With Talos, change the machine configuration, and run talosctl upgrade-k8s"
    known = {"kubeadm": kubeadm, "k3s": rancher, "rke2": rancher, "talos": talos}
    return (known[distribution],) if distribution in known else (f"{kubeadm}.", rancher)


def declared_enforcer(annotations: dict[str, str]) -> str:
    """Returns the other enforcer that the annotations of weaveipam's DaemonSet declare, or ""."""
    name = annotations.get(ENFORCED_BY, "")
    return "" if name == KUBE_ROUTER else name


def explain_shared_address(address: str, nodes: str) -> str:
    """Returns the cause and the fix for nodes whose kubelets report the same address."""
    return (
        f"{nodes} all have the address {address}, so their daemons cannot reach each other. Start each "
        "kubelet with --node-ip and an address at which the other nodes reach it"
    )


# weaveipam.config.go_flags

def parse_flags(arguments: Sequence[str]) -> dict[str, list[str]]:
    """Returns the values of each long flag, by its name without dashes. A switch has the value `true`."""
    flags: dict[str, list[str]] = {}
    for index, argument in enumerate(arguments):
        if argument.startswith("--"):
            name, equals, value = argument[2:].partition("=")
            if not equals:
                following = arguments[index + 1] if arguments[index + 1 :] else "--"
                value = "true" if following.startswith("-") else following
            flags.setdefault(name, []).append(value)
    return flags


def is_true(text: str) -> bool:
    """Returns whether Go's flags or YAML 1.1 read a value as true."""
    return text.lower() in {"true", "t", "1", "yes", "y", "on"}


def parse_server_flags(node_args: str) -> dict[str, list[str]] | None:
    """
    Returns the flags in a Node's `node-args` annotation, or None unless that Node is a K3s or RKE2 server.

    The annotation also lists the keys of the server's configuration file as flags.

    >>> parse_server_flags('["server", "--disable", "traefik", "--disable-network-policy"]')
    {'disable': ['traefik'], 'disable-network-policy': ['true']}
    """
    try:
        arguments = [str(argument) for argument in json.loads(node_args)]
    except (ValueError, TypeError):
        return None
    return parse_flags(arguments) if "server" in arguments else None


# weaveipam.kubectl.preflight.reader

Object = dict[str, Any]


class Reader:
    """Gets objects with the user's credentials, from kube-system unless told otherwise."""

    def __init__(self, invocation: Invocation) -> None:
        self._kubectl = Invocation(kubectl_options=["--request-timeout=60s", *invocation.kubectl_options])
        self.forbidden: list[str] = []
        """The resources that the user may not read."""

    def get(self, resource: str, *options: str) -> Object:
        """
        Returns the object `KIND/NAME`, or an empty one if it is forbidden or does not exist.

        Raises:
            PluginError: kubectl failed for another reason.
        """
        command = self._kubectl.kubectl("get", resource, *options, "--ignore-not-found", "--output=json")
        result = capture(command, stderr=subprocess.PIPE)
        if result.returncode == 0:
            return dict(json.loads(result.stdout or "{}"))
        error = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if "(Forbidden)" in error:
            self.forbidden.append(resource)
        elif "doesn't have a resource type" not in error:
            raise PluginError(f"kubectl cannot get {resource}: {error}", EXIT_UNREACHABLE)
        return {}

    def items(self, kind: str, *options: str) -> list[Object]:
        """Returns the objects of a kind. It handles errors like `get`."""
        return list(self.get(kind, *options).get("items", ()))

    def config_map(self, name: str, *options: str) -> dict[str, str]:
        """Returns the data of a ConfigMap. It handles errors like `get`."""
        return dict(self.get(f"configmap/{name}", *options).get("data", {}))


def container_flags(container: Object) -> dict[str, str]:
    """Returns the last value of each flag of a container, even if a shell starts its program."""
    words = " ".join([*container.get("command", ()), *container.get("args", ())]).split()
    return {name: values[-1] for name, values in parse_flags(words).items()}


def scalar_in(document: str, key: str) -> str:
    """Returns the value of a unique key at any depth of a YAML or JSON document, or an empty string."""
    pattern = rf"""\b{key}"?:[ \t]*["']?([\w.:/]+(?:, ?[\w.:/]+/\d+)*)"""
    match = re.search(pattern, re.sub(r"#.*", "", document))
    return match[1] if match and match[1] != "null" else ""


# weaveipam.kubectl.objects

class KubectlError(PluginError):
    """kubectl, or the command that it ran in a pod, has exited with the status `returncode`."""

    def __init__(self, message: str, returncode: int) -> None:
        super().__init__(message)
        self.returncode = returncode


def read_json(command: list[str], purpose: str, timeout_s: float | None = None, stdin: bytes = b"") -> Any:
    """Returns the decoded output of kubectl. If it fails, raises PluginError with "cannot PURPOSE"."""
    try:
        result = capture(command, timeout_s, subprocess.PIPE, stdin)
    except subprocess.TimeoutExpired:
        raise PluginError(f"cannot {purpose}: no response within {timeout_s:g} s") from None
    if result.returncode != 0:
        error = result.stderr.decode(errors="replace").strip()
        raise KubectlError(f"cannot {purpose}: {error}", result.returncode)
    return json.loads(result.stdout)


def list_objects(invocation: Invocation, path: str, **selectors: str) -> Iterator[Object]:
    """Yields the objects at an API path, and keeps only one page of them in memory. Raises PluginError."""
    query = {**selectors, "limit": "500"}
    while True:
        page = read_json(invocation.kubectl("get", f"--raw={path}?{urlencode(query)}"), f"list {path}")
        for item in page["items"]:
            yield {"apiVersion": page["apiVersion"], "kind": page["kind"].removesuffix("List"), **item}
        query["continue"] = page["metadata"].get("continue", "")
        if not query["continue"]:
            return


def qualified_name(item: Object) -> str:
    """Returns an object's `NAMESPACE/NAME`."""
    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"


def status_condition(item: Object, name: str) -> Object:
    """Returns an object's condition of this type, or an empty one."""
    return next((entry for entry in item["status"].get("conditions", ()) if entry["type"] == name), {})


def status_addresses(service: Object) -> list[str]:
    """Returns the addresses and hostnames in a Service's status."""
    return [entry.get("ip") or entry.get("hostname", "") for entry in status_ingress(service)]


def status_ingress(service: Object) -> list[Object]:
    """Returns the entries in a Service's load balancer status."""
    return list(service["status"].get("loadBalancer", {}).get("ingress", ()))


# weaveipam.kubectl.preflight.presets

DEFAULT_CIDR = "10.32.0.0/13"
PRESET_CIDRS = {
    "k3s": "10.42.0.0/16",
    "rke2": "10.42.0.0/16",
    "talos": "10.244.0.0/16",
    "microk8s": "10.1.0.0/16",
    "openshift": "10.128.0.0/14",
}


# weaveipam.kubectl.preflight.cluster

Cidr = Union[IPv4Network, IPv6Network]

NODE_MARKS = {
    "k3s": K3S_ARGUMENTS,
    "rke2": "rke2.io/node-args",
    "microk8s": "microk8s.io/cluster",
    "openshift": "node.openshift.io/os_id",
    "talos": "Talos",
}
"""The label, annotation or operating system that identifies the Nodes of each distribution."""
POD_NETWORKS = {
    "Canal": "canal",
    "Cilium": "cilium-agent",
    "Calico": "calico-node",
    "Flannel": "kube-flannel",
    "Weave Net": "weave-kube",
    "OVN-Kubernetes": "ovnkube-node",
    "Kube-OVN": "kube-ovn-cni",
    "Antrea": "antrea-agent",
    "kindnet": "kindnet",
}
"""A word in the DaemonSet of each pod network. Canal comes first, because it contains two of the others."""
UNRECOGNIZED = "an unrecognized product"
_PROXY_KEYS = {
    "proxy-mode": "mode",
    "cluster-cidr": "clusterCIDR",
    "detect-local-mode": "detectLocalMode",
    "ipvs-strict-arp": "strictARP",
}
"""The key in kube-proxy's configuration file, by flag."""


class KubeProxy(NamedTuple):
    """The settings of kube-proxy."""

    mode: str
    cidrs: list[Cidr]
    detect_local_mode: str
    has_strict_arp: bool


class _Workload(NamedTuple):
    """A DaemonSet, or a static pod, whose name is empty."""

    name: str
    namespace: str
    spec: Object


class Cluster:
    """The facts about a cluster. Each is read on first use, and is empty if it cannot be determined."""

    def __init__(self, reader: Reader) -> None:
        self.reader = reader

    @cached_property
    def nodes(self) -> list[Object]:
        """The Nodes on which weaveipam can run, starting with the control plane."""
        nodes = self.reader.items("nodes", "--selector=kubernetes.io/os!=windows")
        return sorted(nodes, key=lambda node: "node-role.kubernetes.io/control-plane" not in _marks(node))

    @cached_property
    def excluded_nodes(self) -> list[Object]:
        """The Nodes whose label keeps them from announcing Services."""
        return [node for node in self.nodes if EXCLUDED in node["metadata"].get("labels", {})]

    @cached_property
    def enterprise_linux_10_nodes(self) -> list[str]:
        """The names of the Nodes that run RHEL 10 or a rebuild, except CoreOS, which has fixed packages."""
        pattern = r"(Red Hat Enterprise Linux|Rocky Linux|AlmaLinux|CentOS Stream) 10\b"
        nodes = (node for node in self.nodes if re.match(pattern, node["status"]["nodeInfo"]["osImage"]))
        return [node["metadata"]["name"] for node in nodes]

    @cached_property
    def distribution(self) -> str:
        """`kubeadm`, or a name that the chart accepts as its `distribution`."""
        marks = {mark for node in self.nodes for mark in _marks(node)}
        for name, mark in NODE_MARKS.items():
            if mark in marks:
                return name
        return "kubeadm" if self._kubeadm_config else ""

    @cached_property
    def _kubeadm_config(self) -> str:
        return self.reader.config_map("kubeadm-config").get("ClusterConfiguration", "")

    @cached_property
    def _server_flags(self) -> dict[str, list[str]]:
        for node in self.nodes:
            text = node["metadata"].get("annotations", {}).get(f"{self.distribution}.io/node-args", "")
            if (flags := parse_server_flags(text)) is not None:
                return flags
        return {}

    def server_flag(self, name: str) -> str:
        """Returns the comma-separated values of a K3s or RKE2 server's flag or configuration key."""
        return ",".join(self._server_flags.get(name, ()))

    @cached_property
    def _daemon_sets(self) -> list[Object]:
        """The DaemonSets, except those that were stopped, such as with a selector that matches no node."""
        return [item for item in self.reader.items("daemonsets", "--all-namespaces") if self._has_nodes(item)]

    def _has_nodes(self, daemon_set: Object) -> bool:
        status, spec = daemon_set["status"], daemon_set["spec"]["template"]["spec"]
        if status.get("currentNumberScheduled") or not self.nodes:
            return True
        selector = spec.get("nodeSelector", {}).items() - {("kubernetes.io/os", "linux")}
        return any(selector <= node["metadata"].get("labels", {}).items() for node in self.nodes)

    @cached_property
    def _workloads(self) -> list[_Workload]:
        """The DaemonSets, and the static pods on one control plane node."""
        on_node = [f"--field-selector=spec.nodeName={node['metadata']['name']}" for node in self.nodes[:1]]
        return [
            _Workload(
                item["metadata"]["name"], item["metadata"]["namespace"], item["spec"]["template"]["spec"]
            )
            for item in self._daemon_sets
        ] + [
            _Workload("", pod["metadata"]["namespace"], pod["spec"])
            for pod in self.reader.items("pods", *on_node)
            if "kubernetes.io/config.mirror" in pod["metadata"].get("annotations", {})
        ]

    def runs(self, *words: str) -> bool:
        """Returns whether the names of a system container, its image and its DaemonSet have all the words."""
        return any(
            all(
                re.search(rf"\b{it}\b", f"{name} {container['name']} {container.get('image')}")
                for it in words
            )
            for name, _, spec in self._workloads
            for container in spec["containers"]
        )

    def _containers(self, name: str) -> Iterator[tuple[Object, _Workload]]:
        """Yields each system container of this name, with its workload."""
        for workload in self._workloads:
            yield from ((it, workload) for it in workload.spec["containers"] if it["name"] == name)

    def flag(self, container: str, name: str) -> str:
        """Returns the value of a flag of a system container."""
        return next((container_flags(found).get(name, "") for found, _ in self._containers(container)), "")

    @cached_property
    def installation(self) -> Object:
        """The Deployment of weaveipam's controller."""
        return self.reader.get("deployment/weaveipam-controller")

    @cached_property
    def release(self) -> tuple[str, str]:
        """The name and namespace of weaveipam's Helm release."""
        notes = self.installation.get("metadata", {}).get("annotations", {})
        return notes.get("meta.helm.sh/release-name", ""), notes.get("meta.helm.sh/release-namespace", "")

    @cached_property
    def running_version(self) -> str:
        """The release of weaveipam's daemons, from Helm's label or else from the image's tag."""
        daemons = self.reader.get("daemonset/weaveipam")
        if not daemons.get("status", {}).get("currentNumberScheduled"):
            return ""
        image = daemons["spec"]["template"]["spec"]["containers"][0]["image"]
        tag = image.partition("@")[0].rpartition(":")[2]
        return str(daemons["metadata"].get("labels", {}).get("app.kubernetes.io/version", tag))

    @cached_property
    def has_built_in_flannel(self) -> bool:
        """Whether K3s runs Flannel in its own process."""
        return self.distribution == "k3s" and not self.server_flag("flannel-backend").endswith("none")

    @cached_property
    def pod_network(self) -> str:
        """The name of the pod network."""
        if self.installation:
            spec = self.installation["spec"]["template"]["spec"]
            if spec.get("hostNetwork") and "no-pod-network" not in container_flags(spec["containers"][0]):
                return "weaveipam"
        for name, word in POD_NETWORKS.items():
            if self.runs(word):
                return name
        if self.runs("kube-router") and is_true(self.flag("kube-router", "run-router") or "true"):
            return "kube-router"
        if self.has_built_in_flannel:
            return "Flannel"
        # A kubelet becomes ready only when the node has a CNI configuration.
        conditions = (entry for node in self.nodes for entry in node["status"].get("conditions", ()))
        is_ready = any((entry["type"], entry["status"]) == ("Ready", "True") for entry in conditions)
        return UNRECOGNIZED if is_ready else ""

    @cached_property
    def has_built_in_enforcer(self) -> bool:
        """Whether K3s enforces NetworkPolicies in its own process."""
        return self.distribution == "k3s" and not is_true(self.server_flag("disable-network-policy"))

    @cached_property
    def has_bundled_kube_router(self) -> bool:
        """Whether the kube-router of 0.13.0 is installed."""
        return bool(self.reader.get(f"daemonset/{KUBE_ROUTER}"))

    @cached_property
    def has_our_enforcer(self) -> bool:
        """Whether weaveipam's daemons enforce NetworkPolicies."""
        return bool(self.reader.get(f"clusterrolebinding/{ENFORCE_BINDING}"))

    @cached_property
    def other_enforcer(self) -> str:
        """The other enforcer of NetworkPolicies that weaveipam's DaemonSet declares."""
        metadata = self.reader.get("daemonset/weaveipam").get("metadata", {})
        return declared_enforcer(metadata.get("annotations", {}))

    @cached_property
    def policies(self) -> list[Object]:
        """The NetworkPolicies."""
        return self.reader.items("networkpolicies.networking.k8s.io", "--all-namespaces")

    @cached_property
    def pod_cidrs(self) -> list[Cidr]:
        """The cluster's pod CIDRs. kube-proxy's come last, because they may be wider."""
        if self.distribution == "openshift":
            spec = self.reader.get("networks.config.openshift.io/cluster").get("spec", {})
            return parse_cidrs(",".join(entry["cidr"] for entry in spec.get("clusterNetwork", ())))
        if self.distribution in {"k3s", "rke2"}:
            return parse_cidrs(self.server_flag("cluster-cidr") or PRESET_CIDRS[self.distribution])
        text = self.flag("kube-controller-manager", "cluster-cidr")
        cidrs = parse_cidrs(text or scalar_in(self._kubeadm_config, "podSubnet"))
        return cidrs or (self.proxy.cidrs if self.proxy else [])

    @cached_property
    def service_cidrs(self) -> list[Cidr]:
        """The CIDRs of cluster IPs. The ServiceCIDR API needs Kubernetes 1.33."""
        items = self.reader.items("servicecidrs.networking.k8s.io")
        return parse_cidrs(
            ",".join(cidr for item in items for cidr in item["spec"]["cidrs"])
            or self.flag("kube-apiserver", "service-cluster-ip-range")
            or self.server_flag("service-cidr")
            or scalar_in(self._kubeadm_config, "serviceSubnet")
        )

    @cached_property
    def proxy(self) -> KubeProxy | None:
        """The settings of kube-proxy, or None if it does not run or the API server does not show them."""
        if (flags := self._read_proxy_flags()) is None:
            return None
        return KubeProxy(
            flags.get("proxy-mode") or "default mode",  # planned to become nftables in Kubernetes 1.40
            parse_cidrs(flags.get("cluster-cidr", "")),
            flags.get("detect-local-mode") or "ClusterCIDR",
            is_true(flags.get("ipvs-strict-arp", "")),
        )

    def _read_proxy_flags(self) -> dict[str, str] | None:
        for container, (_, namespace, spec) in self._containers("kube-proxy"):
            flags = container_flags(container)
            if "config" not in flags:
                return flags
            file = flags["config"].rpartition("/")[2]
            names = (
                volume["configMap"]["name"] for volume in spec.get("volumes", ()) if "configMap" in volume
            )
            for name in names:
                if document := self.reader.config_map(name, f"--namespace={namespace}").get(file):
                    return {flag: scalar_in(document, key) for flag, key in _PROXY_KEYS.items()}
        if self.distribution != "k3s" or is_true(self.server_flag("disable-kube-proxy")):
            return None
        # An argument for the embedded kube-proxy that has dashes of its own looks like a flag of the server.
        flags = {flag: self.server_flag(flag) for flag in _PROXY_KEYS}
        flags["cluster-cidr"] = join_cidrs(self.pod_cidrs)
        flags |= container_flags(
            {"args": [f"--{text}" for text in self._server_flags.get("kube-proxy-arg", ())]}
        )
        return None if "config" in flags else flags

    @cached_property
    def cilium_config(self) -> dict[str, str]:
        """The settings of Cilium."""
        for item in self._daemon_sets:
            if any(it["name"] == "cilium-agent" for it in item["spec"]["template"]["spec"]["containers"]):
                return self.reader.config_map("cilium-config", f"--namespace={item['metadata']['namespace']}")
        return {}

    @cached_property
    def node_addresses(self) -> dict[str, str]:
        """The name of the Node that has each IP address or host name."""
        return {
            entry["address"]: node["metadata"]["name"]
            for node in self.nodes
            for entry in node["status"].get("addresses", ())
        }

    @cached_property
    def shared_node_addresses(self) -> dict[str, list[str]]:
        """The internal IPs that several running Nodes report, each with the names of those Nodes."""
        names: dict[str, list[str]] = {}
        for node in self.nodes:
            status = node["status"]
            conditions = {it["type"]: it["status"] for it in status.get("conditions", ())}
            internal = [it["address"] for it in status.get("addresses", ()) if it["type"] == "InternalIP"]
            if internal and conditions.get("Ready") != "Unknown":  # a dead node's address can be reused
                names.setdefault(internal[0], []).append(node["metadata"]["name"])
        return {address: nodes for address, nodes in names.items() if len(nodes) > 1}

    @cached_property
    def node_subnets(self) -> list[Cidr]:
        """The subnets that Calico has detected. Other node addresses are assumed to be in a /24 or /64."""
        notes = (node["metadata"].get("annotations", {}) for node in self.nodes)
        known = parse_cidrs(
            ",".join(it.get(f"projectcalico.org/IPv{n}Address", "") for it in notes for n in "46")
        )
        hosts = parse_cidrs(",".join(self.node_addresses))
        others = (host for host in hosts if not any(host[0] in subnet for subnet in known))
        return [*known, *dict.fromkeys(it.supernet(new_prefix={4: 24, 6: 64}[it.version]) for it in others)]

    @cached_property
    def control_plane_addresses(self) -> set[str]:
        """The virtual IPs of the API server, as far as kube-vip or kubeadm shows them."""
        found = {scalar_in(self._kubeadm_config, "controlPlaneEndpoint").partition(":")[0]}
        for settings in self._kube_vip_settings():
            if is_true(settings.get("cp_enable") or settings.get("controlplane", "")):
                found.update(
                    it for key in ("address", "vip_address", "vip") for it in settings.get(key, "").split(",")
                )
        return found - {"", *self.node_addresses}

    def _kube_vip_settings(self) -> Iterator[dict[str, str]]:
        """Yields the flags and the environment variables of each kube-vip container."""
        for found, _ in self._containers("kube-vip"):
            yield container_flags(found) | {it["name"]: it.get("value", "") for it in found.get("env", ())}

    @cached_property
    def has_service_pools(self) -> bool:
        """Whether weaveipam has a pool for Services, which can also be left from an earlier installation."""
        return any(pool["spec"].get("services") for pool in self.reader.items("weavepools.weaveipam.io"))

    @cached_property
    def metallb_controller(self) -> str:
        """The Deployment of MetalLB's controller as `NAMESPACE/NAME`, unless it is stopped."""
        return self._find_deployment("controller", "metallb")

    @cached_property
    def frr_k8s_namespace(self) -> str:
        """The namespace of FRR-K8s, or an empty string if it does not run."""
        for item in self._daemon_sets:
            images = (it["image"] for it in item["spec"]["template"]["spec"]["containers"])
            # OpenShift's images have only a digest, so the DaemonSet's name counts too.
            if any("frr-k8s" in name for name in (item["metadata"]["name"], *images)):
                return str(item["metadata"]["namespace"])
        return ""

    @cached_property
    def is_frr_k8s_outdated(self) -> bool:
        """Whether FRR-K8s is older than 0.0.18, which added the kind BGPSessionState."""
        crd = "customresourcedefinition/{}.frrk8s.metallb.io"
        if not self.reader.get(crd.format("frrconfigurations")):
            return False
        return not self.reader.get(crd.format("bgpsessionstates"))

    @cached_property
    def has_metallb_peers(self) -> bool:
        """Whether MetalLB is configured for BGP."""
        return bool(self.reader.items("bgppeers.metallb.io", "--all-namespaces"))

    @cached_property
    def purelb_allocator(self) -> str:
        """The Deployment of PureLB's allocator as `NAMESPACE/NAME`, unless it is stopped."""
        return self._find_deployment("allocator", "purelb")

    @cached_property
    def _deployments(self) -> list[Object]:
        return self.reader.items("deployments", "--all-namespaces")

    def _find_deployment(self, container_name: str, product: str) -> str:
        """Returns a running Deployment with this container, whose image or environment names the product."""
        for item in self._deployments:
            for container in item["spec"]["template"]["spec"]["containers"]:
                is_product = product in f"{container['image']} {container.get('env')}".lower()
                if item["spec"]["replicas"] and container["name"] == container_name and is_product:
                    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"
        return ""

    @cached_property
    def load_balancers(self) -> list[str]:
        """The names of the other products that serve LoadBalancer Services."""
        is_bundled = self.distribution == "k3s" and "servicelb" not in self.server_flag("disable")
        kube_vip = (it.get("svc_enable") or it.get("services", "") for it in self._kube_vip_settings())
        has_lb_ipam = self.pod_network == "Cilium" and is_true(
            self.cilium_config.get("enable-lb-ipam", "true")
        )
        products = {
            # FRR-K8s is in MetalLB's registry too, but has no speaker.
            "MetalLB": self.runs("metallb", "speaker") or bool(self.metallb_controller),
            "PureLB": self.runs("lbnodeagent") or bool(self.purelb_allocator),
            "kube-vip": any(map(is_true, kube_vip)),
            "ServiceLB": is_bundled or is_true(self.server_flag("enable-servicelb")) or self.runs("svclb"),
            "Cilium's LB-IPAM": has_lb_ipam
            and bool(self.reader.items("ciliumloadbalancerippools.cilium.io")),
        }
        names = [name for name, is_present in products.items() if is_present]
        if names or self.installation:
            return names
        return [UNRECOGNIZED] if self._service_addresses.keys() - set(self.servicelb_leftovers) else []

    @cached_property
    def _service_addresses(self) -> dict[str, set[str]]:
        """The external addresses of each Service that has any, by `NAMESPACE/NAME`."""
        return {
            qualified_name(item): set(addresses)
            for item in self.reader.items("services", "--all-namespaces")
            if (addresses := status_addresses(item))
        }

    @cached_property
    def servicelb_leftovers(self) -> list[str]:
        """The Services that have a node IP as their external IP, as ServiceLB leaves them."""
        if self.distribution not in {"k3s", "rke2"}:
            return []
        return [name for name, found in self._service_addresses.items() if found & self.node_addresses.keys()]


def _marks(node: Object) -> set[str]:
    metadata, system = node["metadata"], node["status"]["nodeInfo"]["osImage"].partition(" ")[0]
    return {*metadata.get("labels", ()), *metadata.get("annotations", ()), system}


def parse_cidrs(text: str) -> list[Cidr]:
    """Returns the distinct CIDRs or addresses in a comma-separated list, and skips anything else."""
    cidrs = []
    for part in text.split(","):
        with suppress(ValueError):
            cidrs.append(ip_network(part.strip(), strict=False))
    return list(dict.fromkeys(cidrs))


def join_cidrs(cidrs: list[Cidr]) -> str:
    """Returns CIDRs as a comma-separated list."""
    return ",".join(map(str, cidrs))


# weaveipam.kubectl.preflight.rules

OLDEST_MINOR = 13
"""The minor version of the oldest release whose daemons can share a cluster with this one."""
FEATURES = {"pod-network": "podNetwork", "services": "services", "secondary-networks": "secondaryNetworks"}
"""The section of the Helm values for each feature."""
MIGRATIONS = {
    "MetalLB": "Migrate from MetalLB",
    "PureLB": "Migrate from PureLB",
    "kube-vip": "Migrate from kube-vip",
    "ServiceLB": "Replace ServiceLB on K3s",
    "Cilium's LB-IPAM": "Migrate from Cilium's LB-IPAM",
    UNRECOGNIZED: "Another controller overwrites the address",
}
"""The heading in the manual for each other load balancer."""
MIGRATION_ENFORCES = {"Flannel": False, "Calico": True, "Canal": True, "Weave Net": True}
"""The pod networks that a live migration can replace, and whether each enforces NetworkPolicies."""


@dataclass
class Plan:
    """What the user wants to install, and what the rules conclude."""

    features: list[str]
    pod_cidrs: list[Cidr]
    """The CIDRs of a new pod network: the user's choice, or else that of `_choose_pod_cidrs`."""
    service_ranges: dict[str, list[Cidr]]
    """The ranges of a new pool for Services, each with the CIDRs that it consists of."""
    values: dict[str, object] = field(default_factory=dict)
    """The Helm values, by dotted name."""
    changes: list[str] = field(default_factory=list)
    """What the user must change before the installation."""
    notes: list[str] = field(default_factory=list)
    has_command: bool = True

    def refuse(self, change: str) -> None:
        """Records a change without which no Helm command is safe."""
        self.changes.append(change)
        self.has_command = False


def _enable_features(cluster: Cluster, plan: Plan) -> None:
    if not cluster.installation:
        plan.values["podNetwork.enabled"] = False
        if cluster.distribution in PRESET_CIDRS:
            plan.values["distribution"] = cluster.distribution
        if cluster.pod_network == "Weave Net":
            plan.values |= {"ports.gossip": 7783, "ports.http": 7784}
            plan.notes.append("Weave Net uses the default gossip port, so open 7783 (TCP and UDP) instead.")
    elif all(cluster.release):
        plan.notes.append("weaveipam is already installed, so these values only add to those of its release.")
    else:
        plan.notes.append(
            "weaveipam is already installed, but not as a Helm release. Enable the features where you keep "
            'its values or manifests, or first follow "From kubectl to Helm" in the manual.'
        )
    plan.values |= {f"{FEATURES[feature]}.enabled": True for feature in plan.features}


def _require_recent_daemons(cluster: Cluster, plan: Plan) -> None:
    release = re.fullmatch(r"v?0\.(\d+)\.\d+", cluster.running_version)
    if release and int(release[1]) < OLDEST_MINOR:
        plan.refuse(
            f"The daemons run {release[0]}, which cannot share a cluster with this release. Upgrade to "
            f'0.{OLDEST_MINOR}.0 first, or follow "Upgrade from an earlier release" in the manual.'
        )


def _require_pod_network(cluster: Cluster, plan: Plan) -> None:
    if cluster.nodes and not cluster.pod_network and "pod-network" not in plan.features:
        plan.changes.append("The cluster has no pod network. Install one, or add the feature pod-network.")


def _require_distinct_addresses(cluster: Cluster, plan: Plan) -> None:
    for address, names in cluster.shared_node_addresses.items():
        nodes = f"{len(names)} nodes, such as {names[0]} and {names[1]},"
        plan.changes.append(f"{explain_shared_address(address, nodes)}.")


def _choose_pod_cidrs(cluster: Cluster, plan: Plan) -> None:
    if cluster.pod_network == UNRECOGNIZED:
        plan.changes.append(
            "Some nodes already have a CNI configuration. If it is from a pod network that you use, omit the "
            "feature pod-network. Otherwise remove it from /etc/cni/net.d, unless it is weaveipam's. To get "
            "the command regardless, specify --pod-cidr."
        )
        plan.has_command &= bool(plan.pod_cidrs)
    elif cluster.pod_network:
        plan.pod_cidrs = []
        plan.refuse(
            f"The cluster already has a pod network: {cluster.pod_network}. To keep it, omit the feature "
            'pod-network. To replace Flannel, Calico or Weave Net, follow "Live migration of the pod '
            'network" in the manual. For a new cluster, see "Kubernetes distributions".'
        )
        if cluster.pod_network in MIGRATION_ENFORCES:
            is_needed = MIGRATION_ENFORCES[cluster.pod_network] or cluster.has_built_in_enforcer
            plan.notes.append(
                f"In a migration, set networkPolicy.enabled={str(is_needed).lower()}, which keeps the effect "
                "of NetworkPolicies as it is."
            )
            if cluster.has_built_in_enforcer:
                _name_two_way_policies(cluster, plan)
        return
    plan.pod_cidrs = plan.pod_cidrs or cluster.pod_cidrs
    if "nodes" in cluster.reader.forbidden:
        plan.refuse("Get permission to list Nodes, which show whether the cluster has a pod network.")
    elif not plan.pod_cidrs and cluster.reader.forbidden:
        plan.refuse("The pod CIDR could not be read. Specify it with --pod-cidr.")
    elif not plan.pod_cidrs:
        default = PRESET_CIDRS.get(cluster.distribution, DEFAULT_CIDR)
        plan.pod_cidrs = parse_cidrs(default)
        plan.notes.append(f"No pod CIDR was found, so pods get {default}. To choose another, use --pod-cidr.")
    plan.values["podNetwork.ranges"] = [str(cidr) for cidr in plan.pod_cidrs]


def _choose_enforcer(cluster: Cluster, plan: Plan) -> None:
    """Enables the enforcer for a new pod network, and keeps the effect of policies in an existing one."""
    if cluster.pod_network == "weaveipam":
        if cluster.has_our_enforcer or cluster.other_enforcer:
            return
        is_enabled = cluster.has_bundled_kube_router or cluster.has_built_in_enforcer
        if is_enabled:
            _replace_kube_router(cluster, plan)
    elif "pod-network" in plan.features and plan.has_command:
        is_enabled = cluster.has_built_in_enforcer or not (cluster.pod_network and cluster.policies)
    else:
        return
    plan.values["networkPolicy.enabled"] = is_enabled
    if not is_enabled and cluster.policies:
        plan.notes.append(
            "The cluster's NetworkPolicies may never have been in force, so these values do not enforce "
            "them. Review them, and then set networkPolicy.enabled to true."
        )


def _replace_kube_router(cluster: Cluster, plan: Plan) -> None:
    """Explains the upgrade in which our enforcer takes over from kube-router."""
    _name_two_way_policies(cluster, plan)
    if all(cluster.release):
        return
    if cluster.has_bundled_kube_router:
        plan.notes.append(
            "weaveipam now enforces NetworkPolicies itself, but needs kube-router until the rollout is "
            "complete. If your tool prunes objects, disable pruning for this upgrade."
        )
    else:
        plan.notes.append(
            "weaveipam now enforces NetworkPolicies on K3s too. With Kustomize, apply "
            "deploy/pod-network/k3s, or add the component network-policy to your preset."
        )


def _name_two_way_policies(cluster: Cluster, plan: Plan) -> None:
    """Lists the policies under which kube-router has allowed more than they specify."""
    names = [
        qualified_name(policy)
        for policy in cluster.policies
        if {"Ingress", "Egress"} <= set(policy["spec"]["policyTypes"])
    ]
    if names:
        plan.notes.append(
            "These NetworkPolicies have both directions. Between the pods that such a policy selects, "
            "kube-router allows a connection if either direction does, whereas weaveipam requires both, as "
            "Kubernetes specifies. Review them, because traffic that works today can stop: "
            f"{', '.join(names)}."
        )


def _find_overlap(cluster: Cluster, cidrs: list[Cidr], pod_cidrs: list[Cidr]) -> str:
    """Describes the first thing in the cluster that uses some of these addresses, or returns nothing."""
    used = {cidr: f"the Service CIDR {cidr}" for cidr in cluster.service_cidrs}
    used |= {cidr: f"the pod CIDR {cidr}" for cidr in pod_cidrs}
    for address, name in cluster.node_addresses.items():
        used |= dict.fromkeys(parse_cidrs(address), f"the address {address} of node {name}")
    for address in sorted(cluster.control_plane_addresses):
        used |= dict.fromkeys(parse_cidrs(address), f"the control plane's address {address}")
    return next((user for cidr, user in used.items() for it in cidrs if cidr[0] in it or it[0] in cidr), "")


def _avoid_overlaps(cluster: Cluster, plan: Plan) -> None:
    for pods in plan.pod_cidrs:
        if user := _find_overlap(cluster, [pods], []):
            plan.refuse(f"The pod CIDR {pods} overlaps {user}. Choose another one with --pod-cidr.")


def _add_service_pool(cluster: Cluster, plan: Plan) -> None:
    if not plan.service_ranges:
        return
    if cluster.has_service_pools:
        plan.refuse('--service-range is only for the first pool. See "Configure a pool" in the manual.')
    subnets = cluster.node_subnets
    for text, cidrs in plan.service_ranges.items():
        if user := _find_overlap(cluster, cidrs, plan.pod_cidrs or cluster.pod_cidrs):
            plan.refuse(f"The range {text} overlaps {user}. Choose unused addresses with --service-range.")
        elif subnets and not any(cidrs[0][0] in it and cidrs[-1][-1] in it for it in subnets):
            plan.notes.append(
                f"The range {text} is in no known subnet of the nodes, which seem to be in "
                f"{join_cidrs(subnets[:3])}. Clients reach it only if its subnet is on the nodes' segment."
            )
    plan.values["services.pools"] = [{"name": "lan", "ranges": [*plan.service_ranges], "services": "layer2"}]


def _prepare_distribution(cluster: Cluster, plan: Plan) -> None:
    if cluster.distribution == "microk8s":
        plan.changes.append(
            "MicroK8s would restart all containers whenever a pod starts. Unless you already have, run this "
            "as root on every host: touch /var/snap/microk8s/current/var/lock/no-cert-reissue"
        )


def _warn_about_modules(cluster: Cluster, plan: Plan) -> None:
    if names := cluster.enterprise_linux_10_nodes:
        effect = "the hosts' ports can be open on Service addresses"
        if "pod-network" in plan.features:
            effect = "pods reach nothing outside the cluster"
        plan.notes.append(
            f"Nodes such as {names[0]} run a system whose cloud images lack the modules of iptables, without "
            f"which {effect}. {' '.join(INSTALL_MODULES)}."
        )


def _match_proxy_to_pods(cluster: Cluster, plan: Plan) -> None:
    if not (proxy := cluster.proxy) or not plan.has_command:
        return
    wanted = join_cidrs(plan.pod_cidrs or cluster.pod_cidrs) or "POD_CIDR"
    how = how_to_configure_proxy(f"cluster-cidr={wanted}", cluster.distribution)
    known = proxy.cidrs if proxy.detect_local_mode == "ClusterCIDR" else []
    if proxy.detect_local_mode == "ClusterCIDR" and not known:
        if proxy.mode != "ipvs":  # IPVS falls back to the endpoints on other nodes
            advice = plan.changes if plan.pod_cidrs else plan.notes
            advice.append(f"{NO_POD_CIDR} Set its clusterCIDR to {wanted}. {' '.join(how)}")
    elif not all(any(pods[0] in cidr and pods[-1] in cidr for cidr in known) for pods in plan.pod_cidrs):
        plan.changes.append(
            f"kube-proxy recognizes pods by {join_cidrs(known) or proxy.detect_local_mode}, and masquerades "
            f"all other clients of Services. Set its detectLocalMode to ClusterCIDR, and its clusterCIDR to "
            f"{wanted}. {' '.join(how)}"
        )


def _find_proxy(cluster: Cluster, plan: Plan) -> None:
    replacement = cluster.cilium_config.get("kube-proxy-replacement", "")
    if is_true(replacement) or replacement == "strict":
        plan.notes.append(
            "Cilium replaces kube-proxy. Keep node addresses out of your pools, because Cilium can cut such "
            'a node off, and read "Run beside Cilium" in the manual.'
        )
    elif not cluster.proxy:
        plan.notes.append(
            "The settings of kube-proxy were not found. Make sure that kube-proxy or a replacement runs, "
            "that its clusterCIDR is the pod CIDR, and that it has strictARP in IPVS mode."
        )


def _require_strict_arp(cluster: Cluster, plan: Plan) -> None:
    if cluster.proxy and cluster.proxy.mode == "ipvs" and not cluster.proxy.has_strict_arp:
        how = how_to_configure_proxy("ipvs-strict-arp=true", cluster.distribution)
        plan.changes.append(" ".join((*NO_STRICT_ARP, *how)))


def _choose_announcers(cluster: Cluster, plan: Plan) -> None:
    are_all_excluded = 0 < len(cluster.nodes) == len(cluster.excluded_nodes)
    if are_all_excluded or is_true(cluster.flag("speaker", "ignore-exclude-lb")):
        plan.values["services.announceFromControlPlane"] = True


def _enable_bgp(cluster: Cluster, plan: Plan) -> None:
    if not (namespace := cluster.frr_k8s_namespace):
        return
    has_metallb = "MetalLB" in cluster.load_balancers
    if has_metallb and not cluster.has_metallb_peers:
        # MetalLB bundles FRR-K8s even for layer 2. Our Roles in its namespace would make `helm upgrade` fail
        # after the user has deleted that namespace.
        plan.notes.append(
            "FRR-K8s runs, but no BGPPeer of MetalLB was found, so these values do not enable BGP. If you "
            f"need it, set services.bgp.enabled to true and services.bgp.namespace to {namespace}."
        )
    elif cluster.is_frr_k8s_outdated:
        advice = plan.changes if has_metallb else plan.notes
        advice.append(
            "FRR-K8s has no BGPSessionState CRD, so these values do not enable BGP. To use BGP, upgrade to "
            "FRR-K8s 0.0.18 or later, which comes with MetalLB 0.15, and run preflight again."
        )
    else:
        plan.values |= {"services.bgp.enabled": True, "services.bgp.namespace": namespace}
        plan.notes.append(
            "FRR-K8s runs, so these values let weaveipam write FRRConfigurations for pools with `services: "
            'bgp`. See "BGP with FRR-K8s" in the manual, or omit services.bgp.'
        )


def _name_migrations(cluster: Cluster, plan: Plan) -> None:
    for name in cluster.load_balancers:
        served, guide = f"LoadBalancer Services are served by {name}.", f'"{MIGRATIONS[name]}" in the manual.'
        if name == "PureLB" and cluster.purelb_allocator:
            plan.refuse(
                f"{served} weaveipam would allocate from the same service groups. Scale the Deployment "
                f"{cluster.purelb_allocator} to 0 replicas, and follow {guide}"
            )
        elif name == "PureLB" and "deployments" in cluster.reader.forbidden:
            plan.refuse("Get permission to list Deployments, which show whether PureLB's allocator runs.")
        elif plan.service_ranges:
            plan.refuse(f"{served} Omit --service-range, and follow {guide}")
        elif name == "PureLB":
            plan.notes.append(f"PureLB's agents still run. Stop them after the installation, as in {guide}")
        elif not cluster.has_service_pools:
            plan.notes.append(
                f"{served} These values add no pool, so they change no address. Before you create a pool, "
                f"follow {guide}"
            )
        elif name == "MetalLB" and cluster.metallb_controller:
            plan.changes.append(
                f"{served} weaveipam has pools too, so both would assign addresses. Scale the Deployment "
                f"{cluster.metallb_controller} to 0 replicas, and follow {guide}"
            )
        elif name == "ServiceLB":
            plan.changes.append(
                f"{served} weaveipam has pools too, and ServiceLB would erase their addresses from Services "
                f"of any class. Disable it, as in {guide}"
            )
        elif name != UNRECOGNIZED:
            plan.notes.append(
                f"{served} weaveipam will also serve them, from its existing pools. See {guide}"
            )


def _name_servicelb_leftovers(cluster: Cluster, plan: Plan) -> None:
    if not cluster.load_balancers and (names := cluster.servicelb_leftovers):
        plan.notes.append(
            f"ServiceLB is disabled, but Services such as {names[0]} still have its node IPs. "
            "Once weaveipam has a pool, give them new addresses with: kubectl weaveipam take-over"
        )


def _fit_multus(cluster: Cluster, plan: Plan) -> None:
    if cluster.has_built_in_flannel:
        data_dir = cluster.server_flag("data-dir") or "/var/lib/rancher/k3s"
        plan.values["podNetwork.cniBinDir"] = f"{data_dir}/data/cni"
    if not cluster.runs("multus"):
        plan.notes.append("Multus was not found. Secondary networks need it.")
    if cluster.runs("whereabouts"):
        plan.notes.append(
            'whereabouts keeps its networks until you follow "Migrate from whereabouts" in the manual.'
        )


_ALWAYS = "always"
RULES: tuple[tuple[Callable[[Cluster, Plan], None], set[str]], ...] = (
    (_require_recent_daemons, {_ALWAYS}),
    (_require_pod_network, {"services", "secondary-networks"}),
    (_require_distinct_addresses, set(FEATURES)),
    (_choose_pod_cidrs, {"pod-network"}),
    (_avoid_overlaps, {"pod-network"}),
    (_choose_enforcer, {_ALWAYS}),
    (_prepare_distribution, {"pod-network"}),
    (_warn_about_modules, {"pod-network", "services"}),
    (_find_proxy, {"pod-network", "services"}),
    (_match_proxy_to_pods, {"pod-network", "services"}),
    (_require_strict_arp, {"services"}),
    (_choose_announcers, {"services"}),
    (_enable_bgp, {"services"}),
    (_add_service_pool, {"services"}),
    (_name_migrations, {"services"}),
    (_name_servicelb_leftovers, {"services"}),
    (_fit_multus, {"secondary-networks"}),
)
"""The rules in the order in which they run, each with the features that need it."""


def make_plan(
    cluster: Cluster, features: list[str], pod_cidrs: list[Cidr], service_ranges: dict[str, list[Cidr]]
) -> Plan:
    """Applies the rules for these features. A pod network that weaveipam already provides stays as it is."""
    plan, checked = Plan(features, pod_cidrs, service_ranges), {*features, _ALWAYS}
    _enable_features(cluster, plan)
    if cluster.pod_network == "weaveipam":
        checked.discard("pod-network")
        if pod_cidrs:
            plan.refuse('--pod-cidr is only for a new pod network. See "Manage IP pools" in the manual.')
    for rule, needed_by in RULES:
        if needed_by & checked:
            rule(cluster, plan)
    return plan


# weaveipam.kubectl.preflight.command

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


# weaveipam.kube.service_classes

CLASSES = ("weaveipam.io/weaveipam", "purelb.io/purelb", "purelb.io/purelbv2")
"""The classes that are always served. The first one is weaveipam's own."""
CLASSLESS_KEY = "without-class"
"""The setting that controls whether Services without a class are served."""
OTHERS_KEY = "other-classes"
"""The setting that lists additional classes, because Kubernetes forbids changing a Service's class."""


def served_classes(settings: Mapping[str, str]) -> frozenset[str]:
    """
    Returns the classes to serve, given the data of the ConfigMap `weaveipam-services`.

    An empty string in the result represents Services without a class.
    """
    classes = frozenset((*CLASSES, *settings.get(OTHERS_KEY, "").replace(",", " ").split()))
    return classes if settings.get(CLASSLESS_KEY, "").strip().lower() == "ignore" else classes | {""}


def how_to_serve(name: str) -> str:
    """Returns instructions for making weaveipam serve a class, worded as the end of a sentence."""
    return (
        f"add {name} to {OTHERS_KEY} in the ConfigMap weaveipam-services, "
        f"or to the Helm value services.settings.{OTHERS_KEY}"
    )


# weaveipam.kube.service_finalizers

_FINALIZERS = (
    "service.kubernetes.io/load-balancer-cleanup",  # every cloud provider, including K3s's and kube-vip's
    "svccontroller.k3s.cattle.io/daemonset",  # older releases of K3s
)


def leftover_finalizers(service: dict[str, Any]) -> list[str]:
    """Returns the finalizers of other load balancers that a Service has."""
    return [name for name in service["metadata"].get("finalizers") or () if name in _FINALIZERS]


def removal_command(service: dict[str, Any]) -> str:
    """Returns the command that removes a Service's `leftover_finalizers`, and keeps its other finalizers."""
    metadata = service["metadata"]
    return f"kubectl weaveipam take-over {metadata['namespace']}/{metadata['name']}"


# weaveipam.kubectl.take_over_plan

ASSIGNED, FOREIGN_STATUS = "weaveipam.io/AddressAssigned", "ForeignStatus"
KUBE_VIP_CLASS = "kube-vip.io/kube-vip-class"
_REQUEST_KEY = re.compile(r"[/-](load[bB]alancerIPs|addresses|ips|pools|address-pool|service-group)$")
_SHARING_KEY = re.compile(r"[/-](allow-shared-ip|sharing-key)$")
_NO_REQUEST = {"", "0.0.0.0", "::"}  # noqa: S104 - kube-vip's placeholders for DHCP


class ServiceStep(NamedTuple):
    """The planned action for one Service, with its description for the user."""

    service: Object
    text: str
    renumbers: bool = False
    keeps: bool = False
    """Whether the Service already has addresses from the controller."""
    is_blocked: bool = False


class TakeOverPlanner(NamedTuple):
    """The facts that determine the steps."""

    pools: list[Object]
    """The pools for Services, as `weaveipam pools` prints them."""
    classes: Collection[str]
    node_addresses: Collection[str]
    may_renumber: bool
    control_plane_addresses: Collection[str] = ()

    def plan(self, service: Object) -> ServiceStep:
        """Returns the step for a Service."""
        addresses, condition = status_addresses(service), status_condition(service, ASSIGNED)
        if (name := service["spec"].get("loadBalancerClass", "")) not in self.classes:
            return ServiceStep(service, f"is not served: {how_to_serve(name)}", is_blocked=True)
        if "deletionTimestamp" in service["metadata"]:
            return ServiceStep(service, "is being deleted")
        if not condition:
            text = "has not been seen by the controller. To find out why: kubectl weaveipam check --all"
            return ServiceStep(service, text, is_blocked=True)
        if not addresses:
            # Removing the finalizer of a deleted Service can free the address that this one waits for.
            is_blocked = condition["reason"] not in {"AddressInUse", "Exhausted"}
            return ServiceStep(service, f"is pending: {condition['message']}", is_blocked=is_blocked)
        shown = ", ".join(addresses[:3]) + (" and more" if addresses[3:] else "")
        if condition["reason"] == "TwoControllers":
            return ServiceStep(service, f"is contested: {condition['message']}", is_blocked=True)
        if condition["reason"] != FOREIGN_STATUS:
            return ServiceStep(service, f"keeps {shown}", keeps=True)
        if obstacle := self._find_obstacle(service, shown):
            return ServiceStep(service, obstacle, is_blocked=True)
        return ServiceStep(service, f"gets a new address in place of {shown}", renumbers=True)

    def _find_obstacle(self, service: Object, shown: str) -> str:
        # The controller would already have replaced the status if it could fulfil the request.
        requests = {service["spec"].get("loadBalancerIP", ""), *_annotation_values(service, _REQUEST_KEY)}
        requested = ", ".join(sorted(requests - _NO_REQUEST))
        shared = [address for address in status_addresses(service) if address in self.control_plane_addresses]
        if shared and (requested or not self.may_renumber):
            return (
                f"shares the control plane's address {shared[0]}, which must not be in a pool. Remove any "
                "request for it, and accept a new address with --renumber"
            )
        if requested:
            return f"requests {requested}, which is in no pool or is taken. Add it, or remove the request"
        if self.may_renumber or any(address in self.node_addresses for address in status_addresses(service)):
            return ""
        return f"would lose {shown}. Add the address to a pool, or accept a new one with --renumber"

    def find_conflicts(self, steps: list[ServiceStep]) -> Iterator[str]:
        """Yields a message for each shared address that only one of its Services would keep."""
        users = defaultdict(list)
        for step in steps:
            for address in status_addresses(step.service):
                if not step.renumbers and address not in self.node_addresses:
                    users[address].append(step.service)
        for address, services in users.items():
            if len(set(map(_sharing_group, services))) > 1:
                yield (
                    f"{', '.join(map(qualified_name, services))} share {address}. Give them the same "
                    "annotation weaveipam.io/allow-shared-ip"
                )

    def find_shortages(self, steps: list[ServiceStep], services: list[Object]) -> Iterator[str]:
        """Yields a message for each IP family in which the pools are too small, given all Services."""
        needed: Counter[int] = Counter()
        specs = {_sharing_group(step.service): step.service["spec"] for step in steps if step.renumbers}
        for spec in specs.values():
            required = 2 if spec.get("ipFamilyPolicy") == "RequireDualStack" else 1
            needed.update(int(family[-1]) for family in spec["ipFamilies"][:required])
        used = {entry["ip"] for item in services for entry in status_ingress(item) if "ip" in entry}
        for version, count in needed.items():
            free = sum(_count_free(pool, used, version) for pool in self.pools if not pool["disabled"])
            if free < count:
                yield f"the pools have {free} of the {count} IPv{version} addresses needed. Add a range"


def _annotation_values(service: Object, pattern: re.Pattern[str]) -> list[str]:
    return [text for key, text in service["metadata"].get("annotations", {}).items() if pattern.search(key)]


def _sharing_group(service: Object) -> str:
    """Returns a value that Services have in common only if they may share an address."""
    return min(filter(None, _annotation_values(service, _SHARING_KEY)), default=qualified_name(service))


def _count_free(pool: Object, used: Iterable[str], version: int) -> int:
    taken = sorted(_spans([*used, *pool["excluded"], *pool["reserved"], *pool["gateways"]], version))
    free = 0
    for start, stop in _spans(pool["ranges"], version):
        position = start
        for taken_start, taken_stop in (*taken, (stop, stop)):
            free += max(0, min(taken_start, stop) - position)
            position = max(position, taken_stop)
    return free


def _spans(texts: Iterable[str], version: int) -> Iterator[tuple[int, int]]:
    """Yields the addresses, CIDRs and `FIRST-LAST` ranges of one IP version as half-open intervals."""
    for text in texts:
        first, _, last = text.partition("-")
        network = ip_network(first)
        if network.version == version:
            yield int(network[0]), int(ip_address(last) if last else network[-1]) + 1


# weaveipam.kubectl.take_over_check

ANNOUNCEMENT_TIMEOUT_S = 60.0
"""Seconds to wait for an announcement. They cover the failover from a node that has just lost power."""
SETTLED_S = 5.0
"""Seconds for which the result of an election must last to count, unless a node has confirmed it."""
POLL_TIMEOUT_S = 20.0
"""Seconds after which a daemon that does not respond during the wait is replaced by another."""


class AnnouncementCheck:
    """Reads the state of Service addresses from a daemon pod, as rows of `responses.AnnouncementPreview`."""

    def __init__(self, invocation: Invocation, pod: str) -> None:
        self._invocation = invocation
        self._pod: str | None = pod

    def find_obstacles(
        self, steps: list[ServiceStep], services: list[Object], node_addresses: Collection[str]
    ) -> Iterator[str]:
        """Yields a message for each address, kept or new, that no node can announce. Raises PluginError."""
        request: Object = {"addresses": _addresses_to_announce([it.service for it in steps if it.keeps])}
        if names := [qualified_name(step.service) for step in steps if step.renumbers]:
            request |= self._describe_renumbering(names, services, node_addresses)
        if not any(request.values()):
            return
        rows = self._preview(request, timeout_s=None)
        if rows is None:
            note("warning: this daemon cannot predict whether a node can announce the addresses")
        for row in rows or ():
            users = ", ".join(row["services"])
            if not row["address"]:
                yield f"{users} would get no address: {row['why']}"
            elif row["state"] == "blocked":
                yield f"no node can announce {row['address']} for {users}: {row['why']}"

    def _describe_renumbering(
        self, names: list[str], services: list[Object], node_addresses: Collection[str]
    ) -> Object:
        """Returns the fields from which the preview predicts new addresses, or none if it cannot."""
        reader = Reader(self._invocation)
        namespaces = {
            it["metadata"]["name"]: it["metadata"].get("labels", {}) for it in reader.items("namespaces")
        }
        if reader.items("servicegroups.purelb.io", "--all-namespaces"):
            note("warning: cannot predict the new addresses, because the cluster has ServiceGroups")
            return {}
        if forbidden := ", ".join(reader.forbidden):
            note(f"warning: cannot predict the new addresses without RBAC permissions to list {forbidden}")
            return {}
        return {
            "renumbered": names,
            "services": [{**it, "metadata": {**it["metadata"], "managedFields": None}} for it in services],
            "namespaces": namespaces,
            "node_addresses": list(node_addresses),
            "releases": (reader.get(f"configmap/{RELEASES}").get("data") or {}).get(RELEASES_KEY, ""),
        }

    def wait(self, services: list[Object]) -> str:
        """
        Waits until nodes announce the addresses that the controller has assigned to some Services.

        Returns:
            Why an announcement cannot be confirmed, or an empty string if all are confirmed.

        Raises:
            PluginError: an announcement has not come.
        """
        addresses = _addresses_to_announce(services)
        if not addresses:
            return "weaveipam does not announce the addresses of its pool"
        previous, changed_at, why = None, time.monotonic(), ""
        deadline = changed_at + ANNOUNCEMENT_TIMEOUT_S
        while (now := time.monotonic()) < deadline:
            try:
                rows = self._read_rows(addresses)
            except PluginError as error:
                self._pod, previous, why = None, None, str(error)
                time.sleep(1)
                continue
            if rows is None:
                return "the daemon runs without --kubernetes"
            if rows != previous:
                previous, changed_at = rows, time.monotonic()
            is_settled = now >= changed_at + SETTLED_S
            pending = [row for row in rows if not self._is_done(row, is_settled=is_settled)]
            if not pending:
                return next((row["why"] for row in rows if row["state"] == "idle"), "")
            if blocked := next((row for row in pending if row["state"] == "blocked"), None):
                why = f"no node announces {blocked['address']}: {blocked['why']}"
                if is_settled:
                    break
            else:
                why = (
                    f"no node has announced {pending[0]['address']} within {ANNOUNCEMENT_TIMEOUT_S:g} s. "
                    "To find out why: kubectl weaveipam check --all"
                )
            time.sleep(0.5)
        raise PluginError(why)

    def _is_done(self, row: Object, *, is_settled: bool) -> bool:
        # Nodes confirm layer 2 addresses. For a BGP address they report only a failure, which takes a moment.
        if row["state"] == "announced" and row["node"]:
            return True
        # The preview lists the endpoints itself, whereas the election may not have read them yet.
        if row["state"] == "idle":
            return True
        return is_settled and row["state"] == "announced"

    def _read_rows(self, addresses: dict[str, list[str]]) -> list[Object] | None:
        """Returns one row for each address, or None if the daemon has no information about Services."""
        rows = self._preview({"addresses": addresses}, POLL_TIMEOUT_S)
        if rows is None:
            return None
        found = {row["address"]: row for row in rows}
        wanted = (address for texts in addresses.values() for address in texts)
        return [found.get(address, {"address": address, "state": "expected"}) for address in wanted]

    def _preview(self, request: Object, timeout_s: float | None) -> list[Object] | None:
        """Returns the result of `announcements --preview`, which is None if the daemon knows no Services."""
        self._pod = self._pod or choose_pod(self._invocation).name
        words = *PROGRAM, "--output=json", "announcements", "--preview"
        command = self._invocation.in_pod(self._pod, *words, flags=("--stdin",))
        body = json.dumps(request).encode()
        rows: list[Object] | None = read_json(command, "check the announcements", timeout_s, body)
        return rows


def _addresses_to_announce(services: list[Object]) -> dict[str, list[str]]:
    """Returns the addresses that the controller has told nodes to announce, for each Service that has any."""
    addresses = {}
    for service in services:
        entries = json.loads(status_condition(service, "weaveipam.io/AnnounceAs").get("message", "[]"))
        if texts := sorted({entry["address"] for entry in entries if entry["mode"] != "none"}):
            addresses[qualified_name(service)] = texts
    return addresses


# weaveipam.kubectl.renumbering

ASSIGNMENT_TIMEOUT_S = 30.0
"""Seconds after which a Service without a new address gets its old status back."""
REQUEST_TIMEOUT_S = 20.0
"""Seconds that kubectl has to read or patch a Service."""
UNDO_TIMEOUT_S = 60.0
"""Seconds for which the undo is retried, after a conflict with the controller or an API server error."""
_ASSIGNMENT_ANNOTATIONS = (
    *("weaveipam.io/announce-as", "weaveipam.io/allocated-for", "weaveipam.io/managed"),
    *("purelb.io/allocated-by", "purelb.io/allocated-from", "purelb.io/pool-type", "purelb.io/skip-ipv6-dad"),
)
"""The keys that the controller writes with an assignment, and by which it recognizes its own Services."""
_OWN_PREFIX = "weaveipam.io/"


def renumber(invocation: Invocation, service: Object, check: AnnouncementCheck) -> None:
    """
    Clears a Service's status, waits until nodes announce its new addresses, and prints them.

    Any failure or interruption restores the status, and the process ignores signals from then on.

    Raises:
        PluginError: the Service has changed since it was read, got no address, or is not announced.
    """
    name = qualified_name(service)
    try:
        _patch_status(invocation, service, {}, {"loadBalancer": {"ingress": None}})
        assigned = _wait_for_assignment(invocation, service)
        unconfirmed = check.wait([assigned])
    except PluginError as error:
        if "(Conflict)" in str(error):
            raise PluginError(f"{name} has changed in the meantime. Repeat the command") from None
        raise PluginError(f"{_undo(invocation, service)}: {error}") from None
    except BaseException:
        note(_undo(invocation, service))
        raise
    print(f"{name} now has {', '.join(status_addresses(assigned))}", flush=True)
    if unconfirmed:
        note(f"warning: cannot confirm that clients reach {name}, because {unconfirmed}")


def _wait_for_assignment(invocation: Invocation, service: Object) -> Object:
    """Returns the Service once it has addresses from the controller. Raises PluginError."""
    deadline = time.monotonic() + ASSIGNMENT_TIMEOUT_S
    while time.monotonic() < deadline:
        time.sleep(0.2)
        current = call_service(invocation, "get", service)
        condition = status_condition(current, ASSIGNED)
        if condition.get("status") == "True":
            return current
        if condition.get("reason", FOREIGN_STATUS) != FOREIGN_STATUS:
            raise PluginError(condition["message"])
    raise PluginError("the controller does not respond")


def _undo(invocation: Invocation, original: Object) -> str:
    """Gives a Service its old status back, and returns a sentence about the outcome."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # a second Ctrl-C must not leave the Service down
    name, deadline = qualified_name(original), time.monotonic() + UNDO_TIMEOUT_S
    while True:
        try:
            return f"{name} {_restore_status(invocation, original)}"
        except PluginError as error:
            if "(NotFound)" in str(error):
                return f"{name} was deleted in the meantime"
            if time.monotonic() > deadline:
                old = ", ".join(status_addresses(original))
                return f"{name} may be down, because {old} could not be restored to its status ({error})"
        time.sleep(0.5)


def _restore_status(invocation: Invocation, original: Object) -> str:
    """
    Restores a Service's addresses and withdraws our assignment. Returns the outcome, or raises PluginError.

    One patch does both, because the controller would repair either half. The controller then finds the same
    foreign status as before, and releases the new addresses.
    """
    current = call_service(invocation, "get", original)
    if current["metadata"]["uid"] != original["metadata"]["uid"] or current["spec"]["type"] != "LoadBalancer":
        return "was replaced in the meantime"
    if current["status"] == original["status"]:
        return "is unchanged"
    annotations = original["metadata"].get("annotations", {})
    metadata: Object = {"annotations": {key: annotations.get(key) for key in _ASSIGNMENT_ANNOTATIONS}}
    finalizers = current["metadata"].get("finalizers", ())
    metadata["finalizers"] = [name for name in finalizers if not name.startswith(_OWN_PREFIX)]
    others = [it for it in current["status"].get("conditions", ()) if not it["type"].startswith(_OWN_PREFIX)]
    status = {**original["status"], "conditions": [*others, status_condition(original, ASSIGNED)]}
    _patch_status(invocation, current, metadata, status)
    return "was not taken over, so its old status is restored"


def _patch_status(invocation: Invocation, service: Object, metadata: Object, status: Object) -> None:
    """Merges changes into a Service's metadata and status. Raises PluginError if the Service has changed."""
    metadata = {**metadata, "resourceVersion": service["metadata"]["resourceVersion"]}
    patch = json.dumps({"metadata": metadata, "status": status})
    call_service(invocation, "patch", service, "--subresource=status", "--type=merge", f"--patch={patch}")


def call_service(invocation: Invocation, verb: str, service: Object, *flags: str) -> Object:
    """Runs a kubectl command on a Service, and returns the resulting object. Raises PluginError."""
    namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
    command = invocation.kubectl(verb, "service", name, f"--namespace={namespace}", "-ojson", *flags)
    return dict(read_json(command, f"{verb} Service {namespace}/{name}", REQUEST_TIMEOUT_S))


# weaveipam.kubectl.take_over

_HOW_TO_STOP = {
    "ServiceLB": "Restart all K3s servers with --disable=servicelb",
    "kube-vip": "Set svc_enable=false in its manifest",
    "PureLB": "Delete its Deployment and its DaemonSet",
    "Cilium's LB-IPAM": "Disable it",
}


def take_over(invocation: Invocation) -> int:
    """Runs the command, and returns its exit status. Raises PluginError."""
    options, cluster = _parse_take_over(invocation), Cluster(Reader(invocation))
    settings = _read_config_map(invocation, "weaveipam-services", "confirm that Services are enabled")
    addresses = cluster.node_addresses
    pod = choose_pod(invocation).name
    check = AnnouncementCheck(invocation, pod)
    planner = TakeOverPlanner(
        _read_service_pools(invocation, pod),
        served_classes(settings),
        addresses,
        options.renumber,
        cluster.control_plane_addresses,
    )
    services = [
        it for it in list_objects(invocation, "/api/v1/services") if it["spec"]["type"] == "LoadBalancer"
    ]
    steps = [planner.plan(service) for service in _select_services(services, options.names, planner.classes)]
    obstacles = [*planner.find_conflicts(steps), *planner.find_shortages(steps, services)]
    if not obstacles:  # otherwise the prediction would repeat them for each Service
        obstacles += check.find_obstacles(steps, services, addresses)
    for step in steps:
        line = printable(f"{qualified_name(step.service)} {step.text}")
        if step.is_blocked:
            obstacles.append(line)
        else:
            print(
                line,
                *(f"remove finalizer {it}" for it in leftover_finalizers(step.service)),
                sep="; ",
                flush=True,
            )
    obstacles += _find_cluster_obstacles(invocation, cluster)
    if obstacles:
        raise PluginError("\n- ".join(["nothing was changed, because:", *map(printable, obstacles)]))
    if options.dry_run:
        note("this was a dry run, so nothing was changed")
        return 0
    _apply_steps(invocation, steps, check)
    return 0


def _parse_take_over(invocation: Invocation) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "kubectl weaveipam take-over",
        description="Take over the LoadBalancer Services of K3s's ServiceLB or kube-vip: replace node IPs "
        "with addresses from a pool, and remove the old finalizers. If no node announces a new address, "
        "its Service gets the old one back. It is safe to repeat the command.",
        allow_abbrev=False,
    )
    parser.add_argument("names", nargs="*", metavar="NAMESPACE/NAME", help="default: all Services")
    parser.add_argument("--dry-run", action="store_true", help="show the result, and change nothing")
    parser.add_argument("--renumber", action="store_true", help="replace every address that is in no pool")
    return parser.parse_args(invocation.arguments_after(1))


def _read_config_map(invocation: Invocation, name: str, purpose: str) -> dict[str, str]:
    return dict(read_json(invocation.kubectl("get", "configmap", name, "-ojson"), purpose).get("data", {}))


def _read_service_pools(invocation: Invocation, pod: str) -> list[Object]:
    """Returns the pools for Services, including the pool for the ranges of service groups."""
    command = invocation.in_pod(pod, *PROGRAM, "--output=json", "pools")
    return [
        pool
        for pool in read_json(command, "list the pools")
        if pool["definition"].get("services")
        or pool["definition"].get("labels", {}).get("weaveipam.io/managed-by") == "services"
    ]


def _select_services(services: list[Object], names: list[str], classes: Collection[str]) -> list[Object]:
    """Returns the named Services, or all that belong to no third load balancer. Raises PluginError."""
    eligible = {
        qualified_name(service): service
        for service in services
        if service["spec"].get("loadBalancerClass", "") in {*classes, KUBE_VIP_CLASS}
    }
    if unknown := [name for name in names if name not in eligible]:
        raise PluginError(
            f"{unknown[0]} is not the NAMESPACE/NAME of a LoadBalancer Service that weaveipam serves"
        )
    return [service for name, service in eligible.items() if not names or name in names]


def _find_cluster_obstacles(invocation: Invocation, cluster: Cluster) -> Iterator[str]:
    for name in cluster.load_balancers:
        if name in _HOW_TO_STOP:
            yield f"{name} still serves Services. {_HOW_TO_STOP[name]}"
    if cluster.metallb_controller:
        yield "MetalLB still assigns addresses. To keep them, use: kubectl weaveipam import metallb"
    for item in list_objects(invocation, "/apis/apps/v1/deployments"):
        if "kube-vip-cloud-provider" in item["metadata"]["name"] and item["spec"]["replicas"]:
            yield f"the Deployment {qualified_name(item)} still assigns addresses. Scale it to 0 replicas"
    if cluster.nodes and len(cluster.excluded_nodes) == len(cluster.nodes):
        config = _read_config_map(invocation, "weaveipam", "read the configuration").get("config.toml", "")
        if not re.search(r"^[^#\n]*\bignore_exclude_label\s*=\s*true", config, re.MULTILINE):
            yield "no node may announce addresses. Set the Helm value services.announceFromControlPlane=true"
    if forbidden := ", ".join(cluster.reader.forbidden):
        yield f"you need RBAC permissions to read {forbidden}, which show whether another load balancer runs"


def _apply_steps(invocation: Invocation, steps: list[ServiceStep], check: AnnouncementCheck) -> None:
    """Takes over one Service at a time, so that a failure affects only one. Raises PluginError."""
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)  # a lost terminal needs the undo too
    check.wait([step.service for step in steps if step.keeps])
    for step in steps:
        if step.renumbers:
            renumber(invocation, step.service, check)
        if finalizers := leftover_finalizers(step.service):
            patch = json.dumps({"metadata": {"$deleteFromPrimitiveList/finalizers": finalizers}})
            call_service(invocation, "patch", step.service, f"--patch={patch}")


# weaveipam.kubectl.ui

_UI_SCRIPT = "trap 'exit 1' CHLD; weaveipam ui & read _; kill $!; wait"
"""A shell script that runs the web UI until standard input closes, as `kubectl exec` forwards no signals."""


def open_ui(invocation: Invocation, pod: Pod) -> int:
    """Runs `weaveipam ui` in the pod, and forwards a local port to it until the user interrupts."""
    options = re.fullmatch(r"ui(?: --port[ =](\d+))?", " ".join(invocation.arguments))
    if options is None:
        raise PluginError("the only option of ui is --port N", EXIT_USAGE)
    with _spawn(invocation.in_pod(pod.name, "sh", "-c", _UI_SCRIPT, flags=("--stdin",))) as server:
        ui_url = re.match(r"http://127\.0\.0\.1:(\d+)(/\S+)", server.readline())
        if ui_url is None:
            raise PluginError(f"cannot start the web UI on {pod.node}")
        ports = f"{int(options[1] or 0) or ''}:{ui_url[1]}"
        with _spawn(invocation.kubectl("port-forward", "--address=127.0.0.1", pod.name, ports)) as forwarder:
            forwarded = re.search(r"127\.0\.0\.1:\d+", forwarder.readline())
            if forwarded is None:
                raise PluginError(f"cannot forward a port to {pod.node}")
            url = f"http://{forwarded[0]}{ui_url[2]}"
            print(url, flush=True)
            note("this address works once. Press Ctrl-C to stop")
            # Without a display, a text-mode browser would start and use up the single-use URL.
            if sys.platform == "darwin" or {"DISPLAY", "WAYLAND_DISPLAY", "BROWSER"} & os.environ.keys():
                webbrowser.open(url)
            for _ in forwarder:  # kubectl prints a line for each connection
                pass
    raise PluginError(f"the connection to {pod.node} was lost. Run the command again")


@contextmanager
def _spawn(command: list[str]) -> Iterator[IO[str]]:
    """Runs kubectl for the duration of the `with` block, and yields its standard output."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:  # noqa: S603 - no shell is involved
        assert process.stdout is not None
        try:
            yield process.stdout
        finally:
            process.terminate()


# weaveipam.kubectl.whereabouts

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


# weaveipam.kubectl.main

HELP = """\
Usage: kubectl weaveipam [OPTIONS] COMMAND [ARGS]...

  Run a weaveipam command in a ready daemon pod, with your standard input and its exit status.

Options:
  --node NAME           Use the daemon on this node. Put it before COMMAND, because some
                        commands have their own --node.
  --context NAME        The kubeconfig context.
  --kubeconfig FILE     The kubeconfig file.
  -n, --namespace NAME  Before COMMAND, the namespace of the daemons. Default: kube-system.
                        If it has no daemons, it is passed to a COMMAND such as describe.

The other global options of kubectl also work, such as --as and --request-timeout.
To list them: kubectl options

These commands use your workstation:
  preflight FEATURE...   Read the cluster, and print the command that installs weaveipam.
  take-over [--dry-run]  Take over the Services of K3s's ServiceLB or kube-vip.
  import whereabouts --all-nodes [--dry-run]
                         Import the addresses of whereabouts on every node.
  ui [--port N]          Open the web UI in your browser.
  backup [FILE]          Write a backup to FILE.
  backup restore FILE    Restore the backup in FILE.
  support-bundle [FILE]  Write a support bundle to FILE.

All other file names refer to the pod. To pass a local file, use: - < FILE
To list all commands: kubectl weaveipam help
"""
DRAIN_STDIN = ("sh", "-c", '"$@"; status=$?; cat > /dev/null; exit $status', "sh")
"""
A prefix that discards the input that a command has not read.

`kubectl exec` hangs if a command exits with megabytes of input left, such as a file over its size limit.
"""


def run(invocation: Invocation) -> int:
    """
    Runs the user's command in a daemon pod, and returns its exit status.

    For most commands, kubectl replaces this process, so the function does not return. Raises PluginError or
    OSError.
    """
    words, command, pod = invocation.words, [*PROGRAM, *invocation.arguments], choose_pod(invocation)
    if words == ["help"]:
        command = [*PROGRAM, "--help"]
    elif {"-h", "--help"} & {*invocation.arguments}:
        pass
    elif words == ["ui"]:
        return open_ui(invocation, pod)
    elif words == ["allocations"] and not _selects_daemons(invocation):
        note(f"listing only the allocations of {pod.node}. To list those of all nodes, add --all")
    elif words == ["support-bundle"]:
        name = f"weaveipam-{pod.node}-{time.strftime('%Y-%m-%dT%H%M%SZ', time.gmtime())}.tar.gz"
        return download(invocation.in_pod(pod.name, *command, "-"), Path(name))
    elif words[:-1] == ["backup", "restore"] and words[-1] != "-":
        with Path(words[-1]).open("rb") as file:
            os.dup2(file.fileno(), 0)
        command = invocation.with_stream(-1)
    elif writes_file(words):
        to_stdout = invocation.in_pod(pod.name, *invocation.with_stream(-1))
        return download(to_stdout, Path(words[-1]), is_backup=words[0] == "backup")
    flags: tuple[str, ...] = ("--stdin",)
    if os.isatty(0) and "-" not in command:
        flags = _terminal_flags()
    elif not os.isatty(0) and "-" in command and _reads_large_files(words):
        command = [*DRAIN_STDIN, *command]
    kubectl = invocation.in_pod(pod.name, *command, flags=flags)
    return os.execvp(kubectl[0], kubectl)  # noqa: S606 - kubectl on PATH


def _describe(invocation: Invocation) -> int:
    """Runs `describe`, which users repeat most and which can safely run twice, by the quickest way."""
    # A cluster has one set of daemons. If the default namespace has them, `-n` is meant for the command.
    for attempt in filter(None, (with_namespace_for_command(invocation), invocation)):
        status = run_on_any_pod(attempt, [*PROGRAM, *attempt.arguments], _terminal_flags())
        if status is not None:
            return status
    return run(assign_namespace(invocation))


def _terminal_flags() -> tuple[str, ...]:
    # A terminal would alter redirected output, and a pager needs the keyboard.
    return ("--stdin", "--tty") if all(map(os.isatty, (0, 1, 2))) else ()


def _selects_daemons(invocation: Invocation) -> bool:
    """Returns whether the user has specified whose data to show, instead of leaving that to the plugin."""
    options = {argument.partition("=")[0] for argument in invocation.arguments}
    return bool(invocation.node or options & {"--all", "--node", "--host", "--bundle"})


def _reads_large_files(words: list[str]) -> bool:
    """Returns whether `-` is the input of the command with these positional arguments, and can be large."""
    return words[:1] in (["import"], ["fill"]) or words[:2] == ["backup", "restore"]


def _reject_misspelling(word: str) -> None:
    """Raises PluginError for a mistyped command of the plugin itself, which no pod could suggest."""
    if matches := get_close_matches(word.lower(), ("preflight", "take-over"), n=1, cutoff=0.75):
        raise PluginError(f"No such command {word!r}. Did you mean {matches[0]}?", EXIT_USAGE)


def main() -> int:
    """Runs `kubectl-weaveipam`, and returns its exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        invocation = parse(sys.argv[1:])
        if invocation.arguments in ([], ["-h"], ["--help"]):
            print(HELP, end="")
            return 0
        if invocation.words[:1] == ["preflight"]:
            return preflight(invocation)
        if invocation.words[:1] == ["take-over"]:
            return take_over(invocation)
        if invocation.words[:2] == ["import", "whereabouts"] and "--all-nodes" in invocation.arguments:
            return import_whereabouts(invocation)
        _reject_misspelling(next(iter(invocation.words), ""))
        is_describe = invocation.words[:1] == ["describe"] and not invocation.node
        return _describe(invocation) if is_describe else run(assign_namespace(invocation))
    except PluginError as error:
        note(str(error))
        return error.status
    except OSError as error:
        name = error.filename or "kubectl"
        is_missing = name == "kubectl" and isinstance(error, FileNotFoundError)
        note(f"{name}: {error.strerror}" + (". Put kubectl on your PATH" if is_missing else ""))
        return EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
