"""
The `bench`, `bench-compare` and `scale` commands of `python -m simulations`.

`bench` runs benchmarks, and `scale` measures large simulated clusters. Both store their results in a JSON
file, and generate a page of the manual from that file. `bench-compare` compares two such files from `bench`.
"""

from __future__ import annotations

import sys
import time
import zlib
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

import click

from simulations.bench.bench import FailedError
from simulations.bench.page import missed_targets, render_table
from simulations.bench.published import benchmarks_page, scale_page
from simulations.bench.results import BenchmarkRun, Entry, FleetRun, Results, Table
from simulations.checkpoint import Checkpoint
from simulations.options import CommandError, examples, names_option
from simulations.simulator.session import EXIT_INTERRUPTED
from simulations.sources import fingerprint

PAGE = Path("docs/reference/benchmarks.md")
SCALE_PAGE = Path("docs/reference/scale.md")


def _benchmark_names() -> Collection[str]:
    """Returns the names of all benchmarks, in running order."""
    from simulations.bench.registry import BENCHMARKS  # noqa: PLC0415 - keeps --help fast

    return BENCHMARKS


def _measurement_names() -> Collection[str]:
    """Returns the names of all scale measurements."""
    from simulations.scale.measures import ALL  # noqa: PLC0415 - keeps --help fast

    return ALL


@examples(
    "bench                                   # run all benchmarks (three hours)",
    "bench --only cni,podnet                 # run only these benchmarks",
    "bench --only ''                         # only regenerate the report",
    "bench --share 0.1 --out /tmp/b.md       # get a rough result in another file",
)
@click.command()
@click.option(
    "--only",
    metavar="NAME,...",
    callback=names_option("benchmark", _benchmark_names),
    help="Run only these benchmarks. Default: all.",
)
@click.option("--again", is_flag=True, help="Start over, instead of continuing an unfinished run.")
@click.option(
    "--share",
    type=click.FloatRange(min=0, min_open=True),
    default=1.0,
    metavar="X",
    help="Fraction of the iterations to run, such as 0.1 for a rough result. Default: 1.",
)
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=PAGE,
    show_default=True,
    help="The Markdown report to write. The full JSON is saved next to it.",
)
def bench(*, only: list[str] | None, again: bool, share: float, out: Path) -> None:
    """
    Benchmark real daemons, and compare them with other programs.

    The command prints the results. The JSON file keeps the latest results of each benchmark, and the Markdown
    report summarizes them. After an interruption or a failure, the same command runs only the remaining
    benchmarks, unless the code has changed.
    """
    if not out.parent.is_dir():
        raise CommandError(f"the directory {out.parent} does not exist. Create it, or use another --out")
    results = _load_results(out.with_suffix(".json"), BenchmarkRun)
    chosen = [name for name in _benchmark_names() if only is None or name in only]
    # Each selection has its own file, so that measuring one part does not discard the progress of a full run.
    checkpoint = Checkpoint(out.with_suffix(f".{zlib.crc32(' '.join(chosen).encode()):08x}.progress"))
    checkpoint.start(f"{fingerprint()}, share {share}", again=again)

    def remaining() -> list[str]:
        completed = checkpoint.completed() & {run.name for run in results}
        return [name for name in chosen if name not in completed]

    def jobs() -> Iterator[Iterator[BenchmarkRun]]:
        for name in remaining():
            _print_progress(f"{len(remaining())} of {len(chosen)} remaining: {', '.join(remaining())}")
            yield _run_benchmark(name, share, checkpoint)

    status = _run_jobs(jobs(), results)
    out.write_text(benchmarks_page([*results]))
    if names := ", ".join(remaining()):
        _print_progress(f"remaining: {names}. Repeat the command to continue, or add --again to start over")
    else:
        checkpoint.finish()
    sys.exit(status)


def _run_benchmark(name: str, share: float, checkpoint: Checkpoint) -> Iterator[BenchmarkRun]:
    """
    Runs one benchmark, and yields its result. Then records the progress and prints the tables.

    This is a generator so that `_run_jobs` can treat it like the series of runs that `scale` produces.
    """
    from simulations.bench.registry import BENCHMARKS  # noqa: PLC0415 - keeps --help fast
    from simulations.bench.run_benchmark import run_benchmark  # noqa: PLC0415 - as above

    result = run_benchmark(name, BENCHMARKS[name], share, _print_progress)
    yield result
    checkpoint.complete(name)
    _print_tables(result.tables)


