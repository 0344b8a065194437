"""
Prints the test files that the changes since a commit can affect, for `make test-changed`.

Most slow tests reach the code through other processes, so imports alone would miss them. `AFFECTED` therefore
lists the tests of each directory. Tests that import a changed module, or read a changed page, are added.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Collection, Iterable
from fnmatch import fnmatch
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
_SUPPORT = "tests/lib/"

_COMMANDS = "cli/ e2e/test_cluster_commands e2e/test_tutorial"
_CONTROLLER = "cli/test_controller controller/test_main"
_PLUGIN = "kubectl/ cli/test_kubectl */test_take_over e2e/test_cluster_imports e2e/test_whereabouts"
_ANNOUNCING = "e2e/test_announcing e2e/test_bgp e2e/test_failover e2e/test_node_health */test_installed"
_SERVICES = f"{_ANNOUNCING} daemon/kubernetes/services/ routing/services/ e2e/test_situations"
_MANUAL = "architecture/ kubectl/test_preflight"

AFFECTED = {
    "docs/kubernetes": f"{_MANUAL} e2e/test_helm e2e/kubernetes/",
    "docs/services": f"{_MANUAL} controller/services/test_manual",
    "*.md": _MANUAL,
    "docs/": "architecture/ simulations/bench/",
    ".ci/": "architecture/test_ci",
    ".github/": "tools/release/",
    "deploy/monitoring/": "architecture/ daemon/test_metrics e2e/test_monitoring e2e/test_helm tools/",
    "tools/": "tools/ architecture/",
    "tests/lib/support/situations/": "e2e/test_situations",
    "simulations/bench/": "simulations/bench/",
    "simulations/testbeds/": "*",
    "simulations/": "simulations/ e2e/test_demo",
    "weaveipam/cli/backup/": f"{_COMMANDS} e2e/test_backup",
    "weaveipam/cli/check/": f"{_COMMANDS} e2e/test_kubernetes_check e2e/test_situations",
    "weaveipam/cli/imports/": f"{_COMMANDS} {_PLUGIN} e2e/test_migration */test_metallb",
    "weaveipam/cli/kubectl_plugin.py": _PLUGIN,
    "weaveipam/cli/": f"{_COMMANDS} e2e/test_{{name}}",
    "weaveipam/kubectl/": _PLUGIN,
    "weaveipam/controller/machine_claims/": f"{_CONTROLLER} e2e/test_cluster_api e2e/test_management",
    "weaveipam/controller/network_instances/": f"{_CONTROLLER} e2e/test_network_[ip]",
    "weaveipam/controller/secondary_networks/": f"{_CONTROLLER} e2e/test_whereabouts",
    "weaveipam/controller/*/": _CONTROLLER,
    "weaveipam/controller/": f"{_CONTROLLER} e2e/test_kubernetes e2e/test_management e2e/test_pod_objects",
    "weaveipam/daemon/ui/": "daemon/http/ e2e/test_page",
    "weaveipam/daemon/http/": (
        f"{_COMMANDS} {_CONTROLLER} client/ daemon/ integrations/ e2e/test_{{name}} */test_openapi "
        "e2e/test_page e2e/test_kubernetes_check e2e/test_announcing"
    ),
    "weaveipam/daemon/kubernetes/services/": f"{_SERVICES} {_PLUGIN}",
    "weaveipam/daemon/kubernetes/check/": (
        f"{_PLUGIN} daemon/ cli/check/ e2e/test_kubernetes_check e2e/test_monitoring e2e/test_situations"
    ),
    "weaveipam/daemon/kubernetes/": "cni/ controller/ daemon/ kube/ kubectl/ e2e/",
    "weaveipam/integrations/docker/": "e2e/test_docker e2e/test_systemd",
    "weaveipam/integrations/netbox/": "cli/test_netbox e2e/test_netbox */test_external",
    "weaveipam/integrations/": "integrations/ cli/ e2e/test_*migration e2e/test_network_[ip] */test_external",
    "weaveipam/routing/services/": _SERVICES,
    "weaveipam/routing/": "cli/ e2e/",
}
"""
Maps sources to tests, in addition to the directory under `tests` that mirrors the row's directory.

Both sides are patterns for the start of a path, and `{name}` is the changed file's name without its suffix.
The first matching row applies. A source without a row, as in the core, affects all tests.
"""


def affected_tests(changed: Collection[str]) -> list[str]:
    """Returns the test files for some changed or deleted files. All paths are relative to the checkout."""
    tests = [str(path.relative_to(ROOT)) for path in (ROOT / "tests").rglob("test_*.py")]
    patterns = {pattern for path in changed for pattern in patterns_for(path)}
    users = _with_importers(changed)
    return sorted(it for it in tests if it in users or any(fnmatch(it, f"tests/{p}*") for p in patterns))


def patterns_for(path: str) -> list[str]:
    """Returns the patterns of the tests that a file's location selects, relative to `tests`."""
    file = Path(path)
    for source, tests in AFFECTED.items():
        if fnmatch(path, f"{source}*"):
            directory = "/".join(file.parts[1 : source.count("/")])
            mirror = [f"{directory}/"] if source.startswith("weaveipam/") else []
            return [*tests.format(name=file.stem).split(), *mirror]
    if fnmatch(path, "tests/*/test_*.py") or fnmatch(path, f"{_SUPPORT}*.py"):
        return []
    if fnmatch(path, "tests/*/*") and not path.startswith(_SUPPORT):  # fixtures or data
        return [f"{file.parts[1]}/"]
    return ["*"]


def _with_importers(changed: Collection[str]) -> set[str]:
    """Adds the files under `tests` that use a changed module, or depend on a changed test helper or page."""
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in (ROOT / "tests").rglob("*.py")}

    def importers(paths: Iterable[str]) -> set[str]:
        patterns = [_import_pattern(path) for path in paths if path.endswith(".py")]
        return {name for name, text in texts.items() if any(pattern.search(text) for pattern in patterns)}

    users = {path for path in changed if path.startswith(_SUPPORT)}
    pages = [f'{Path(path).name}"' for path in changed if path == "README.md" or fnmatch(path, "docs/*.md")]
    users.update(name for name, text in texts.items() if any(page in text for page in pages))
    while more := importers(path for path in users if path.startswith(_SUPPORT)) - users:
        users |= more
    directories = tuple(path.removesuffix("conftest.py") for path in users if path.endswith("/conftest.py"))
    return {*changed, *importers(changed), *users, *(name for name in texts if name.startswith(directories))}


def _import_pattern(path: str) -> re.Pattern[str]:
    module = path.removeprefix(_SUPPORT).removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    package, _, name = map(re.escape, module.rpartition("."))
    return re.compile(rf"from {package}(\.{name}\b| import (\([^)]*|.*)\b{name}\b)")


def changed_files(base: str, checkout: Path = ROOT) -> list[str]:
    """Returns the files that differ between a commit and the working tree, including untracked ones."""
    commands = (
        ["git", "diff", "-z", "--name-only", "--no-renames", base, "--"],
        ["git", "ls-files", "-z", "--others", "--exclude-standard"],
    )
    return "".join(subprocess.check_output(it, cwd=checkout, text=True) for it in commands).split("\0")[:-1]


if __name__ == "__main__":
    for test_file in affected_tests(changed_files(sys.argv[1])):
        print(test_file)
