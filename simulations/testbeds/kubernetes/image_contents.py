"""
Collects the files for the weaveipam test image from the running installation.

They include the Python interpreter, the installed packages, a few tools, and the shared libraries that all of
these need. `image` packs them into layers.
"""

from __future__ import annotations

import hashlib
import importlib.util
import os
import platform
import py_compile
import re
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from importlib import metadata
from pathlib import Path, PurePosixPath
from typing import TypeAlias

import cni
import ring
import simulations
import weaveipam
from simulations.testbeds.kubernetes.programs import PLUGINS, find

HOME = PurePosixPath("/opt/weaveipam")
"""The path of the virtual environment in the image, as in `deploy/Dockerfile`."""

_VERSION = f"python{sys.version_info.major}.{sys.version_info.minor}"
_PACKAGES = HOME / "lib" / _VERSION / "site-packages"
_INTERPRETER = Path(sys.base_prefix, "bin", _VERSION)

_UNUSED = {"__pycache__", "ensurepip", "idlelib", "lib2to3", "site-packages", "test", "tests", "tkinter"}
"""The names of directories that no daemon needs, in the standard library and in installed packages."""

_TOOLS = ("sh", "cat", "env", "grep", "ls", "rm", "sleep", "true")
_FIREWALL = tuple(
    f"{family}{kind}{command}"
    for family in ("iptables", "ip6tables")
    for kind in ("", "-nft", "-legacy")
    for command in ("", "-save", "-restore")
)
_EXTENSIONS = Path("/usr/lib")
"""The directory that contains the iptables extensions, in one subdirectory per architecture."""
_CNI_PLUGINS = ("loopback", "portmap", "ptp")

Compiled: TypeAlias = Mapping[bytes, bytes]
"""The bytecode of compiled modules, keyed by their `.pyc` header, which contains a hash of the source."""

_PYC_HEADER_BYTES = 16
_UNCHECKED_HASH = 1
"""The `.pyc` flag that makes Python use the bytecode without checking it against the source (PEP 552)."""


def machine_key() -> str:
    """Returns a cache key for `machine_files` and `links`, based on the installed software."""
    parts = [Path(__file__).read_text(), sys.version]
    parts += [
        f"{dependency.name} {dependency.version} {dependency.locate_file('')}"
        for dependency in _dependencies()
    ]
    for path in _programs():
        status = path.stat()
        parts.append(f"{path} {status.st_size} {status.st_mtime_ns}")
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()[:16]


def machine_files() -> Iterator[tuple[PurePosixPath, bytes, bool]]:
    """Yields the path, content and executable flag of every file that does not belong to this project."""
    programs = [_INTERPRETER, *_programs()]
    modules = list(_standard_library())
    for distribution in _dependencies():
        modules += _files_of(distribution)
    for source, target in modules:
        yield from ((path, content, False) for path, content in _module(source, target, {}))
    extensions = [source for source, _ in modules if ".so" in source.suffixes]
    for path in [*programs, *libraries([*programs, *extensions])]:
        yield PurePosixPath(path), path.read_bytes(), True


def links() -> Iterator[tuple[PurePosixPath, str]]:
    """Yields the path and target of every symlink in the image."""
    for name in ("python", "python3"):
        yield HOME / "bin" / name, str(_INTERPRETER)
    for name in (*_TOOLS, *_FIREWALL):
        path = find(name)
        if path is not None and Path(path).resolve() != Path(path):
            yield _real_directory(Path(path)), str(Path(path).resolve())
    # Some iptables targets, such as MASQUERADE, are only symlinks to another extension.
    for extension in sorted(_EXTENSIONS.glob("*/xtables/*.so")):
        if extension.is_symlink():
            yield PurePosixPath(extension), str(extension.readlink())


def compiled_modules(layer: Path) -> Compiled:
    """Returns the bytecode of the modules in a layer, or an empty mapping if the layer does not exist."""
    found = {}
    if layer.exists():
        with tarfile.open(layer) as archive:
            for entry in archive:
                content = archive.extractfile(entry) if entry.name.endswith(".pyc") else None
                if content is not None:
                    found[content.read(_PYC_HEADER_BYTES)] = content.read()
    return found


def own_packages(compiled: Compiled) -> Iterator[tuple[PurePosixPath, bytes]]:
    """
    Yields the path and content of each file of this project, from wherever this process imported it.

    Args:
        compiled: Bytecode from an earlier build, which is reused for unchanged modules.
    """
    _rebuild_cni_plugin()
    yield HOME / "pyvenv.cfg", f"home = {_INTERPRETER.parent}\n".encode()
    program = f"#!{HOME}/bin/python\nimport sys\nfrom weaveipam.cli import main\nsys.exit(main())\n"
    yield HOME / "bin" / "weaveipam", program.encode()
    for package in (ring, weaveipam, cni, simulations):
        folder = Path(package.__path__[0])
        for source in _walk(folder):
            yield from _module(source, _PACKAGES / folder.name / source.relative_to(folder), compiled)
    for source, target in _files_of(metadata.distribution("weaveipam")):
        if target.parts[len(_PACKAGES.parts)].endswith(".dist-info"):
            yield target, source.read_bytes()


