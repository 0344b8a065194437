"""
Downloads single packages or a whole system of another Debian release from this machine's mirror.

`bootstrap` builds a substitute for Debian's slim container image, for machines that cannot reach an image
registry. The result has the same packages as the official image, and the same settings as far as they affect
a build. It also inherits this machine's mirrors, proxies and CA certificates for apt and pip.
"""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

RELEASE = "trixie"
"""The release that the test beds install."""
TESTING = "testing"
"""The suite that provides current versions of containerd, dockerd and runc."""

_EXCLUDED_DIRECTORIES = ("doc", "info", "locale", "man")
"""The directories under /usr/share that a slim image keeps empty, except for `copyright` files."""

_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
_DOWNLOAD_WITH_DEPENDENCIES = ("install", "--download-only", "--no-install-recommends", "--yes")
_CA_CERTIFICATES = "usr/local/share/ca-certificates"
_APT_SETTINGS = ("Acquire::http::Proxy", "Acquire::https::Proxy", "Acquire::Check-Valid-Until")
"""The apt settings that are copied to the new system, which uses the same mirrors as this machine."""
_PIP_SETTINGS = ("index-url", "trusted-host", "proxy", "timeout", "default-timeout")
"""The pip settings that are copied to the new system. None of them refers to a file on this machine."""


def bootstrap(release: str, root: Path) -> None:
    """
    Installs a Debian release, such as `trixie`, into a new directory. Requires root, and downloads 50 MB.

    Raises:
        subprocess.CalledProcessError: debootstrap failed. The exception contains its output.
    """
    mirror_urls = _local_mirrors()
    settings = _output("apt-config", "dump", *_APT_SETTINGS)
    environ = {f"{scheme}_proxy": url for scheme, url in re.findall(r'(https?)::Proxy "(.+)"', settings)}
    # debootstrap runs in its own mount namespace, so that its mounts disappear when it exits. Without a
    # mirror argument, it uses Debian's default mirror.
    command = ["unshare", "--mount", "debootstrap", "--variant=minbase", release, str(root)]
    command += [mirror_urls["Debian"]] if "Debian" in mirror_urls else []
    subprocess.run(command, check=True, capture_output=True, text=True, env={**os.environ, **environ})
    _write_sources(root, release, mirror_urls.get("Debian-Security"))
    _make_slim(root)
    (root / "etc/apt/apt.conf.d/machine").write_text(settings)
    (root / "etc/pip.conf").write_text(pip_settings(_output(sys.executable, "-m", "pip", "config", "list")))
    if Path("/", _CA_CERTIFICATES).is_dir():
        shutil.copytree(Path("/", _CA_CERTIFICATES), root / _CA_CERTIFICATES, dirs_exist_ok=True)


def unpack(
    suite: str,
    packages: Sequence[str],
    root: Path,
    *,
    with_dependencies: bool = False,
    architecture: str = "",
) -> None:
    """
    Extracts packages from a suite, such as `testing`, into a directory. Does not require root.

    No install script runs, so `architecture` can be a foreign one, such as `arm64`.

    Raises:
        OSError: this machine has no Debian mirror configured, or apt failed.
    """
    mirror = _local_mirrors().get("Debian")
    if mirror is None:
        raise OSError("apt has no Debian mirror on this machine. On Debian, run `apt-get update`")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        (folder / "lists" / "partial").mkdir(parents=True)
        (folder / "sources.list").write_text(f"deb [signed-by={_KEYRING}] {mirror} {suite} main\n")
        # Override the machine's package sources and state, but keep the settings that apt needs to reach the
        # mirror, such as a proxy.
        settings = {
            "Dir::Etc::SourceList": folder / "sources.list",
            "Dir::Etc::SourceParts": "-",
            "Dir::State::Lists": folder / "lists",
            "Dir::State::Status": os.devnull,
            "Debug::NoLocking": "true",
            "Dir::Cache": folder,
            "Dir::Cache::Archives": folder,
        }
        if architecture:
            settings |= {"APT::Architecture": architecture, "APT::Architectures": architecture}
        apt = ["apt-get", "--quiet", *(f"--option={key}={value}" for key, value in settings.items())]
        _run([*apt, "update", "--error-on=any"], folder)
        download = _DOWNLOAD_WITH_DEPENDENCIES if with_dependencies else ("download",)
        _run([*apt, *download, *packages], folder)
        root.mkdir(parents=True, exist_ok=True)
        for archive in folder.glob("*.deb"):
            _run(["dpkg-deb", "--extract", archive.name, str(root.absolute())], folder)


