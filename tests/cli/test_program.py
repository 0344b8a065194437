"""Commands without a daemon."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from simulations.testbeds.hosts import forks
from weaveipam import __version__, cli
from weaveipam.cli import foreign_package
from weaveipam.cli.program import COMMANDS, program
from weaveipam.config.config import OPTIONS

HOME = Path(__file__).parents[2]


def weaveipam(*arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
    """Runs the program with only this environment."""
    return subprocess.run(
        [sys.executable, "-m", "weaveipam", *arguments],
        cwd=HOME,
        env=environ,
        capture_output=True,
        text=True,
        check=False,
        timeout=30,
    )


def commands() -> Iterator[tuple[str, click.Command]]:
    """All commands and subcommands."""
    context = click.Context(program)
    for name in program.list_commands(context):
        command = program.get_command(context, name)
        assert command is not None
        yield name, command
        if isinstance(command, click.Group):
            yield from ((f"{name} {inner}", subcommand) for inner, subcommand in command.commands.items())


def test_help_imports_no_slow_modules() -> None:
    """`--help` lists all commands without importing any slow module."""
    code = (
        "import sys\nfrom weaveipam.cli.program import program\n"
        "try:\n    program.main(['--help'], prog_name='weaveipam')\nexcept SystemExit:\n    pass\n"
        "slow = ('aiohttp', 'rich', 'yaml', 'asyncio', 'http.client', 'netaddr', 'weaveipam.core.node')\n"
        "print([name for name in slow if name in sys.modules], file=sys.stderr)"
    )
    ran = subprocess.run([sys.executable, "-c", code], cwd=HOME, capture_output=True, text=True, check=True)

    assert "[]\n" == ran.stderr
    assert [] == [name for name in COMMANDS if f"\n  {name} " not in ran.stdout]


def test_everyday_commands_import_no_messages_of_daemons() -> None:
    """Everyday commands do not import the daemons' messages, which would double the time of each call."""
    names = ("allocate", "check", "history", "lookup", "pool", "status")
    modules = ", ".join(f"weaveipam.cli.{COMMANDS[name][0]}" for name in names)
    code = f"import sys, {modules}; print(*sys.modules)"
    ran = subprocess.run([sys.executable, "-c", code], cwd=HOME, capture_output=True, text=True, check=True)

    assert not {"weaveipam.core.protocol.messages", "weaveipam.core.protocol.requests"} & {
        *ran.stdout.split()
    }


def test_the_list_has_the_description_of_each_command() -> None:
    """The command list describes each command with the first line of its help."""
    wrong = {
        name: command.get_short_help_str(200)
        for name, command in commands()
        if name in COMMANDS and command.get_short_help_str(200).rstrip(".") != COMMANDS[name][1].rstrip(".")
    }

    assert {} == wrong


def test_aliases_work() -> None:
    """Aliases work, although the help does not list them."""
    context = click.Context(program)
    known = dict(commands())

    assert [program.get_command(context, name) for name in ("nodes", "peers")] == [known["members"]] * 2


@pytest.mark.parametrize(
    ("typed", "meant"), [("stauts", "status"), ("chek", "check"), ("pols", "pools"), ("Status", "status")]
)
def test_a_mistyped_command_gets_a_suggestion(typed: str, meant: str) -> None:
    """A typo is a usage error that suggests the command, although its module has not been imported."""
    with pytest.raises(click.UsageError, match=rf"^No such command '{typed}'\. Did you mean {meant}\?$"):
        program.main([typed], standalone_mode=False)


def test_every_command_has_examples_and_the_common_options() -> None:
    """Every command has examples and the common options `--socket`, `--output` and `--version`."""
    for name, command in commands():
        options = {option for param in command.params for option in param.opts}

        assert {"--socket", "--output", "-o", "--version"} <= options, name
        assert isinstance(command, click.Group) or "Examples:" in (command.epilog or ""), name


def test_agent_has_a_flag_for_every_option() -> None:
    """All options can be set with flags."""
    agent = dict(commands())["agent"]
    flags = {option for param in agent.params for option in param.opts}

    assert [] == [option.flag for option in OPTIONS.values() if option.flag not in flags]


@pytest.mark.parametrize(
    "arguments", [["--version"], ["status", "--version"], ["-o", "json", "--version"], ["version"]]
)
def test_version_works_before_and_after_a_command(arguments: list[str]) -> None:
    """`--version` works before and after a command, and needs no daemon."""
    ran = weaveipam(*arguments)

    assert (0, f"weaveipam {__version__}\n") == (ran.returncode, ran.stdout)