def _rebuild_cni_plugin() -> None:
    """Rebuilds the CNI plugin if this is a checkout, and the plugin is older than its sources."""
    folder = Path(cni.__path__[0])
    sources = folder.glob("native/*.[ch]")
    programs = [path.stat().st_mtime for path in folder.glob(f"bin/*-{platform.machine()}")]
    builder = folder.parent / "hatch_build.py"
    if builder.exists() and max(path.stat().st_mtime for path in sources) > max(programs, default=0):
        subprocess.run([sys.executable, builder], check=True, stdout=subprocess.DEVNULL)


def libraries(programs: Iterable[Path]) -> list[Path]:
    """Returns the loader and the shared libraries that binaries need, with directory symlinks resolved."""
    result = subprocess.run(["ldd", *programs], check=False, capture_output=True, text=True)
    found = {
        _real_directory(Path(path)) for path in re.findall(r"^\s.*?(/\S+) \(0x", result.stdout, re.MULTILINE)
    }
    packages = Path(sysconfig.get_path("platlib"))
    return sorted(Path(path) for path in found if not path.is_relative_to(packages))


def _programs() -> list[Path]:
    """Returns the paths of the shell tools, iptables and its extensions, and the standard CNI plugins."""
    paths = {Path(path).resolve() for name in (*_TOOLS, *_FIREWALL) if (path := find(name)) is not None}
    extensions = [path for path in _EXTENSIONS.glob("*/xtables/*.so") if not path.is_symlink()]
    return [*sorted(paths), *sorted(extensions), *(PLUGINS / name for name in _CNI_PLUGINS)]


def _standard_library() -> Iterator[tuple[Path, PurePosixPath]]:
    for folder in sorted({sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib")}):
        base = Path(folder.replace(sys.prefix, sys.base_prefix, 1))
        for source in _walk(base):
            yield source, PurePosixPath(source)


def _dependencies() -> Iterator[metadata.Distribution]:
    """Yields the installed packages that weaveipam and its `grpc` extra require, directly or indirectly."""
    pending, seen = ["weaveipam"], {"weaveipam"}
    while pending:
        package = pending.pop()
        for requirement in metadata.requires(package) or ():
            extra = re.search(r"extra == .(\w+)", requirement)
            name = re.split(r"[^\w.-]", requirement)[0].lower().replace("_", "-")
            if name in seen or (extra and (package, extra[1]) != ("weaveipam", "grpc")):
                continue
            seen.add(name)
            try:
                distribution = metadata.distribution(name)
            except metadata.PackageNotFoundError:  # only needed on another platform or Python version
                continue
            pending.append(name)
            yield distribution


def _files_of(distribution: metadata.Distribution) -> Iterator[tuple[Path, PurePosixPath]]:
    for file in distribution.files or ():
        if ".." not in file.parts and not _UNUSED.intersection(file.parts) and file.suffix != ".pth":
            yield Path(str(file.locate())), _PACKAGES / file


def _walk(folder: Path) -> Iterator[Path]:
    for parent, directories, files in os.walk(folder):
        directories[:] = sorted(name for name in directories if name not in _UNUSED and "config-" not in name)
        yield from (Path(parent, name) for name in sorted(files) if not name.startswith("_tkinter"))


def _module(source: Path, target: PurePosixPath, compiled: Compiled) -> Iterator[tuple[PurePosixPath, bytes]]:
    """Yields a file and, for a Python module, its `.pyc` file, which a container could not write itself."""
    content = source.read_bytes()
    yield target, content
    if target.suffix == ".py":
        header = importlib.util.MAGIC_NUMBER + _UNCHECKED_HASH.to_bytes(4, "little")
        header += importlib.util.source_hash(content)
        code = compiled.get(header) or _compile(source, len(content))
        if code:
            name = f"{target.stem}.{sys.implementation.cache_tag}.pyc"
            yield target.parent / "__pycache__" / name, header + code


def _compile(source: Path, size_bytes: int) -> bytes:
    """Returns a module's bytecode, from `__pycache__` if that is current. Empty if it does not compile."""
    cached = Path(importlib.util.cache_from_source(str(source)))
    # A timestamp-based `.pyc` header has the magic number, zero flags, and the source's mtime and size.
    stamp = (int(source.stat().st_mtime) & 0xFFFFFFFF).to_bytes(4, "little")
    expected = importlib.util.MAGIC_NUMBER + bytes(4) + stamp + size_bytes.to_bytes(4, "little")
    if cached.exists():
        content = cached.read_bytes()
        if content[:_PYC_HEADER_BYTES] == expected:
            return content[_PYC_HEADER_BYTES:]
    with tempfile.NamedTemporaryFile(suffix=".pyc") as file:
        if py_compile.compile(str(source), file.name, quiet=2) is None:
            return b""
        return Path(file.name).read_bytes()[_PYC_HEADER_BYTES:]


def _real_directory(path: Path) -> PurePosixPath:
    """Resolves the symlinks in a path's directories, but not in its last component."""
    return PurePosixPath(path.parent.resolve(), path.name)
