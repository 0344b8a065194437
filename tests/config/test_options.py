"""The value of an option from flags, environment and file."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

import click
import pytest

from weaveipam.cli.flags import flags_of
from weaveipam.config.config import OPTIONS
from weaveipam.config.options import choice, gather, option, options_of, switch
from weaveipam.config.sections import Section, SharedConfig


def values(
    flags: dict[str, object], environ: dict[str, str], toml: str | None, tmp_path: Path
) -> tuple[dict[str, object], list[str]]:
    """The values by key, and the problems."""
    problems: list[str] = []
    file = None
    if toml is not None:
        file = tmp_path / "config.toml"
        file.write_text(toml)
    believed = gather(OPTIONS, flags, environ, file, problems)
    return {key: option.value for key, option in believed.items() if option.value is not None}, problems


@pytest.mark.parametrize(
    ("flags", "environ", "toml", "name"),
    [
        ({"name": "flag"}, {"WEAVEIPAM_NAME": "environment"}, 'name = "file"', "flag"),
        ({"name": None}, {"WEAVEIPAM_NAME": "environment"}, 'name = "file"', "environment"),
        ({}, {}, 'name = "file"', "file"),
        ({"join": ()}, {}, None, None),
    ],
)
def test_flags_override_variables_and_variables_the_file(
    flags: dict[str, object], environ: dict[str, str], toml: str | None, name: str | None, tmp_path: Path
) -> None:
    """Flags override environment variables, which override the file. A list is replaced as a whole."""
    believed, problems = values(flags, environ, toml, tmp_path)

    assert name == believed.get("name")
    assert [] == problems


@pytest.mark.parametrize(
    ("flags", "environ", "toml", "expected"),
    [
        ({"join": ("a:1", "b:2")}, {}, None, {"join": ["a:1", "b:2"]}),
        ({}, {"WEAVEIPAM_JOIN": "a:1, b:2"}, None, {"join": ["a:1", "b:2"]}),
        ({}, {}, 'join = ["a:1", "b:2"]', {"join": ["a:1", "b:2"]}),
        ({"uvloop": False}, {"WEAVEIPAM_UVLOOP": "1"}, None, {"uvloop": False}),
        ({}, {"WEAVEIPAM_UVLOOP": "No"}, None, {"uvloop": False}),
        ({"sync_wait": "30"}, {}, "sync_wait = 7", {"sync_wait": 30.0}),
        ({}, {"WEAVEIPAM_SYNC_WAIT": "0.5"}, None, {"sync_wait": 0.5}),
        ({}, {}, "sync_wait = 30", {"sync_wait": 30.0}),
        ({}, {}, "sync_wait = 0.5", {"sync_wait": 0.5}),
        ({}, {}, "http_public = true", {"http_public": True}),
        (
            {"pool": ("p=10.0.0.0/24,10.1.0.0/24", "q=fd00::/64")},
            {},
            None,
            {
                "pool": [
                    {"name": "p", "ranges": ["10.0.0.0/24", "10.1.0.0/24"]},
                    {"name": "q", "ranges": ["fd00::/64"]},
                ]
            },
        ),
        (
            {},
            {"WEAVEIPAM_POOL": "p=10.0.0.0/24 q=fd00::/64"},
            None,
            {"pool": [{"name": "p", "ranges": ["10.0.0.0/24"]}, {"name": "q", "ranges": ["fd00::/64"]}]},
        ),
        (
            {},
            {},
            '[[pool]]\nname = "p"\nranges = ["10.0.0.0/24"]',
            {"pool": [{"name": "p", "ranges": ["10.0.0.0/24"]}]},
        ),
    ],
)
def test_each_source_has_its_own_format(
    flags: dict[str, object],
    environ: dict[str, str],
    toml: str | None,
    expected: dict[str, object],
    tmp_path: Path,
) -> None:
    """Lists, switches and pools have the same value from each source."""
    assert (expected, []) == values(flags, environ, toml, tmp_path)


@pytest.mark.parametrize(
    ("flags", "environ", "toml", "sentence"),
    [
        ({}, {}, "data-dir = 'x'", "there is no 'data-dir'; did you mean data_dir?"),
        ({}, {}, "[[pools]]\nname = 'p'", "did you mean pool?"),
        ({}, {}, "wholly_strange = 1", "use name, data_dir, socket"),
        ({}, {"WEAVEIPAM_NAMES": "x"}, None, "did you mean WEAVEIPAM_NAME?"),
        ({}, {}, "name = 7", "name: expected a string, not 7"),
        ({}, {}, "join = 'a:1'\nhttp_public = 'perhaps'", "http_public: expected true or false"),
        ({}, {}, "sync_wait = true", "sync_wait: expected a number, not True"),
        ({}, {"WEAVEIPAM_SYNC_WAIT": "5s"}, None, "$WEAVEIPAM_SYNC_WAIT: expected a number, not '5s'"),
        ({}, {}, "join = [1]", "join: expected a list of strings"),
        ({}, {}, "pool = 'p=10.0.0.0/24'\nuvloop = 1", "uvloop: expected true or false"),
        ({}, {}, "pool = [1]", "pool: expected [[pool]] tables"),
        ({"pool": ("p",)}, {}, None, "--pool: expected NAME=RANGE[,RANGE...], not 'p'"),
        ({}, {"WEAVEIPAM_POOL": "=x p"}, None, "$WEAVEIPAM_POOL: expected NAME=RANGE"),
        ({}, {}, "name = ", "config.toml: "),
    ],
)
def test_unknown_names_and_wrong_types_are_problems(
    flags: dict[str, object], environ: dict[str, str], toml: str | None, sentence: str, tmp_path: Path
) -> None:
    """Unknown names and wrong types are reported with their source, and the name that was probably meant."""
    _, problems = values(flags, environ, toml, tmp_path)

    assert 1 == len(problems)
    assert sentence in problems[0]


def test_a_file_that_cannot_be_read_is_a_problem(tmp_path: Path) -> None:
    """A missing file, a directory, and a file that is not text are each reported as a problem."""
    garbage = tmp_path / "garbage"
    garbage.write_bytes(b"\xff\xfe\x00")
    for file in (tmp_path / "missing", tmp_path, garbage):
        problems: list[str] = []

        assert {None} == {option.value for option in gather(OPTIONS, {}, {}, file, problems).values()}
        assert [True] == [problem.startswith(f"{file}: ") for problem in problems]


@pytest.mark.parametrize(
    "name",
    [
        "WEAVEIPAM_SERVICE_HOST",
        "WEAVEIPAM_SERVICE_PORT_HTTP",
        "WEAVEIPAM_PORT",
        "WEAVEIPAM_PORT_80_TCP_ADDR",
        "WEAVEIPAM_METRICS_PORT_9100_TCP",
        "WEAVEIPAM_CONFIG",
        "WEAVEIPAM_CNI_SOCKET",
        "WEAVEIPAM_CNI_TIMEOUT_MS",
        "OTHER",
    ],
)
def test_variables_of_other_programs_are_ignored(name: str, tmp_path: Path) -> None:
    """Variables with our prefix that belong to Kubernetes Services or our other programs are ignored."""
    assert ({}, []) == values({}, {name: "tcp://10.0.0.1:80"}, None, tmp_path)


def test_every_option_is_in_the_reference() -> None:
    """The reference lists every key, and each flag or environment variable that does not follow from it."""
    page = Path(__file__).parents[2].joinpath("docs/reference/config.md").read_text()
    missing = [
        spelling
        for option in OPTIONS.values()
        for spelling in (option.key, option.flag, option.variable())
        if spelling not in {f"--{option.key.replace('_', '-')}", f"WEAVEIPAM_{option.key.upper()}"}
        and f"`{spelling}`" not in page
    ]

    assert [] == missing


def test_a_field_is_enough_for_a_new_option(tmp_path: Path) -> None:
    """A new option needs only a field, from which its key, variable, flag and help are derived."""

    @dataclass(frozen=True, kw_only=True)
    class Settings(SharedConfig):
        most_hops: int = option(3, int, "N", "Default: {}.")
        side: str = choice("left", ("left", "right"), "The side.")
        loud: bool = switch("Say more.")

    section = Section("walk", options_of(Settings))
    command = click.command("walk")(flags_of(section.options.values())(lambda **_: None))
    context = command.make_context("walk", ["--most-hops", "5"])
    file = tmp_path / "config.toml"
    file.write_text("[walk]\nloud = true")

    found = section.read(context.params, {"WEAVEIPAM_WALK_SIDE": "right"}, file, [])

    assert Settings(most_hops=5, side="right", loud=True) == Settings(**found)
    shown = " ".join(context.get_help().split())
    assert "--most-hops N Default: 3. --side left|right The side. --loud / --no-loud Say more." in shown
