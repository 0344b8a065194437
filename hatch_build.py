"""
Builds the CNI program when the package is built; also `python hatch_build.py`.

By default it is built for this machine, with the machine's own C compiler, in under a second.  With
`WEAVEIPAM_RELEASE=1`, as `make wheel` sets it, it is built for every architecture with PyPI's `ziglang`: a
cross-compiler that links musl statically, so the programs run on any distribution.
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
"""Of release wheels, as `uname -m` names them; each wheel has a program for each."""
RELEASE_PLATFORMS = ("manylinux_2_17", "musllinux_1_1")
"""The oldest that installers of Python 3.11 know; static programs run on all of them."""

_COMPILERS = ("cc", "gcc", "clang")
# Frames and messages are checked by hand at every step; the stack protector adds a second look.
_FLAGS = (
    *("-std=c11", "-Wall", "-Wextra", "-Os", "-s", "-fstack-protector-strong"),
    # Nothing unwinds the stack of this program, and the tables are a sixth of its size.
    *("-fno-unwind-tables", "-fno-asynchronous-unwind-tables"),
)


class CniProgramHook(BuildHookInterface[Any]):
    """Makes the programs before a wheel, editable or not, is put together, and tags the wheel for them."""

    PLUGIN_NAME = "custom"

    def dependencies(self) -> list[str]:
        """What to install for the build: a compiler, if this machine's own cannot do it."""
        if self.target_name != "wheel":
            return []
        with tempfile.TemporaryDirectory() as directory:
            if not _is_release() and _compile_here(_sources(Path(self.root)), Path(directory) / "program"):
                return []
        return ["ziglang"]

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Build what is missing or stale; a source distribution takes none of it."""
        if self.target_name != "wheel":
            return
        root = Path(self.root)
        release = _is_release() and version == "standard"
        programs = build(root, self.app.display_info, release=release)
        if version == "standard":
            build_data["artifacts"] += [f"/{one.relative_to(root)}" for one in programs]
            build_data["tag"] = f"py3-none-{_release_platforms() if release else _this_platform()}"


def build(root: Path, say: Callable[[str], None], *, release: bool) -> list[Path]:
    """
    Make the programs below `cni/bin/`; one for this machine only if it is missing, stale or does not run.

    Args:
        root: Where `cni/` is.
        say: Told of each that is made.
        release: Whether to make those of a release wheel instead, always anew.

    Returns:
        The programs, whether made now or before.

    Raises:
        SystemExit: there is no compiler; says how to get one.
        subprocess.CalledProcessError: it refused; its own words are on stderr.
    """
    sources = _sources(root)
    directory = root / "cni" / "bin"
    directory.mkdir(exist_ok=True)
    programs = [
        directory / f"weaveipam-{one}" for one in (ARCHITECTURES if release else [platform.machine()])
    ]

    def make(program: Path) -> None:
        if not release and _is_fresh(program, sources):
            return
        say(f"building {program.relative_to(root)} from cni/native/*.c")
        draft = program.with_suffix(f".{os.getpid()}")
        try:
            if release or not _compile_here(sources, draft):
                _compile_anywhere(
                    sources, draft, program.name.removeprefix("weaveipam-"), root / ".cache" / "zig"
                )
            draft.chmod(0o755)
            draft.replace(program)
        finally:
            draft.unlink(missing_ok=True)

    with ThreadPoolExecutor() as pool:
        for _ in pool.map(make, programs):
            pass  # each raises what went wrong
    return programs


def _is_release() -> bool:
    return os.environ.get(RELEASE_VARIABLE, "") not in {"", "0"}


def _release_platforms() -> str:
    """The compressed tag of all that the programs run on."""
    return ".".join(sorted(f"{one}_{each}" for one in RELEASE_PLATFORMS for each in ARCHITECTURES))


def _this_platform() -> str:
    """The tag that says no more than this machine's system and architecture, as `linux_x86_64`."""
    return next(one for one in platform_tags() if not one.startswith(("manylinux", "musllinux")))


def _sources(root: Path) -> list[Path]:
    return sorted((root / "cni" / "native").glob("*.c"))


def _is_fresh(program: Path, sources: Sequence[Path]) -> bool:
    """Whether a program is made of these sources, and runs here."""
    return program.exists() and _build_id(sources) in program.read_bytes() and _runs(program)


def _build_id(sources: Sequence[Path]) -> bytes:
    """
    Names what a program is made of; the linker writes it into the program.

    Times of files say less: a copied checkout has those of the copy.
    """
    made_of = (*sources, *sorted(sources[0].parent.glob("*.h")), Path(__file__))
    return hashlib.sha1(b"".join(one.read_bytes() for one in made_of), usedforsecurity=False).digest()


def _flags(sources: Sequence[Path]) -> tuple[str, ...]:
    return (*_FLAGS, f"-Wl,--build-id=0x{_build_id(sources).hex()}")


def _compile_here(sources: Sequence[Path], program: Path) -> bool:
    """
    Whether this machine's own compiler made a program that runs here.

    Static if it can be: the program may be copied to a host with another C library, as from a container.
    """
    compilers = [shlex.split(os.environ["CC"])] if os.environ.get("CC") else [[one] for one in _COMPILERS]
    for linking in (["-static"], []):
        for compiler in compilers:
            if _runs([*compiler, *_flags(sources), *linking, "-o", program, *sources]) and _runs(program):
                return True
    return False


def _runs(command: Path | Sequence[str | Path]) -> bool:
    """Whether a command ends well; of the CNI program: whether it answers VERSION, which needs no daemon."""
    words = [command] if isinstance(command, Path) else command
    environ = {**os.environ, "CNI_COMMAND": "VERSION"}
    # There is no time limit, because a compiler on a slow or busy machine would be taken for a missing one.
    try:
        ran = subprocess.run(  # noqa: S603 - a compiler, or what it made, by an argument list
            words,
            env=environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
    except OSError:
        return False
    return ran.returncode == 0


def _compile_anywhere(sources: Sequence[Path], program: Path, architecture: str, cache: Path) -> None:
    """A static program for any Linux of an architecture."""
    if importlib.util.find_spec("ziglang") is None:
        raise SystemExit(
            "The CNI program needs a C compiler, and none works here. Install one:\n"
            "  apt-get install gcc libc6-dev\n"
            f"or {sys.executable} -m pip install ziglang"
        )
    command = [sys.executable, "-m", "ziglang", "cc", *_flags(sources), "-Werror", "-static"]
    environ: Mapping[str, str] = {"ZIG_GLOBAL_CACHE_DIR": str(cache), "ZIG_LOCAL_CACHE_DIR": str(cache)}
    subprocess.run(  # noqa: S603 - as above
        [*command, "-target", f"{architecture}-linux-musl", "-o", program, *sources],
        check=True,
        env={**os.environ, **environ},
    )


if __name__ == "__main__":
    build(Path(__file__).resolve().parent, print, release=_is_release())
