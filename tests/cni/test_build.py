"""Building the CNI binary, and the wheel that contains it."""

from __future__ import annotations

import os
import platform
import shutil
import struct
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from cni.install import program_path

ROOT = Path(__file__).resolve().parents[2]
PT_INTERP, PT_DYNAMIC = 3, 2
MACHINES = {"x86_64": 62, "aarch64": 183}
"""ELF's e_machine."""


def segments(elf: bytes) -> set[int]:
    """The types of an ELF file's program headers."""
    offset, size, count = (
        struct.unpack_from(form, elf, at)[0] for form, at in (("<Q", 32), ("<H", 54), ("<H", 56))
    )
    return {struct.unpack_from("<I", elf, offset + number * size)[0] for number in range(count)}


def build(root: Path, code: str = "", **environ: str) -> subprocess.CompletedProcess[str]:
    """Runs the build in a copy of the project; `code` comes first."""
    run = "import runpy, sys\nrunpy.run_path('hatch_build.py', run_name='__main__')"
    return subprocess.run(
        [sys.executable, "-c", f"{code}\n{run}"],
        cwd=root,
        env={**os.environ, **environ},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A copy of the files that a build needs."""
    root = tmp_path / "checkout"
    (root / "cni" / "native").mkdir(parents=True)
    for source in (*(ROOT / "cni" / "native").glob("*.[ch]"), ROOT / "hatch_build.py"):
        shutil.copy2(source, root / source.relative_to(ROOT))
    return root


def test_the_program_runs_on_this_machine(program: Path) -> None:
    """The binary runs on this machine and has no symbols, whichever compiler built it."""
    done = subprocess.run([program], env={"CNI_COMMAND": "VERSION"}, check=True, capture_output=True)

    assert b"supportedVersions" in done.stdout
    assert b".symtab" not in program.read_bytes()


@pytest.mark.skipif((ROOT / "cni").exists(), reason="programs of a release are in a wheel: make test WHEEL=1")
@pytest.mark.parametrize("machine", MACHINES)
@pytest.mark.native
def test_a_release_has_small_static_programs(machine: str) -> None:
    """Each release binary is smaller than 100 KiB, and needs no interpreter and no libraries."""
    elf = program_path(machine).read_bytes()

    assert MACHINES[machine] == struct.unpack_from("<H", elf, 18)[0]
    assert len(elf) < 100 << 10
    assert not segments(elf) & {PT_INTERP, PT_DYNAMIC}


@pytest.mark.slow
@pytest.mark.sources
@pytest.mark.skipif(shutil.which("cc") is None, reason="there is no cc")
def test_only_what_is_stale_is_built(checkout: Path) -> None:
    """A build names the programs that it makes, and keeps those that run here and have the same sources."""
    name = f"weaveipam-{platform.machine()}"
    program, said = checkout / "cni" / "bin" / name, f"building cni/bin/{name} from cni/native/*.c\n"
    first, fresh = build(checkout), build(checkout)
    header = checkout / "cni" / "native" / "json.h"
    header.write_text(f"{header.read_text()}\n/* Changed. */\n")
    os.utime(header, (0, 0))  # as in a copy, whose files have any order
    stale = build(checkout)
    program.write_bytes(b"of another machine")
    strange = build(checkout)

    assert (said, "", said, said) == tuple(item.stdout for item in (first, fresh, stale, strange))
    assert [program] == list(program.parent.iterdir())


@pytest.mark.slow
@pytest.mark.sources
@pytest.mark.parametrize("linking", ["static", "dynamic"])
@pytest.mark.skipif(shutil.which("cc") is None, reason="there is no cc")
def test_the_program_is_static_if_possible(checkout: Path, tmp_path: Path, linking: str) -> None:
    """
    The binary is static if possible, and otherwise uses the machine's C library.

    Many distributions lack a static C library.
    """
    compiler = tmp_path / "compiler"
    refusal = 'case "$*" in *-static*) exit 1;; esac\n' if linking == "dynamic" else ""
    compiler.write_text(f'#!/bin/sh\n{refusal}exec cc "$@"\n')
    compiler.chmod(0o755)
    assert 0 == build(checkout, CC=str(compiler)).returncode

    (program,) = (checkout / "cni" / "bin").iterdir()
    assert (linking == "dynamic") == (PT_INTERP in segments(program.read_bytes()))


@pytest.mark.sources
def test_a_missing_compiler_is_named(checkout: Path) -> None:
    """Without a compiler, the build reports what to install, and leaves no files."""
    done = build(checkout, "import sys; sys.modules['ziglang'] = None", CC="/none")

    assert done.returncode == 1
    assert "apt-get install gcc libc6-dev" in done.stderr
    assert "pip install ziglang" in done.stderr
    assert [] == list((checkout / "cni" / "bin").iterdir())


@pytest.mark.slow
@pytest.mark.sources
@pytest.mark.parametrize(
    ("environ", "needed"),
    [({}, []), ({"CC": "/none"}, ["ziglang"]), ({"WEAVEIPAM_RELEASE": "1"}, ["ziglang"])],
)
@pytest.mark.skipif(shutil.which("cc") is None, reason="there is no cc")
def test_the_build_asks_for_a_compiler_only_if_it_needs_one(
    environ: dict[str, str], needed: list[str]
) -> None:
    """The build depends on a compiler package only if it needs one, because that is a 400 MB download."""
    pytest.importorskip("hatchling")
    code = (
        "from hatchling.build import *; print(get_requires_for_build_wheel(), get_requires_for_build_sdist())"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        cwd=ROOT,
        env={**os.environ, **environ},
        capture_output=True,
        text=True,
        check=True,
    )

    assert f"{needed} []\n" == done.stdout


@pytest.mark.slow
@pytest.mark.sources
@pytest.mark.skipif(shutil.which("cc") is None, reason="there is no cc")
def test_a_wheel_is_tagged_for_the_program_in_it(checkout: Path, tmp_path: Path) -> None:
    """A wheel that was built here contains one program, and installs only on such machines."""
    pytest.importorskip("hatchling")
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy2(ROOT / name, checkout / name)
    for name in ("weaveipam", "ring", "simulations"):
        (checkout / name).mkdir()
        (checkout / name / "__init__.py").touch()
    shutil.copy2(ROOT / "weaveipam" / "__init__.py", checkout / "weaveipam")  # it has the version
    (checkout / "cni" / "bin").mkdir()
    (checkout / "cni" / "bin" / "weaveipam-other").touch()
    code = f"from hatchling.build import *; print(build_wheel({str(tmp_path)!r}))"
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=checkout, capture_output=True, text=True, check=True
    )
    (wheel,) = tmp_path.glob("*.whl")

    assert wheel.name == done.stdout.splitlines()[-1]
    assert wheel.name.endswith(f"-py3-none-linux_{platform.machine()}.whl")
    with zipfile.ZipFile(wheel) as archive:
        programs = [member for member in archive.infolist() if member.filename.startswith("cni/bin/")]
        assert not [name for name in archive.namelist() if name.startswith("cni/native/")]
    assert [f"cni/bin/weaveipam-{platform.machine()}"] == [item.filename for item in programs]
    assert programs[0].external_attr >> 16 & 0o111
