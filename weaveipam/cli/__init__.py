"""
The `weaveipam` command-line interface.

`program` defines the root command and maps each subcommand to its module. `common` has the shared errors and
sends requests to the daemon, and `output` prints the results.
"""

from __future__ import annotations

import importlib.util
import io
import sys
from pathlib import Path

CLASHING_PACKAGES = ("ring", "cni")
"""Our top-level packages whose names unrelated projects on PyPI also use."""
MARKER = b"\nBELONGS_TO_WEAVEIPAM = True\n"
"""
The line that identifies the `__init__.py` of each of these packages as ours.

A separate marker file would not work, because it stays in place when pip overwrites `__init__.py`.
"""


def main() -> None:
    """Runs the `weaveipam` command, and exits with one of the statuses in docs/reference/cli.md."""
    error = foreign_package(Path(__file__).parents[2])
    if error is not None:
        sys.exit(error)
    from weaveipam.cli.program import program  # noqa: PLC0415 - must follow the check

    if isinstance(sys.stdout, io.TextIOWrapper):
        # An allocation key can contain characters that the locale cannot encode.
        sys.stdout.reconfigure(errors="backslashreplace")
    program.main(prog_name="weaveipam")


def foreign_package(home: Path) -> str | None:
    """
    Returns an error message if another project has replaced one of our packages, otherwise None.

    PyPI has unrelated packages with the names in `CLASHING_PACKAGES`, and pip lets one distribution overwrite
    the files of another. This check does not import any of the packages.

    Args:
        home: The directory that contains the `weaveipam` package.
    """
    for name in CLASHING_PACKAGES:
        spec = importlib.util.find_spec(name)
        origin = Path(spec.origin) if spec is not None and spec.origin is not None else None
        if origin == home / name / "__init__.py" and MARKER in origin.read_bytes():
            continue
        return (
            f"weaveipam: the Python package {name!r} at {origin} belongs to another project. "
            "Install weaveipam in an environment of its own"
        )
    return None
