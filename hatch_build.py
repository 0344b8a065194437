"""
The Hatch build hook that compiles the CNI plugin. It can also be run as `python hatch_build.py`.

By default, the plugin is built for this machine with the local C compiler, which takes less than a second.
With `WEAVEIPAM_RELEASE=1`, which `make wheel` sets, it is built for every architecture with `ziglang` from
PyPI. That cross-compiler links musl statically, so the binaries run on any distribution.
"""

from __future__ import annotations

import hashlib
import importlib.util
import os
import platform
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import platform_tags

RELEASE_VARIABLE = "WEAVEIPAM_RELEASE"
ARCHITECTURES = ("x86_64", "aarch64")
"""The architectures of a release, as `uname -m` prints them. A release wheel contains a binary for each."""
RELEASE_PLATFORMS = ("manylinux_2_17", "musllinux_1_1")
"""The oldest platform tags that installers for Python 3.11 know. Static binaries run on all of them."""

_COMPILERS = ("cc", "gcc", "clang")
# The code checks frames and messages explicitly at every step. The stack protector is a second defence.
_FLAGS = (
    *("-std=c11", "-Wall", "-Wextra", "-Os", "-s", "-fstack-protector-strong"),
    # Nothing unwinds the plugin's stack, and the unwind tables would be a sixth of its size.
    *("-fno-unwind-tables", "-fno-asynchronous-unwind-tables"),
)


class CniProgramHook(BuildHookInterface[Any]):
    """Builds the CNI binaries before a standard or editable wheel is assembled, and sets the platform tag."""

    PLUGIN_NAME = "custom"

    def dependencies(self) -> list[str]:
        """Returns the extra build requirements: `ziglang` for a release, or if no local compiler works."""
        if self.target_name != "wheel":
            return []
        with tempfile.TemporaryDirectory() as directory:
            if not _is_release() and _compile_natively(
                _sources(Path(self.root)), Path(directory) / "program"
            ):
                return []
        return ["ziglang"]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Builds the binaries that are missing or stale. A source distribution contains none of them."""
        if self.target_name != "wheel":
            return
        root = Path(self.root)
        release = _is_release() and version == "standard"
        programs = build(root, self.app.display_info, release=release)
        if version == "standard":
            build_data["artifacts"] += [f"/{program.relative_to(root)}" for program in programs]
            build_data["tag"] = f"py3-none-{_release_platforms() if release else _this_platform()}"


def build(root: Path, report: Callable[[str], None], *, release: bool) -> list[Path]:
    """
    Builds the CNI binaries in `cni/bin/`.

    A binary for this machine is rebuilt only if it is missing, is stale, or does not run.

    Args:
        root: The directory that contains `cni/`.
        report: Called with a progress message for each binary that is built.
        release: Whether to build for all release architectures instead. These binaries are always rebuilt.

    Returns:
        The paths of the binaries, including those that were already up to date.

    Raises:
        SystemExit: there is no compiler. The message explains how to install one.
        subprocess.CalledProcessError: the compiler has failed, and has printed its errors to stderr.
    """
    sources = _sources(root)
    directory = root / "cni" / "bin"
    directory.mkdir(exist_ok=True)
    programs = [
        directory / f"weaveipam-{architecture}"
        for architecture in (ARCHITECTURES if release else [platform.machine()])
    ]

    def make(program: Path) -> None:
        if not release and _is_fresh(program, sources):
            return
        report(f"building {program.relative_to(root)} from cni/native/*.c")
        draft = program.with_suffix(f".{os.getpid()}")
        try:
            if release or not _compile_natively(sources, draft):
                _cross_compile(
                    sources, draft, program.name.removeprefix("weaveipam-"), root / ".cache" / "zig"
                )
            draft.chmod(0o755)
            draft.replace(program)
        finally:
            draft.unlink(missing_ok=True)

    with ThreadPoolExecutor() as pool:
        for _ in pool.map(make, programs):
            pass  # consuming the results re-raises any exception
    return programs


def _is_release() -> bool:
    return os.environ.get(RELEASE_VARIABLE, "") not in {"", "0"}


def _release_platforms() -> str:
    """Returns the compressed tag set of all platforms on which the release binaries run."""
    return ".".join(
        sorted(f"{tag}_{architecture}" for tag in RELEASE_PLATFORMS for architecture in ARCHITECTURES)
    )


def _this_platform() -> str:
    """Returns the platform tag with only this machine's system and architecture, such as `linux_x86_64`."""
    return next(tag for tag in platform_tags() if not tag.startswith(("manylinux", "musllinux")))


def _sources(root: Path) -> list[Path]:
    return sorted((root / "cni" / "native").glob("*.c"))


def _is_fresh(program: Path, sources: Sequence[Path]) -> bool:
    """Returns whether a binary was built from the current sources, and runs on this machine."""
    return program.exists() and _build_id(sources) in program.read_bytes() and _runs(program)


def _build_id(sources: Sequence[Path]) -> bytes:
    """
    Returns a hash of the build inputs, which the linker embeds in the binary as its build ID.

    Modification times would be less reliable, because copying a checkout resets them.
    """
    inputs = (*sources, *sorted(sources[0].parent.glob("*.h")), Path(__file__))
    return hashlib.sha1(b"".join(path.read_bytes() for path in inputs), usedforsecurity=False).digest()


def _flags(sources: Sequence[Path]) -> tuple[str, ...]:
    return (*_FLAGS, f"-Wl,--build-id=0x{_build_id(sources).hex()}")


def _compile_natively(sources: Sequence[Path], program: Path) -> bool:
    """
    Compiles with a local compiler, and returns whether that produced a binary that runs.

    Static linking is tried first, because the binary may be copied to a host with a different C library, for
    example from a container.
    """
    compilers = [shlex.split(os.environ["CC"])] if os.environ.get("CC") else [[name] for name in _COMPILERS]
    for linking in (["-static"], []):
        for compiler in compilers:
            if _runs([*compiler, *_flags(sources), *linking, "-o", program, *sources]) and _runs(program):
                return True
    return False


def _runs(command: Path | Sequence[str | Path]) -> bool:
    """Returns whether a command succeeds. The CNI plugin is run with VERSION, which needs no daemon."""
    arguments = [command] if isinstance(command, Path) else command
    environ = {**os.environ, "CNI_COMMAND": "VERSION"}
    # There is no timeout, because a compiler on a slow or busy machine would be mistaken for a missing one.
    try:
        result = subprocess.run(  # noqa: S603 - a compiler or its output, run without a shell
            arguments,
            env=environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
    except OSError:
        return False
    return result.returncode == 0


def _cross_compile(sources: Sequence[Path], program: Path, architecture: str, cache: Path) -> None:
    """Cross-compiles a static binary with zig, which runs on any Linux of the given architecture."""
    if importlib.util.find_spec("ziglang") is None:
        raise SystemExit(
            "The CNI program needs a C compiler, and none works here. Install one:\n"
            "  apt-get install gcc libc6-dev\n"
            f"or {sys.executable} -m pip install ziglang"
        )
    command = [sys.executable, "-m", "ziglang", "cc", *_flags(sources), "-Werror", "-static"]
    environ: Mapping[str, str] = {"ZIG_GLOBAL_CACHE_DIR": str(cache), "ZIG_LOCAL_CACHE_DIR": str(cache)}
    subprocess.run(  # noqa: S603 - zig, run without a shell
        [*command, "-target", f"{architecture}-linux-musl", "-o", program, *sources],
        check=True,
        env={**os.environ, **environ},
    )


if __name__ == "__main__":
    build(Path(__file__).resolve().parent, print, release=_is_release())
