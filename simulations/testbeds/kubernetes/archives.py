"""Writes container image archives in the OCI image layout, for `ctr images import` and skopeo."""

from __future__ import annotations

import hashlib
import json
import platform
import tarfile
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from simulations.testbeds.kubernetes import layers

_OCI = "application/vnd.oci.image"
_NAME_ANNOTATIONS = ("io.containerd.image.name", "org.opencontainers.image.ref.name")
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def write(
    archive: Path,
    names: Sequence[str],
    settings: Mapping[str, object],
    digests: Mapping[Path, str],
    omitted: Collection[Path] = (),
) -> None:
    """
    Writes an archive that contains one image for this machine's architecture.

    Args:
        archive: The file to write.
        names: The image's names, each including the registry and tag.
        settings: The image's container configuration, with fields such as `Env` and `Cmd`.
        digests: The SHA-256 digest of each layer, keyed by the layer's file, starting with the base layer.
        omitted: The layers to omit from the archive, because the importing node already has them.
    """
    machine = platform.machine()
    configuration = {
        "architecture": _ARCHITECTURES.get(machine, machine),
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests.values()]},
    }
    config = json.dumps(configuration).encode()
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{_OCI}.manifest.v1+json",
        "config": _descriptor(config, "config.v1+json"),
        "layers": [
            {"mediaType": f"{_OCI}.layer.v1.tar", "digest": f"sha256:{digest}", "size": path.stat().st_size}
            for path, digest in digests.items()
        ],
    }
    text = json.dumps(manifest).encode()
    descriptor = _descriptor(text, "manifest.v1+json")
    descriptors = [{**descriptor, "annotations": dict.fromkeys(_NAME_ANNOTATIONS, name)} for name in names]
    with tarfile.open(archive, "w") as image:
        layers.add_text(image, "oci-layout", b'{"imageLayoutVersion": "1.0.0"}')
        for path, digest in digests.items():
            if path not in omitted:
                image.add(path, f"blobs/sha256/{digest}")
        for content in (config, text):
            layers.add_text(image, f"blobs/sha256/{hashlib.sha256(content).hexdigest()}", content)
        layers.add_text(
            image, "index.json", json.dumps({"schemaVersion": 2, "manifests": descriptors}).encode()
        )


def _descriptor(content: bytes, kind: str) -> dict[str, object]:
    """Returns the OCI descriptor for a blob."""
    return {
        "mediaType": f"{_OCI}.{kind}",
        "digest": f"sha256:{hashlib.sha256(content).hexdigest()}",
        "size": len(content),
    }
