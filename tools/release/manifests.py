"""The files for `kubectl apply -f`. Each has the objects of one directory of `deploy/`."""

from __future__ import annotations

import os
import subprocess

import yaml

from tools.release.images import IN_MANIFESTS, Image
from tools.release.version import ROOT
from weaveipam import __version__

DEPLOY = ROOT / "deploy"
_FILES = {
    "weaveipam.yaml": ("kubernetes", "a pod network for a cluster that has none"),
    "weaveipam-services.yaml": ("services", "addresses for Services of type LoadBalancer"),
    "weaveipam-uninstall.yaml": ("kubernetes/uninstall", "cleans the nodes after you have deleted the rest"),
}
_ADD_ONS = {
    "services": "LoadBalancer Services",
    "secondary-networks": "IPAM for Multus networks",
    "all": "LoadBalancer Services and IPAM for Multus networks",
}
"""The installable directories in `deploy/addon/`, and what each provides."""


def joined(*names: str, image: Image) -> str:
    """Files of `deploy/` as one stream of YAML, with another image."""
    texts = ((DEPLOY / name).read_text() for name in names)
    return _with_image("---\n".join(texts), image)


def resources(directory: str) -> list[str]:
    """The files that the kustomization of a directory lists, in its order."""
    kustomization = yaml.safe_load((DEPLOY / directory / "kustomization.yaml").read_text())
    return [f"{directory}/{name}" for name in kustomization["resources"]]


def files(image: Image) -> dict[str, str]:
    """The text of each file, by its name."""
    return {
        name: _header(name, purpose) + joined(*resources(directory), image=image)
        for name, (directory, purpose) in _FILES.items()
    }


def render_add_ons(kubectl: str, image: Image) -> dict[str, str]:
    """
    The manifest of each add-on install, by its file name. Their directories have patches, so need Kustomize.

    Raises:
        subprocess.CalledProcessError: kubectl has failed, and has printed why.
    """
    rendered = {}
    for directory, features in _ADD_ONS.items():
        name = f"weaveipam-addon-{directory}.yaml"
        command = [kubectl, f"--kubeconfig={os.devnull}", "kustomize", str(DEPLOY / "addon" / directory)]
        text = subprocess.check_output(command, text=True)  # noqa: S603 - by an argument list
        purpose = f"{features} beside another pod network"
        rendered[name] = _header(name, purpose) + _with_image(text, image)
    return rendered


def _header(name: str, purpose: str) -> str:
    return f"# weaveipam {__version__}: {purpose}.\n#\n#   kubectl apply -f {name}\n\n"


def _with_image(text: str, image: Image) -> str:
    return text.replace(f"image: {IN_MANIFESTS}\n", f'image: "{image}"\n')