@examples("bench-compare old.json new.json")
@click.command("bench-compare")
@click.argument("old", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("new", type=click.Path(exists=True, dir_okay=False, path_type=Path))
def bench_compare(*, old: Path, new: Path) -> None:
    """
    List the regressions between two `bench` results, worst first.

    The comparison compensates for the speed of the machine. The exit status is 1 if there is a regression.
    """
    from simulations.bench.compare import find_regressions  # noqa: PLC0415 - keeps --help fast

    changes = find_regressions(_load_results(old, BenchmarkRun), _load_results(new, BenchmarkRun))
    for change in changes:
        print(f"{change.factor:6.2f} times  {change.where}: {change.old} -> {change.new}")
    if not changes:
        print("no regressions found")
    sys.exit(int(bool(changes)))


@examples(
    "scale                                   # perform all missing runs (hours)",
    "scale --nodes 10,100                    # use only small clusters (minutes)",
    "scale --only idle,crash --again         # repeat these measurements at all sizes",
    "scale --nodes '' --out scale.md         # only regenerate the report",
)
@click.command()
@click.option("--nodes", metavar="N,...", help="Cluster sizes. Default: 10,100,1000,5000.")
@click.option(
    "--only",
    metavar="NAME,...",
    callback=names_option("measurement", _measurement_names),
    help="Take only these measurements. Default: all.",
)
@click.option(
    "--again", is_flag=True, help="Also repeat the runs whose results are already in the JSON file."
)
@click.option(
    "--json",
    "json_file",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=SCALE_PAGE.with_suffix(".json"),
    show_default=True,
    help="The file that stores the results of all runs. An interrupted command resumes from it.",
)
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    default=SCALE_PAGE,
    show_default=True,
    help="The Markdown report to write.",
)
def scale(*, nodes: str | None, only: list[str] | None, again: bool, json_file: Path, out: Path) -> None:
    """
    Measure the cost and speed of gossip, from 10 to 5,000 nodes.

    The command prints the results of all runs and stores them in the JSON file. The Markdown report
    summarizes them.
    """
    from simulations.bench.fleet_runs import fleet_runs  # noqa: PLC0415 - keeps --help fast
    from simulations.bench.scale_tables import scale_tables  # noqa: PLC0415 - as above
    from simulations.scale.measures import ALL, SIZES  # noqa: PLC0415 - as above

    sizes = SIZES if nodes is None else _parse_sizes(nodes)
    results = _load_results(json_file, FleetRun)
    chosen = [measurement for name, measurement in ALL.items() if only is None or name in only]
    done = set() if again else {run.key for run in results}
    status = _run_jobs([fleet_runs(chosen, sizes, _print_progress, done)], results)
    tables = [*scale_tables([*results])]
    out.write_text(scale_page(tables, results))
    _print_tables(tables)
    sys.exit(status)


def _parse_sizes(text: str) -> list[int]:
    parts = [part for part in text.split(",") if part]
    if not all(part.isdigit() and int(part) > 1 for part in parts):
        raise click.BadParameter(f"--nodes {text!r} is not a list of numbers greater than 1, such as 10,100")
    return sorted({int(part) for part in parts})


def _run_jobs(jobs: Iterable[Iterator[Entry]], results: Results[Entry]) -> int:
    """
    Runs the jobs, stores each result as soon as it arrives, and returns the exit status.

    A job is an iterator that performs a measurement for each result that it yields. If a job fails, its error
    is printed and the next job starts. Ctrl-C skips all remaining jobs.
    """
    status = 0
    for job in jobs:
        try:
            for entry in job:
                results.put(entry)
        except FailedError as error:
            print(error, file=sys.stderr)
            status = 1
        except KeyboardInterrupt:
            return EXIT_INTERRUPTED
    return status


def _print_tables(tables: Iterable[Table]) -> None:
    """Prints the tables as Markdown, and reports each value that misses its target on standard error."""
    for table in tables:
        print(render_table(table), flush=True)
        for line in missed_targets(table):
            _print_progress(f"target missed: {line}")


def _load_results(path: Path, kind: type[Entry]) -> Results[Entry]:
    try:
        return Results(path, kind)
    except (OSError, ValueError, LookupError, TypeError) as error:
        raise CommandError(f"{path} is not a results file: {error}") from None


def _print_progress(line: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {line}", file=sys.stderr, flush=True)
