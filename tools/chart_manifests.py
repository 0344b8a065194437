"""
Copies the manifests in `deploy/` into the Helm chart, because templates can only read files inside a chart.

Symbolic links would also work, but Helm warns about each of them on every command, and some archives omit
them.

`make generate` runs this. With `--check` it changes nothing, and fails if a copy is out of date.
"""

from __future__ import annotations

import sys
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[1] / "deploy"
COPIES = DEPLOY / "helm" / "weaveipam" / "manifests"

_PATTERNS = (
    "addon/*/*",
    "bgp/*.yaml",
    "claims/*.yaml",
    "claims-webhook/*.yaml",
    "grpc/*.yaml",
    "kubernetes/**/*.yaml",
    "management/*.yaml",
    "monitoring/dashboard.json",
    "monitoring/podmonitor.yaml",
    "monitoring/prometheusrule.yaml",
    "nephio/*.yaml",
    "netbox/*.yaml",
    "presets/k3s/*",
    "presets/keys/*",
    "presets/microk8s/*",
    "presets/migration/*",
    "presets/monitoring/*",
    "presets/network-policy/*",
    "presets/openshift/*",
    "presets/talos/*",
    "secondary-networks/*.yaml",
    "services/*.yaml",
)
_README = b"`make generate` copies these files from `deploy/` and `values.yaml`. Change them there.\n"


def expected_files() -> dict[Path, bytes]:
    """Returns the expected content of each file in the chart's `manifests/` directory, by path."""
    sources = [file for pattern in _PATTERNS for file in DEPLOY.glob(pattern)]
    # Templates cannot read values.yaml itself.
    defaults = (COPIES.parent / "values.yaml").read_bytes()
    return {COPIES / "README.md": _README, COPIES / "defaults.yaml": defaults} | {
        COPIES / file.relative_to(DEPLOY): file.read_bytes()
        for file in sources
        if file.name != "kustomization.yaml"
    }


def main(*, check: bool) -> str | None:
    """Writes or checks the copies. Returns an error message, or None."""
    contents = expected_files()
    present = {file: file.read_bytes() for file in COPIES.rglob("*") if file.is_file()}
    stale = sorted(file for file in contents | present if contents.get(file) != present.get(file))
    if check:
        names = ", ".join(str(file.relative_to(DEPLOY.parent)) for file in stale)
        return f"out of date: {names}. Run `make generate`" if stale else None
    for file in stale:
        if file in contents:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(contents[file])
        else:
            file.unlink()
    return None


if __name__ == "__main__":
    sys.exit(main(check="--check" in sys.argv[1:]))
