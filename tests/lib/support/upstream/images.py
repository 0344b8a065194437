"""Stand-ins for the images of Kubernetes's end-to-end tests, because test nodes cannot pull."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping
from pathlib import Path, PurePosixPath

import pytest

from simulations.testbeds.kubernetes import archives, image_contents, layers
from simulations.testbeds.kubernetes.certificates import Authority
from simulations.testbeds.kubernetes.programs import find, program
from support.kubernetes_page import User

_SUPPLIED = ("agnhost", "regression-issue-74839")
_PACKAGES = {
    "bash": "bash",
    "conntrack": "conntrack",
    "curl": "curl",
    "dig": "bind9-dnsutils",
    "getent": "libc-bin",
    "ip": "iproute2",
    "nc.openbsd": "netcat-openbsd",
    "ss": "iproute2",
    "timeout": "coreutils",
    "wget": "wget",
}
"""The Debian package of each tool that BusyBox lacks, or whose options the tests need."""
_FILES = {
    "/etc/passwd": "root:x:0:0::/:/bin/sh\n",
    "/etc/wgetrc": "tries = 1\n",  # like the wget of BusyBox, which the tests expect
}
_SETTINGS = {
    "agnhost": {"Entrypoint": ["/agnhost"], "Cmd": ["pause"]},
    "busybox": {"Cmd": ["sh"]},
    "glibc-dns-testing": {"Cmd": ["sh"]},
    "nginx": {"Cmd": ["/agnhost", "netexec", "--http-port=80"]},
    "pause": {"Entrypoint": ["/agnhost", "pause"]},
    "regression-issue-74839": {"Entrypoint": ["/regression-issue-74839"]},
}
"""What each image runs, by the last part of its repository. All images have the same files."""


def find_tools() -> list[Path]:
    """Returns the images' tools from this machine, and skips the test if one is missing."""
    if missing := sorted({package for name, package in _PACKAGES.items() if not find(name)}):
        pytest.skip(f"binaries are missing: apt-get install {' '.join(missing)}")
    return [Path(program(name)) for name in _PACKAGES]


def load_images(user: User, binaries: Path) -> None:
    """Imports the images into all nodes, under the names that the `e2e.test` in `binaries` asks for."""
    layer, archive = user.checkout / "tools.layer", user.checkout / "tools.tar"
    certificate, key = Authority(user.cluster.layout).sign("porter", "/CN=localhost")
    files = {f"/{name}": binaries / name for name in _SUPPLIED}
    _write_layer(layer, files | {"/localhost.crt": certificate, "/localhost.key": key})
    digests = {layer: layers.digest(layer)}
    names = _read_words(binaries / "e2e.test", "--list-images")
    for index, (repository, settings) in enumerate(_SETTINGS.items()):
        tags = [name for name in names if f"/{repository}:" in name]
        environment = {"Env": ["PATH=/usr/local/bin:/bin:/"]}
        archives.write(archive, tags, environment | settings, digests, omitted=[layer] if index else [])
        for node in user.nodes:
            node.import_images(archive)
    layer.unlink()


def _write_layer(path: Path, files: Mapping[str, Path]) -> None:
    layer, tools, busybox = layers.Layer(path), find_tools(), Path(program("busybox"))
    programs = {**files, "/coredns": Path(program("coredns"))}
    programs |= {f"/bin/{tool.stem}": tool for tool in (busybox, *tools)}
    programs |= {str(library): library for library in image_contents.libraries(tools)}
    layer.link(PurePosixPath("/lib"), "usr/lib")
    layer.link(PurePosixPath("/lib64"), "usr/lib64")
    for target, source in programs.items():
        layer.file(PurePosixPath(target), source.read_bytes(), executable=True)
    layer.link(PurePosixPath("/bin/sh"), "bash")  # the shell of BusyBox would prefer its own tools
    for command in _read_words(busybox, "--list"):
        layer.link(PurePosixPath("/bin", command), "busybox")
    for target, text in _FILES.items():
        layer.file(PurePosixPath(target), text.encode())
    layer.directory(PurePosixPath("/tmp"), 0o1777)  # noqa: S108 - inside the image
    layer.close()


def _read_words(*command: Path | str) -> list[str]:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()
