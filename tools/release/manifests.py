"""Builds the release manifests for `kubectl apply -f`, each from one directory in `deploy/`."""

from __future__ import annotations

import os
import subprocess

import yaml

from tools.release.images import IN_MANIFESTS, Image
from tools.release.version import ROOT
from weaveipam import __version__

DEPLOY = ROOT / "deploy"
_FILES = {
    "weaveipam.yaml": ("kubernetes", "a pod network that enforces no NetworkPolicies"),
    "weaveipam-services.yaml": ("services", "addresses for Services of type LoadBalancer"),
    "weaveipam-uninstall.yaml": ("kubernetes/uninstall", "cleans the nodes after you have deleted the rest"),
}
"""The source directory and the purpose of each manifest, by file name."""
_PATCHED = {
    "pod-network": "a pod network for a cluster that has none",
    "addon/services": "LoadBalancer Services beside another pod network",
    "addon/secondary-networks": "IPAM for Multus networks beside another pod network",
    "addon/all": "LoadBalancer Services and IPAM for Multus networks beside another pod network",
}
"""The directories in `deploy/` whose manifests need Kustomize, and what each provides."""


def joined(*names: str, image: Image) -> str:
    """Returns the given files from `deploy/` as one YAML stream that uses `image`."""
    texts = ((DEPLOY / name).read_text() for name in names)
    return _with_image("---\n".join(texts), image)


def resources(directory: str) -> list[str]:
    """Returns the files that a directory's kustomization lists, in order and relative to `deploy/`."""
    kustomization = yaml.safe_load((DEPLOY / directory / "kustomization.yaml").read_text())
    return [f"{directory}/{name}" for name in kustomization["resources"]]


def files(image: Image) -> dict[str, str]:
    """Returns the content of each manifest that needs no Kustomize, by file name."""
    return {
        name: _header(name, purpose) + joined(*resources(directory), image=image)
        for name, (directory, purpose) in _FILES.items()
    }


def render_patched(kubectl: str, image: Image) -> dict[str, str]:
    """
    Returns the content of each manifest that needs Kustomize, by file name.

    Raises:
        subprocess.CalledProcessError: kubectl has failed, and has printed the reason.
    """
    rendered = {}
    for directory, purpose in _PATCHED.items():
        name = f"weaveipam-{directory.replace('/', '-')}.yaml"
        command = [kubectl, f"--kubeconfig={os.devnull}", "kustomize", str(DEPLOY / directory)]
        text = subprocess.check_output(command, text=True)  # noqa: S603 - run without a shell
        rendered[name] = _header(name, purpose) + _with_image(text, image)
    return rendered


def _header(name: str, purpose: str) -> str:
    return f"# weaveipam {__version__}: {purpose}.\n#\n#   kubectl apply -f {name}\n\n"


def _with_image(text: str, image: Image) -> str:
    return text.replace(f"image: {IN_MANIFESTS}\n", f'image: "{image}"\n')
