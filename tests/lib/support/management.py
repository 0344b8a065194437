"""The pods of `deploy/management` as local processes, with the manifest's RBAC permissions."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import clean_environ
from support.api_servers import KUBECTL_CACHE
from support.loopback import own_place


class Kubectl:
    """An administrator of the API server."""

    def __init__(self, kubeconfig: Path, directory: Path | None = None) -> None:
        places = os.pathsep.join([os.environ.get("KUBEBUILDER_ASSETS", ""), os.environ.get("PATH", "")])
        program = shutil.which("kubectl", path=places)
        if program is None:
            pytest.skip("kubectl is not installed")
        self._directory = directory
        self._command = [
            program,
            f"--kubeconfig={kubeconfig}",
            f"--cache-dir={kubeconfig.with_name(KUBECTL_CACHE)}",
        ]

    def __call__(self, *words: str, typed: str = "") -> str:
        """The output of a command, which must succeed."""
        command = [*self._command, *words]
        ran = subprocess.run(
            command,
            input=typed,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
            cwd=self._directory,
        )
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def items(self, kind: str) -> list[dict[str, Any]]:
        """All objects of a kind."""
        found: list[dict[str, Any]] = json.loads(self("get", kind, "-A", "-o", "json"))["items"]
        return found

    def free_lease(self, namespace: str = "kube-system") -> None:
        """Saves the first controller its wait for an empty Lease. No controller may run."""
        about = {"name": "weaveipam-controller", "namespace": namespace}
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": about}
        free = json.dumps({**lease, "spec": {"holderIdentity": ""}})
        self("apply", "--server-side", "--force-conflicts", "--field-manager=weaveipam", "-f-", typed=free)


class Replica:
    """A pod of the Deployment: its processes run with the arguments of the manifest."""

    def __init__(self, number: int, template: dict[str, Any], kubeconfig: Path, directory: Path) -> None:
        self.name = f"replica-{number}"
        self._directory = directory / self.name
        self._directory.mkdir()
        host = own_place().bind.split(":")[0].replace("127.85.", f"127.{87 + number}.")
        self._replace = {"$(POD_IP)": host, "$(POD_NAME)": self.name, "127.0.0.1": host}
        self._kubeconfig = kubeconfig
        self.running = {
            container["name"]: self._start(container["args"]) for container in template["containers"]
        }

    def _start(self, arguments: list[str]) -> forks.Forked:
        command = [*arguments, f"--socket={self._directory}/api.sock"]
        if arguments[0] == "agent":
            command.append(f"--data-dir={self._directory}")
        for name, value in self._replace.items():
            command = [word.replace(name, value) for word in command]
        environ = clean_environ() | {"KUBECONFIG": str(self._kubeconfig)}
        return forks.start(command, self._directory / f"{arguments[0]}.log", environ)

    def send(self, number: signal.Signals) -> None:
        """Sends a signal to all processes."""
        for process in self.running.values():
            process.send_signal(number)

    def end(self) -> None:
        """Ends all processes immediately."""
        for process in self.running.values():
            process.kill()
            process.wait()


def named(definition: dict[str, Any]) -> dict[str, Any]:
    """Completes a CRD so that kubectl accepts it."""
    about = {
        **definition["metadata"],
        "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        **definition,
        "metadata": about,
    }


class Replicas:
    """The Deployment `weaveipam-controller` of an API server."""

    def __init__(
        self, kubectl: Kubectl, kubeconfig: Path, directory: Path, namespace: str = "kube-system"
    ) -> None:
        self._kubectl = kubectl
        self._namespace = namespace
        self._own = kubeconfig.with_name("management.kubeconfig")
        self._kubeconfig = kubeconfig
        self._directory = directory
        self._started: list[Replica] = []

    def start(self) -> Replica:
        """Starts one more pod."""
        if not self._started:
            self._kubectl.free_lease(self._namespace)
        token = self._kubectl(
            "create",
            "--filename=-",
            f"--raw=/api/v1/namespaces/{self._namespace}/serviceaccounts/weaveipam-controller/token",
            typed='{"kind": "TokenRequest", "apiVersion": "authentication.k8s.io/v1", "spec": {}}',
        )
        config = yaml.safe_load(self._kubeconfig.read_text())
        config["users"][0]["user"] = {"token": json.loads(token)["status"]["token"]}
        config["contexts"][0]["context"]["namespace"] = self._namespace  # as for a pod
        self._own.write_text(yaml.safe_dump(config))
        text = self._kubectl("-n", self._namespace, "get", "deployment", "weaveipam-controller", "-o", "json")
        template = json.loads(text)["spec"]["template"]["spec"]
        self._started.append(Replica(len(self._started), template, self._own, self._directory))
        return self._started[-1]

    def end(self) -> None:
        """Ends all processes."""
        for replica in self._started:
            replica.send(signal.SIGCONT)
            replica.end()
