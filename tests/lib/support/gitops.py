"""Runs the supplied Flux or Argo CD next to a cluster's API server, with a git server for the checkout."""

from __future__ import annotations

import json
import os
import signal
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, ClassVar

import yaml

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.kubernetes.programs import program
from simulations.testbeds.waiting import wait_until
from support.kubernetes_page import PATIENCE_S, User
from support.supplied import supplied
from weaveipam import __version__

_EXAMPLE_URL = "https://git.example.org/weaveipam.git"
_GIT_SERVER = "127.0.0.1:8000"
_URL = f"http://{_GIT_SERVER}/cgi-bin/git/.git"
_GIT = "GIT_CONFIG_GLOBAL=/dev/null git -c user.name=test -c user.email=test@example.org"

Values = dict[str, Any]


class Tool(ABC):
    """A GitOps tool. Its programs run as the cluster's administrator, in the control plane's network."""

    FILE: ClassVar[str]
    """The tool's file in deploy/gitops."""
    SUPPLIED: ClassVar[tuple[str, ...]]
    """The binaries and directories that the tool needs."""

    def __init__(self, user: User) -> None:
        self.user = user
        self._home = user.checkout / "gitops"
        self._records = Records(self._home / "processes")

    @contextmanager
    def running(self) -> Iterator[None]:
        """Commits deploy/ with the tag of this release, serves it, and runs the tool."""
        self.user.run(f"{_GIT} init -b main")
        self.commit("deploy")
        self.user.run(f"{_GIT} tag v{__version__}")
        script = self._home / "cgi-bin" / "git"
        script.parent.mkdir(parents=True)
        script.write_text(f"#!/bin/sh\nexec {program('git')} http-backend\n")
        script.chmod(0o755)
        try:
            server = [program("busybox"), "httpd", "-f", "-p", _GIT_SERVER, "-h", str(self._home)]
            self._launch("git", f"GIT_PROJECT_ROOT={self.user.checkout}", "GIT_HTTP_EXPORT_ALL=1", *server)
            self._start()
            yield
        finally:
            self._records.end(self._records.names(), signal.SIGKILL)

    def commit(self, path: str) -> None:
        """Commits the changes in a directory of the checkout."""
        self.user.run(f"{_GIT} add --all {path}; {_GIT} commit --message change")

    def example(self) -> list[dict[str, Any]]:
        """Returns the objects of the tool's file, with the URL of the git server."""
        text = (self.user.checkout / "deploy" / "gitops" / self.FILE).read_text()
        return list(yaml.safe_load_all(text.replace(_EXAMPLE_URL, _URL)))

    @abstractmethod
    def apply(self, values: Values) -> None:
        """Applies the tool's file with additional values, as the tool would after a commit."""

    @abstractmethod
    def report(self) -> str:
        """Returns "done" if the tool has released the latest values, and otherwise its status."""

    def wait_for(self, text: str) -> None:
        """Waits until `report` contains a text."""
        wait_until(self.report, accept=lambda report: text in report, timeout_s=PATIENCE_S, pause_s=1)

    def sync(self, values: Values) -> None:
        """Applies values, and waits until the tool reports success."""
        self.apply(values)
        wait_until(self.report, accept="done".__eq__, timeout_s=PATIENCE_S, pause_s=1)

    @abstractmethod
    def _start(self) -> None:
        """Installs the tool's CRDs, and starts its programs."""

    def _get(self, arguments: str) -> Any:
        return json.loads(self.user.run(f"kubectl get {arguments} -o json"))

    def _launch(self, name: str, *command: str) -> None:
        """Starts a command, which may begin with environment variables."""
        cluster = self.user.cluster
        whole = ["env", f"HOME={self._home}", f"TMPDIR={self._home}"]
        whole += [f"KUBECONFIG={cluster.layout.kubeconfig()}", *command]
        log = self._home / f"{name}.log"
        self._records.add(name, in_network(cluster.network.control, lambda: spawn(whole, log)))


class Flux(Tool):
    """Flux's source-controller and helm-controller."""

    FILE = "flux.yaml"
    SUPPLIED = ("helm-controller", "source-controller", "flux-crds")

    def apply(self, values: Values) -> None:
        repository, release = self.example()
        release["spec"]["values"] |= values
        workload.apply(self.user.cluster, [repository, release])

    def report(self) -> str:
        release = self._get("-n flux-system helmrelease/weaveipam")
        status = release["status"]
        conditions = {condition["type"]: condition for condition in status.get("conditions", ())}
        ready = conditions.get("Ready", {})
        # The condition Ready stays true until an upgrade begins.
        if (
            ready.get("status") == "True"
            and status["observedGeneration"] == release["metadata"]["generation"]
        ):
            return "done"
        return str(ready.get("message"))

    def _start(self) -> None:
        self.user.run(f"kubectl create namespace flux-system; kubectl create -f {supplied('flux-crds')}")
        self.user.repeat("kubectl get gitrepositories,helmcharts,helmreleases,ocirepositories")
        quiet, address = ("--metrics-addr=0", "--health-addr=0"), "127.0.0.1:9090"
        storage = (
            f"--storage-path={self._home}",
            f"--storage-addr={address}",
            f"--storage-adv-addr={address}",
        )
        self._launch("source-controller", str(supplied("source-controller")), *quiet, *storage)
        self._launch("helm-controller", str(supplied("helm-controller")), *quiet)


