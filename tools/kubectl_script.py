"""Concatenates the modules of the kubectl plugin into the standalone script that users install."""

from __future__ import annotations

import ast
import json
import symtable
import sys
import tomllib
from collections import Counter
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parent.parent
SCRIPT = ROOT / "weaveipam" / "cli" / "kubectl_plugin.py"
PRESETS = ROOT / "weaveipam" / "kubectl" / "preflight" / "presets.py"
ENTRY_POINT = "weaveipam.kubectl.main"
HEADER = '''\
#!/usr/bin/env python3
"""The kubectl plugin `kubectl weaveipam`. Do not edit: `make generate` builds it from weaveipam/kubectl/."""

from __future__ import annotations
'''


def build_presets() -> str:
    """Returns the text of the module that tells `preflight` the chart's distributions and their pod CIDRs."""
    deploy = ROOT / "deploy"
    schema = json.loads((deploy / "helm" / "weaveipam" / "values.schema.json").read_text())
    default = yaml.safe_load((deploy / "kubernetes" / "config.yaml").read_text())["data"]["config.toml"]
    lines = [
        '"""The default pod CIDRs. Do not edit: `make generate` builds this module from deploy/."""\n',
        f'DEFAULT_CIDR = "{_pod_cidr(default)}"',
        "PRESET_CIDRS = {",
    ]
    for name in filter(None, schema["properties"]["distribution"]["enum"]):
        config = deploy / "presets" / name.replace("rke2", "k3s") / "config.toml"
        lines.append(f'    "{name}": "{_pod_cidr(config.read_text())}",')
    return "\n".join([*lines, "}\n"])


def _pod_cidr(config: str) -> str:
    return ",".join(tomllib.loads(config)["pool"][0]["ranges"])


def build() -> str:
    """Returns the text of the script. Exits if the modules cannot be concatenated."""
    imports: set[str] = set()
    bodies: dict[str, str] = {}
    _collect(ENTRY_POINT, imports, bodies)
    names = Counter(
        symbol.get_name()
        for module, body in bodies.items()
        for symbol in symtable.symtable(body, module, "exec").get_symbols()
        if symbol.is_assigned() and not symbol.get_name().startswith((".", "__"))
    )
    if repeated := sorted(name for name, count in names.items() if count > 1):
        sys.exit(f"several modules of the kubectl plugin define {', '.join(repeated)}. Rename one of each")
    sections = (f"\n\n# {module}\n\n{body}\n" for module, body in bodies.items())
    return "".join([HEADER, "\n", *(f"{line}\n" for line in sorted(imports)), *sections])


def _collect(module: str, imports: set[str], bodies: dict[str, str]) -> None:
    """Adds a module's standard library imports and its code, after those of the modules that it imports."""
    if module in bodies:
        return
    source = ROOT.joinpath(*module.split(".")).with_suffix(".py").read_text()
    header_end, *statements = ast.parse(source).body
    for statement in statements:
        match statement:
            case ast.ImportFrom(module="__future__"):
                pass
            case ast.ImportFrom(module=str(name)) if name.startswith("weaveipam."):
                _collect(name, imports, bodies)
            case ast.ImportFrom(module=name, names=aliases):
                imports.update(f"from {name} import {ast.unparse(alias)}" for alias in aliases)
            case ast.Import():
                imports.add(ast.unparse(statement))
            case _:
                break
        header_end = statement
    bodies[module] = "\n".join(source.splitlines()[header_end.end_lineno :]).strip()


if __name__ == "__main__":
    PRESETS.write_text(build_presets())
    SCRIPT.write_text(build())
