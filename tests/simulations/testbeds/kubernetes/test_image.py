"""The image of weaveipam is complete, and updates of it are small."""

from __future__ import annotations

import json
import os
import subprocess
import tarfile
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.image import Image
from simulations.testbeds.kubernetes.image_contents import HOME, libraries


def layers_of(archive: tarfile.TarFile) -> tuple[dict[str, object], list[str]]:
    """The image's configuration, and the names of its layers in the archive, from the bottom up."""

    def document(name: str) -> dict[str, object]:
        file = archive.extractfile(name)
        assert file is not None
        content = json.load(file)
        assert isinstance(content, dict)
        return content

    def blob(pointer: object) -> str:
        assert isinstance(pointer, dict)
        return f"blobs/sha256/{pointer['digest'].removeprefix('sha256:')}"

    manifests = document("index.json")["manifests"]
    assert isinstance(manifests, list)
    manifest = document(blob(manifests[0]))
    layers = manifest["layers"]
    assert isinstance(layers, list)
    return document(blob(manifest["config"])), [blob(layer) for layer in layers]


def test_the_loader_is_a_library_too() -> None:
    """The list of a program's libraries includes the dynamic loader."""
    names = [path.name for path in libraries([Path("/bin/sh")])]

    assert any(name.startswith("ld-linux") for name in names)
    assert "libc.so.6" in names


@pytest.mark.slow
@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="a root directory of one's own needs root")
def test_the_program_runs_with_nothing_but_the_image(tmp_path: Path) -> None:
    """In the image's root directory, `weaveipam --version` works, and iptables knows its targets."""
    archive, update, root = tmp_path / "image.tar", tmp_path / "update.tar", tmp_path / "root"
    root.mkdir()
    image = Image()
    image.save(archive)
    image.save_update(update)
    with tarfile.open(archive) as opened:
        configuration, names = layers_of(opened)
        for name in names:
            layer = opened.extractfile(name)
            assert layer is not None
            # The tarfile module of Debian 12 has no extraction filters, which later releases expect.
            subprocess.run(["tar", "--extract", f"--directory={root}"], input=layer.read(), check=True)
    answer = subprocess.run(
        ["chroot", "--userspec=65532:65532", root, f"{HOME}/bin/weaveipam", "--version"],
        check=False,
        capture_output=True,
        text=True,
        env={"PATH": "/usr/sbin:/usr/bin"},
    )

    rules = subprocess.run(
        ["unshare", "--net", "chroot", root, "/usr/sbin/iptables-nft-restore"],
        check=False,
        capture_output=True,
        text=True,
        input="*nat\n-A POSTROUTING -j MASQUERADE\nCOMMIT\n",
    )

    assert (0, "") == (answer.returncode, answer.stderr)
    assert answer.stdout.startswith("weaveipam")
    assert (0, "") == (rules.returncode, rules.stderr)
    settings = configuration["config"]
    assert isinstance(settings, dict)
    assert (["weaveipam"], "65532:65532") == (settings["Entrypoint"], settings["User"])
    assert update.stat().st_size < archive.stat().st_size / 5


@pytest.mark.slow
def test_the_same_sources_give_the_same_image(tmp_path: Path) -> None:
    """Nodes that have the image need nothing new if the sources are unchanged."""
    one, other = tmp_path / "one.tar", tmp_path / "other.tar"
    Image().save_update(one)
    Image().save_update(other)

    with tarfile.open(one) as first, tarfile.open(other) as second:
        assert layers_of(first) == layers_of(second)
