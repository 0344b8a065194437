"""The search for programs. Errors name missing programs and how to get them."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.programs import (
    ASSETS,
    KUBERNETES_PROGRAMS,
    CannotStartError,
    find,
    images_directory,
    program,
    why_unavailable,
)


@pytest.fixture
def assets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """`$KUBEBUILDER_ASSETS` names a directory with all Kubernetes programs. PATH has no programs."""
    folder = tmp_path / "bin"
    folder.mkdir()
    for name in KUBERNETES_PROGRAMS:
        (folder / name).touch(mode=0o755)
    monkeypatch.setenv(ASSETS, str(folder))
    monkeypatch.setenv("PATH", str(tmp_path))
    return folder


def test_the_named_directory_comes_before_path(assets: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A program in `$KUBEBUILDER_ASSETS` is preferred to one on PATH."""
    other = assets.parent / "other"
    other.mkdir()
    (other / "kubelet").touch(mode=0o755)
    monkeypatch.setenv("PATH", str(other))

    assert str(assets / "kubelet") == find("kubelet")


def test_a_missing_program_of_kubernetes_is_named(assets: Path) -> None:
    """The reason names the program and the variable for its directory."""
    (assets / "kubelet").unlink()

    reason = why_unavailable()

    assert reason is not None
    assert "kubelet not found" in reason
    assert ASSETS in reason


@pytest.mark.usefixtures("assets")
def test_a_missing_package_is_named() -> None:
    """The error names the missing program."""
    with pytest.raises(CannotStartError, match="etcd-none is missing"):
        program("etcd-none")


def test_images_are_beside_the_programs(assets: Path, tmp_path: Path) -> None:
    """Image archives are in `images`, beside the programs, unless another directory is given."""
    assert assets.parent / "images" == images_directory()
    assert tmp_path == images_directory(tmp_path)