@pytest.mark.parametrize(
    "arguments",
    [
        ["statu"],
        ["status", "--nonsense"],
        ["status", "-o", "xml"],
        ["status", "-o", "jsonpath={.name"],
        ["allocate"],
        ["allocate", "--key", "k", "--family", "5"],
        ["allocate", "--key", "k", "--ttl", "0s"],
        ["allocate", "--key", "k", "--ttl", "1.5h"],
        ["claim", "--key", "k"],
        ["release"],
        ["release", "--key", "k", "--address", "10.0.0.1"],
        ["lookup"],
        ["import", "host-local"],
        ["import", "host-local", "/nonexistent"],
        ["import", "addresses", "/nonexistent"],
        ["completion", "tcsh"],
        ["completion", "bash", "--host", "h:1"],
        ["--host", "h:1", "completion", "bash"],
        ["agent", "--nonsense"],
        ["agent", "--name", "a/b"],
        ["agent", "--init", "consensus=some"],
    ],
    ids=" ".join,
)
def test_wrong_usage_is_status_2(arguments: list[str]) -> None:
    """A usage error exits with status 2, with the reason on standard error and nothing on standard output."""
    ran = forks.run(*arguments, environ={}, directory=HOME)

    assert (2, "") == (ran.returncode, ran.stdout)
    assert ran.stderr
    assert "Traceback" not in ran.stderr


@pytest.mark.parametrize("place", ["before", "after", "environment"])
def test_without_a_daemon_the_status_is_3(place: str, tmp_path: Path) -> None:
    """Without a daemon, the exit status is 3, and one line names the socket, however it was specified."""
    path = str(tmp_path / "none.sock")
    ran = {
        "before": lambda: weaveipam("--socket", path, "status"),
        "after": lambda: weaveipam("--socket", "/other", "status", "--socket", path),
        "environment": lambda: weaveipam("status", WEAVEIPAM_SOCKET=path),
    }[place]()

    assert (3, "", 1) == (ran.returncode, ran.stdout, len(ran.stderr.splitlines()))
    assert path in ran.stderr
    assert "weaveipam agent" in ran.stderr


def test_a_file_in_place_of_the_socket_is_no_daemon(tmp_path: Path) -> None:
    """If the socket path is a regular file, the command exits with status 3 and a one-line error."""
    path = tmp_path / "api.sock"
    path.write_text("")
    ran = weaveipam("--socket", str(path), "status")

    assert (3, 1) == (ran.returncode, len(ran.stderr.splitlines()))


@pytest.mark.slow
def test_a_configuration_can_be_checked(tmp_path: Path) -> None:
    """--check-config prints OK or all problems, and starts no daemon."""
    file = tmp_path / "c.toml"
    file.write_text(
        'name = "n1"\ndata_dir = "/nonexistent"\n[[pool]]\nname = "p"\nranges = ["10.0.0.0/24"]\n'
    )
    right = weaveipam("agent", "--check-config", WEAVEIPAM_CONFIG=str(file))
    wrong = weaveipam(
        "agent", "--check-config", "--config", str(file), "--pool", "q=10.0.0.1/8", "--preset", "x"
    )

    assert (0, "OK\n", "") == (right.returncode, right.stdout, right.stderr)
    assert (2, "", 2) == (wrong.returncode, wrong.stdout, len(wrong.stderr.splitlines()))


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_shells_can_complete(shell: str) -> None:
    """Each shell completion script calls the program, which returns the commands."""
    word = "al" if shell == "fish" else "1"  # fish hands over the word, the others its number
    script = weaveipam("completion", shell)
    asked = weaveipam(_WEAVEIPAM_COMPLETE=f"{shell}_complete", COMP_WORDS="weaveipam al", COMP_CWORD=word)

    assert 0 == script.returncode
    assert "_WEAVEIPAM_COMPLETE" in script.stdout
    assert "allocations" in asked.stdout


def test_a_foreign_package_is_refused(tmp_path: Path) -> None:
    """A package `ring` of another project is named in one sentence, and not imported."""
    (tmp_path / "ring").mkdir()
    (tmp_path / "ring" / "__init__.py").write_text("raise SystemExit('imported')\n")
    code = f"import sys; sys.path.insert(0, {str(tmp_path)!r}); from weaveipam.cli import main; main()"
    ran = subprocess.run([sys.executable, "-c", code], cwd=HOME, capture_output=True, text=True, check=False)

    assert (1, 1) == (ran.returncode, len(ran.stderr.splitlines()))
    assert f"'ring' at {tmp_path}/ring/__init__.py belongs to another project" in ran.stderr


@pytest.mark.parametrize("name", ["ring", "cni"])
def test_a_package_that_was_overwritten_is_refused(tmp_path: Path, name: str) -> None:
    """When pip installs another project over our package, only the content of `__init__.py` shows it."""
    home = Path(cli.__file__).parents[2]
    for package in ("ring", "cni"):
        (tmp_path / package).mkdir()
        # The docstring is not part of the check.
        code = (home / package / "__init__.py").read_text().rpartition('"""')[2]
        (tmp_path / package / "__init__.py").write_text(code)
    script = "import pathlib, weaveipam.cli; print(weaveipam.cli.foreign_package(pathlib.Path.cwd()))"

    def check() -> str:
        return subprocess.check_output([sys.executable, "-c", script], cwd=tmp_path, text=True)

    assert foreign_package(home) is None
    assert "None\n" == check()
    (tmp_path / name / "__init__.py").write_text('"""Another project."""\n')
    assert f"{name!r} at {tmp_path / name}/__init__.py belongs to another project" in check()
