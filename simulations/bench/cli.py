"""The commands `bench` and `bench-compare` of the simulator."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection
from pathlib import Path

import click

from simulations.bench.results import Results
from simulations.options import Cannot, examples, names_option
from simulations.simulator.session import EXIT_INTERRUPTED

PAGE = Path("docs/reference/benchmarks.md")


def _parts() -> Collection[str]:
    from simulations.bench.parts import PARTS  # noqa: PLC0415 - help must be quick

    return PARTS


@examples(
    "bench                                   measures all parts; takes about an hour",
    "bench --only cni,ring                   measures these parts again",
    "bench --share 0.1 --out /tmp/b.md       measures roughly, and writes to another file",
)
@click.command()
@click.option(
    "--only", metavar="NAME,...", callback=names_option("part", _parts), help="Parts. Default: all."
)
@click.option(
    "--share",
    type=click.FloatRange(min=0, min_open=True),
    default=1.0,
    metavar="X",
    help="Share of the rounds, such as 0.1 for a rough result. Default: 1.",
)
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=PAGE,
    show_default=True,
    help="The page. Results as JSON and plots are written beside it.",
)
def bench(*, only: list[str] | None, share: float, out: Path) -> None:
    """
    Measure real daemons, and compare them with other programs.

    A file keeps the latest results of each part. The page shows all results in it.
    """
    from simulations.bench.page import missed, page, plots  # noqa: PLC0415 - help must be quick
    from simulations.bench.parts import PARTS  # noqa: PLC0415 - as above
    from simulations.bench.taking import FailedError, take  # noqa: PLC0415 - as above

    if not out.parent.is_dir():
        raise Cannot(f"the directory {out.parent} does not exist. Create it, or use another --out")
    results, status = _results(out.with_suffix(".json")), 0
    for name, part in PARTS.items():
        if only is not None and name not in only:
            continue
        try:
            results.put(taken := take(name, part, share, _tell))
        except FailedError as error:
            print(error, file=sys.stderr)
            status = 1
            continue
        except KeyboardInterrupt:
            status = EXIT_INTERRUPTED
            break
        for line in missed(taken):
            _tell(f"misses its bar: {line}")
    out.write_text(page(results, {name: part.title for name, part in PARTS.items()}))
    for name, drawn in plots(results).items():
        out.with_name(name).write_text(drawn + "\n")
    sys.exit(status)


@examples("bench-compare old.json new.json")
@click.command("bench-compare")
@click.argument("old", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("new", type=click.Path(exists=True, dir_okay=False, path_type=Path))
def bench_compare(*, old: Path, new: Path) -> None:
    """
    Print what became slower between two results of `bench`, the worst first.

    Takes account of the speed of the machine. The exit status is 1 if something became slower.
    """
    from simulations.bench.compare import slower  # noqa: PLC0415 - help must be quick

    changes = slower(_results(old), _results(new))
    for change in changes:
        print(f"{change.factor:6.2f} times  {change.where}: {change.old} -> {change.new}")
    if not changes:
        print("nothing became slower")
    sys.exit(int(bool(changes)))


def _results(path: Path) -> Results:
    try:
        return Results(path)
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise Cannot(f"{path} is not a file of results: {error}") from None


def _tell(line: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {line}", file=sys.stderr, flush=True)
