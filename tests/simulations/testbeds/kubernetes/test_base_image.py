"""The image for sandboxes and test pods is built from this machine's busybox."""

from __future__ import annotations

import json
import shutil
import tarfile
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.base_image import BUSYBOX, PAUSE, save
from simulations.testbeds.kubernetes.programs import CannotStartError, find


def test_one_image_has_both_names(tmp_path: Path) -> None:
    """One image serves for sandboxes and for test pods, and has the commands that both run."""
    try:
        save(tmp_path / "images" / "base.tar", find("busybox"))
    except CannotStartError as error:
        pytest.skip(str(error))

    with tarfile.open(tmp_path / "images" / "base.tar") as archive:
        index, layer = archive.extractfile("index.json"), max(archive, key=lambda entry: entry.size)
        assert index is not None
        names = [entry["annotations"]["io.containerd.image.name"] for entry in json.load(index)["manifests"]]
        with tarfile.open(fileobj=archive.extractfile(layer)) as files:
            assert {"bin/sleep", "bin/sh", "bin/httpd"} < set(files.getnames())
    assert [PAUSE, BUSYBOX] == names


@pytest.mark.skipif(shutil.which("ldd") is None, reason="ldd is not installed")
@pytest.mark.parametrize(("program", "why"), [(None, "is missing"), ("/bin/ls", "not linked statically")])
def test_an_unusable_program_is_refused(tmp_path: Path, program: str | None, why: str) -> None:
    """An unusable busybox is rejected with a message that names the package, and no archive is written."""
    with pytest.raises(CannotStartError, match=f"{why}: apt-get install busybox-static"):
        save(tmp_path / "base.tar", program)

    assert not list(tmp_path.iterdir())
