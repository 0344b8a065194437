"""The files for `kubectl apply -f`. Each has the objects and comments of one directory of `deploy/`."""

from __future__ import annotations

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


def joined(*names: str, image: Image) -> str:
    """Files of `deploy/` as one stream of YAML, with another image."""
    texts = ((DEPLOY / name).read_text() for name in names)
    return "---\n".join(texts).replace(f"image: {IN_MANIFESTS}\n", f'image: "{image}"\n')


def resources(directory: str) -> list[str]:
    """The files that the kustomization of a directory lists, in its order."""
    kustomization = yaml.safe_load((DEPLOY / directory / "kustomization.yaml").read_text())
    return [f"{directory}/{name}" for name in kustomization["resources"]]


def files(image: Image) -> dict[str, str]:
    """The text of each file, by its name."""
    return {
        name: f"# weaveipam {__version__}: {purpose}.\n#\n#   kubectl apply -f {name}\n\n"
        + joined(*resources(directory), image=image)
        for name, (directory, purpose) in _FILES.items()
    }
