"""An archive of an image names each of its parts by its digest."""

from __future__ import annotations

import hashlib
import tarfile
from pathlib import Path

from simulations.testbeds.kubernetes.archives import write
from simulations.testbeds.kubernetes.layers import digest


def test_a_layer_that_is_left_out_is_still_named(tmp_path: Path) -> None:
    """An omitted layer is still listed by its digest, so the reader can take it from an image it has."""
    lower, upper = tmp_path / "lower", tmp_path / "upper"
    for path in (lower, upper):
        path.write_text(path.name)

    write(tmp_path / "image.tar", ["a:1"], {}, {lower: digest(lower), upper: digest(upper)}, omitted=[lower])

    with tarfile.open(tmp_path / "image.tar") as archive:
        files = {entry.name: archive.extractfile(entry) for entry in archive}
        blobs = {Path(name).name: file.read() for name, file in files.items() if file and "blobs" in name}
    assert all(name == hashlib.sha256(content).hexdigest() for name, content in blobs.items())
    assert (False, True) == (digest(lower) in blobs, digest(upper) in blobs)
    assert 2 == sum(digest(lower).encode() in content for content in blobs.values()), "manifest and config"
