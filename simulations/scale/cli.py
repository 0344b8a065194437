"""The command `scale` of the simulator."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection
from pathlib import Path

import click

from simulations.options import Cannot, examples, names_option
from simulations.simulator.session import EXIT_INTERRUPTED

PAGE = Path("docs/reference/scale.md")


def _measurements() -> Collection[str]:
    from simulations.scale.measures import ALL  # noqa: PLC0415 - help must be quick

    return ALL


@examples(
    "scale                                   makes all missing runs; takes hours",
    "scale --nodes 10,100                    takes some minutes",
    "scale --only idle,crash --again         repeats these, in all sizes",
    "scale --nodes '' --out scale.md         only writes the page",
)
@click.command()
@click.option("--nodes", metavar="N,...", help="Sizes of clusters. Default: 10,100,1000,5000.")
@click.option(
    "--only",
    metavar="NAME,...",
    callback=names_option("measurement", _measurements),
    help="Measurements. Default: all.",
)
@click.option("--again", is_flag=True, help="Also repeat the runs that are in the file.")
@click.option(
    "--json",
    "json_file",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=PAGE.with_suffix(".json"),
    show_default=True,
    help="The file with the results of all runs. An interrupted command continues from it.",
)
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=PAGE,
    show_default=True,
    help="The page. Its plots are written beside it.",
)
def scale(*, nodes: str | None, only: list[str] | None, again: bool, json_file: Path, out: Path) -> None:
    """
    Measure the cost and speed of gossip, from 10 to 5,000 nodes.

    A file keeps the results of all runs. The page shows them with plots.
    """
    from simulations.scale.measures import ALL, SIZES  # noqa: PLC0415 - help must be quick
    from simulations.scale.page import missed, page, plots  # noqa: PLC0415 - as above
    from simulations.scale.results import Results  # noqa: PLC0415 - as above
    from simulations.scale.taking import FailedError, take  # noqa: PLC0415 - as above

    sizes = _sizes_of(nodes, SIZES)
    try:
        results = Results(json_file)
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise Cannot(f"{json_file} is not a file of results: {error}") from None
    chosen = [measurement for name, measurement in ALL.items() if only is None or name in only]
    status = 0
    try:
        take(chosen, sizes, results, again=again, tell=_tell)
    except FailedError as error:
        print(error, file=sys.stderr)
        status = 1
    except KeyboardInterrupt:
        status = EXIT_INTERRUPTED
    for line in missed(results):
        _tell(f"misses its bar: {line}")
    out.write_text(page(results))
    for name, drawn in plots(results).items():
        out.with_name(name).write_text(drawn + "\n")
    sys.exit(status)


def _sizes_of(text: str | None, default: tuple[int, ...]) -> list[int]:
    if text is None:
        return list(default)
    parts = [part for part in text.split(",") if part]
    if not all(part.isdigit() and int(part) > 1 for part in parts):
        raise click.BadParameter(f"--nodes {text!r} is not a list of numbers over 1, as in 10,100")
    return sorted({int(part) for part in parts})


def _tell(line: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {line}", file=sys.stderr, flush=True)