class ArgoCd(Tool):
    """Argo CD's application controller and repository server, with Redis."""

    FILE = "argo-cd.yaml"
    SUPPLIED = ("argocd", "git-verify-wrapper.sh", "argocd-manifests")
    SYNC_OPTIONS: ClassVar[tuple[str, ...]] = ()
    """The options that the user adds to the Application."""

    def apply(self, values: Values) -> None:
        (application,) = self.example()
        application["spec"]["source"]["helm"]["valuesObject"] |= values
        if self.SYNC_OPTIONS:
            application["spec"]["syncPolicy"]["syncOptions"] = list(self.SYNC_OPTIONS)
        workload.apply(self.user.cluster, [application])

    def sync_directory(self, path: str) -> None:
        """Commits a directory of plain manifests, and waits until an Application of that name has synced."""
        self.commit(path)
        (application,) = self.example()
        application["metadata"]["name"] = path
        revision = self.user.run(f"{_GIT} rev-parse HEAD").strip()
        application["spec"]["source"] = {"repoURL": _URL, "targetRevision": revision, "path": path}
        workload.apply(self.user.cluster, [application])
        wait_until(lambda: self.report(path), accept="done".__eq__, timeout_s=PATIENCE_S, pause_s=1)

    def report(self, name: str = "weaveipam") -> str:
        application = self._get(f"-n argocd application/{name}")
        status = application.get("status", {})
        sync, operation = status.get("sync", {}), status.get("operationState", {})
        is_current = sync.get("comparedTo", {}).get("source") == application["spec"]["source"]
        if is_current and sync["status"] == "Synced" and "operation" not in application:
            return "done"
        return f"{sync.get('status')}: {operation.get('message')} {status.get('conditions')}"

    def _start(self) -> None:
        manifests = supplied("argocd-manifests")
        self.user.run(
            f"kubectl create namespace argocd; kubectl create -k {manifests}/crds\n"
            f"kubectl -n argocd create -k {manifests}/base/config\n"
            "kubectl -n argocd patch secret argocd-secret -p 'stringData: {server.secretkey: test}'"
        )
        self.user.repeat("kubectl get applications,appprojects")
        anything = {
            "sourceRepos": ["*"],
            "destinations": [{"server": "*", "namespace": "*"}],
            "clusterResourceWhitelist": [{"group": "*", "kind": "*"}],
        }
        about = {"name": "default", "namespace": "argocd"}
        project = {"apiVersion": "argoproj.io/v1alpha1", "kind": "AppProject", "metadata": about}
        workload.apply(self.user.cluster, [project | {"spec": anything}])
        self._launch("redis", program("redis-server"), "--bind", "127.0.0.1", "--save", "")
        plain = ("--address=127.0.0.1", "--disable-tls", "--client-ca-path=")
        self._launch_part("repo-server", *plain)
        log = self._home / "repo-server.log"
        wait_until(log.read_text, accept=lambda text: "is listening" in text, timeout_s=PATIENCE_S)
        server = ("--repo-server=127.0.0.1:8081", "--repo-server-plaintext")
        self._launch_part("application-controller", "--namespace=argocd", *server)

    def _launch_part(self, name: str, *options: str) -> None:
        tools = (Path(program("helm")), supplied("git-verify-wrapper.sh"))
        variables = {
            "PATH": os.pathsep.join([*(str(tool.parent) for tool in tools), os.environ["PATH"]]),
            "ARGOCD_BINARY_NAME": f"argocd-{name}",
            "ARGOCD_FAKE_IN_CLUSTER": "true",
            "ARGOCD_GPG_ENABLED": "false",
            "ARGOCD_PLUGINSOCKFILEPATH": self._home,
            "ARGOCD_ASK_PASS_SOCK": self._home / "ask",
        }
        environment = (f"{key}={value}" for key, value in variables.items())
        self._launch(name, *environment, str(supplied("argocd")), "--redis=127.0.0.1:6379", *options)


class ServerSideArgoCd(ArgoCd):
    """Argo CD for a user who sets `ServerSideApply=true` in every Application."""

    SYNC_OPTIONS = ("ServerSideApply=true",)