def require_runnable(path: Path) -> None:
    """Raises OSError unless a binary prints its version, for example because it needs a newer C library."""
    result = subprocess.run([path, "-v"], check=False, capture_output=True, text=True)
    if result.returncode != 0:
        raise OSError(f"{path.name} does not run on this machine: {result.stderr.strip()}")


def install_with_libraries(suite: str, package: str, binary: str, directory: Path) -> None:
    """
    Copies a binary of a package, such as `usr/bin/runc`, to a directory, with the suite's shared libraries.

    The binary then runs even if this machine's C library is too old for it, unless the directory is moved.

    Raises:
        OSError: the download failed, or the binary does not run on this machine.
    """
    with tempfile.TemporaryDirectory() as folder:
        root, libraries = Path(folder), directory.absolute() / "lib"
        unpack(suite, [package, "patchelf"], root, with_dependencies=True)
        source = next(root.glob("usr/lib/*/ld-linux*"))
        shutil.rmtree(libraries, ignore_errors=True)
        shutil.copytree(source.parent, libraries, symlinks=True, ignore=shutil.ignore_patterns("gconv"))
        # A script that calls the loader would not work for a program that executes /proc/self/exe.
        loader = str(libraries / source.name)
        patchelf = [loader, "--library-path", str(libraries), "usr/bin/patchelf"]
        _run([*patchelf, "--set-interpreter", loader, binary], root)
        _run([*patchelf, "--force-rpath", "--set-rpath", str(libraries), binary], root)
        require_runnable(root / binary)
        shutil.copy(root / binary, directory)


def proxy_variables() -> dict[str, str]:
    """Returns the environment variables that a new system needs in order to use this machine's proxy."""
    return {
        name: os.environ[name] for name in ("http_proxy", "https_proxy", "no_proxy") if name in os.environ
    }


def mirrors(targets: str) -> dict[str, str]:
    """Parses lines of the form `LABEL URL`, and returns the first URL for each label."""
    rows = [line.rpartition(" ") for line in reversed(targets.splitlines())]
    return {label: url.rstrip("/") for label, _, url in rows}


def pip_settings(config_list: str) -> str:
    """Converts the output of `pip config list` into a `pip.conf`. Environment variables override files."""
    settings = {"cert": "/etc/ssl/certs/ca-certificates.crt"}
    for section in ("global", "install", ":env:"):
        for name, value in re.findall(rf"^{section}\.([\w-]+)=(.*)$", config_list, re.MULTILINE):
            if name in _PIP_SETTINGS:
                settings[name] = " ".join(ast.literal_eval(value).split())
    return "[global]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items())


def _local_mirrors() -> dict[str, str]:
    return mirrors(_output("apt-get", "indextargets", "--format", "$(LABEL) $(REPO_URI)"))


def _write_sources(root: Path, release: str, security: str | None) -> None:
    """Replaces debootstrap's `sources.list` with a deb822 file like the one in the official image."""
    sources_list = root / "etc/apt/sources.list"
    suites = {f"{release} {release}-updates": sources_list.read_text().split()[1]}
    if security is not None:
        suites[f"{release}-security"] = security
    sources_list.unlink()
    (root / "etc/apt/sources.list.d/debian.sources").write_text(
        "\n".join(
            f"Types: deb\nURIs: {url}\nSuites: {names}\nComponents: main\nSigned-By: {_KEYRING}\n"
            for names, url in suites.items()
        )
    )


def _make_slim(root: Path) -> None:
    rules = ["force-unsafe-io", *(f"path-exclude /usr/share/{name}/*" for name in _EXCLUDED_DIRECTORIES)]
    rules.append("path-include /usr/share/doc/*/copyright")
    (root / "etc/dpkg/dpkg.cfg.d/slim").write_text("\n".join(rules) + "\n")
    (root / "etc/apt/apt.conf.d/slim").write_text('Acquire::Languages "none";\n')
    for folder in (
        *(f"usr/share/{name}" for name in _EXCLUDED_DIRECTORIES),
        "var/cache/apt",
        "var/lib/apt/lists",
    ):
        for path in list((root / folder).rglob("*")):
            if not path.is_dir() and path.name != "copyright":
                path.unlink()


def _run(command: Sequence[str], folder: Path) -> None:
    result = subprocess.run(command, check=False, capture_output=True, text=True, cwd=folder)
    if result.returncode != 0:
        raise OSError(f"{command[0]} failed: {result.stderr.strip()}")


def _output(*command: str) -> str:
    """Returns a command's output, or an empty string if the command is not installed."""
    if shutil.which(command[0]) is None:
        return ""
    return subprocess.run(command, check=False, capture_output=True, text=True).stdout
