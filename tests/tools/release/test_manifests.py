"""The single files of a release do what the directories of `deploy/` do."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from support.management import Kubectl
from tools.release import manifests
from tools.release.__main__ import find_tool
from tools.release.images import Image

pytestmark = pytest.mark.slow

IMAGE = Image.parse("registry.example.org:5000/team/ipam:1.10")
FILES = manifests.files(IMAGE)


def objects(text: str) -> list[dict[str, Any]]:
    """The objects of a manifest, sorted."""
    found = filter(None, yaml.safe_load_all(text))
    return sorted(found, key=lambda item: (item["kind"], item["metadata"]["name"]))


@pytest.mark.parametrize(
    ("name", "directory"),
    [
        ("weaveipam.yaml", "kubernetes"),
        ("weaveipam-pod-network.yaml", "pod-network"),
        ("weaveipam-services.yaml", "services"),
        ("weaveipam-uninstall.yaml", "kubernetes/uninstall"),
        ("weaveipam-addon-services.yaml", "addon/services"),
        ("weaveipam-addon-secondary-networks.yaml", "addon/secondary-networks"),
        ("weaveipam-addon-all.yaml", "addon/all"),
    ],
)
def test_a_file_has_the_objects_of_its_directory(name: str, directory: str, tmp_path: Path) -> None:
    """Each file has the objects of a kustomization of its directory that replaces the image `weaveipam`."""
    shutil.copytree(manifests.DEPLOY, tmp_path / "deploy")
    image = {"name": "weaveipam", "newName": "registry.example.org:5000/team/ipam", "newTag": "1.10"}
    kustomization = {"resources": [f"deploy/{directory}"], "images": [image]}
    (tmp_path / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
    rendered = Kubectl(tmp_path / "no-cluster")("kustomize", str(tmp_path))
    files = FILES | manifests.render_patched(find_tool("kubectl"), IMAGE)

    assert objects(rendered) == objects(files[name])


def test_one_command_installs_and_one_removes(api_server: ApiServer) -> None:
    """An empty cluster accepts the objects in their order. Applying them again keeps the cluster's key."""
    kubectl = Kubectl(api_server.kubeconfig)
    secret = ("--namespace=kube-system", "secret", "weaveipam-gossip")
    for text in FILES.values():
        assert len(objects(text)) == kubectl("apply", "-f", "-", typed=text).count(" created\n")
    kubectl("patch", *secret, "--patch", '{"data": {"key": "a2V5"}}')
    kubectl("apply", "-f", "-", typed=FILES["weaveipam.yaml"])

    assert "a2V5" == kubectl("get", *secret, "--output=jsonpath={.data.key}")
    for text in FILES.values():
        assert len(objects(text)) == kubectl("delete", "--wait=false", "-f", "-", typed=text).count(
            " deleted"
        )
