"""The plugin's choices. `tests/e2e/kubernetes/test_installed_cluster.py` runs it on real kubelets."""

from __future__ import annotations

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from support.management import Kubectl
from weaveipam.cli import kubectl_plugin
from weaveipam.cli.program import COMMANDS, program
from weaveipam.kubectl.invocation import (
    COMMANDS_WITH_OPTION,
    KUBECTL_OPTIONS,
    KUBECTL_SWITCHES,
    OPTIONS_WITH_VALUE,
    SHORT_OPTIONS,
    PluginError,
    parse,
)

KUBECTL = """#!/bin/sh
case "$*" in
*"get pods"*) printf 'n3,ready,,True,t\\nn0,crashed,,False,\\nn1,starting,,False,t\\nn2,off,,True,t\\n' ;;
*" off "*) exit 1 ;;
*" ready "*" true") ;;
*" ready "*) printf %s "$REPLY"; exit "$STATUS" ;;
*) exit 9 ;;
esac
"""
"""Of four pods, one has crashed, one is not ready, and one is on a node without power."""


def options(command: click.Command) -> Iterator[click.Option]:
    """Returns the options of a command and its subcommands."""
    yield from (parameter for parameter in command.params if isinstance(parameter, click.Option))
    for child in getattr(command, "commands", {}).values():
        yield from options(child)


@pytest.mark.slow
def test_the_plugin_knows_the_options_of_the_commands() -> None:
    """The plugin consumes none of the commands' options, and mistakes no option value for a file name."""
    for name in COMMANDS:
        command = program.get_command(click.Context(program), name)
        assert command is not None
        names = {flag for option in options(command) for flag in option.opts}
        long_names = {SHORT_OPTIONS.get(flag, flag) for flag in names}
        shared = long_names & {"--node", *KUBECTL_OPTIONS, *KUBECTL_SWITCHES}
        assert shared == {flag for flag, commands in COMMANDS_WITH_OPTION.items() if name in commands}, name
        if name in {"backup", "support-bundle", "ui"}:
            assert {
                flag for each in options(command) if not each.is_flag for flag in each.opts
            } <= OPTIONS_WITH_VALUE


def test_the_plugin_knows_the_global_options_of_kubectl(tmp_path: Path) -> None:
    """
    The plugin knows kubectl's global options.

    Their defaults in `kubectl options` show which are Boolean.
    """
    listed = Kubectl(tmp_path / "no-cluster")("options")
    defaults = dict(re.findall(r"^ +(?:-\w, )?(--[\w-]+)=(.*):$", listed, re.MULTILINE))
    switches = {name for name, default in defaults.items() if default in {"true", "false"}}

    assert switches == KUBECTL_SWITCHES
    assert defaults.keys() - switches <= KUBECTL_OPTIONS
    assert dict(re.findall(r"^ +(-\w), (--[\w-]+)=", listed, re.MULTILINE)) == SHORT_OPTIONS


@pytest.mark.parametrize(
    ("typed", "passed"),
    [
        *((typed, "--namespace=ipam") for typed in ("-nipam", "-n=ipam", "-n ipam", "--namespace ipam")),
        ("--as jo --as-group a --as-group=b", "--namespace=kube-system --as=jo --as-group=a --as-group=b"),
        ("--request-timeout 5s -v6", "--namespace=kube-system --request-timeout=5s --v=6"),
        ("--warnings-as-errors", "--namespace=kube-system --warnings-as-errors"),
    ],
)
def test_global_options_go_to_kubectl(typed: str, passed: str) -> None:
    """Global options reach kubectl from before or after the command, in every spelling that it accepts."""
    for line in (f"{typed} status", f"status {typed}"):
        call = parse(line.split())

        assert (["kubectl", *passed.split()], ["status"]) == (call.kubectl(), call.arguments)


@pytest.mark.parametrize("line", ["status --as", "--as= status", "-n= status"])
def test_an_empty_value_is_rejected(line: str) -> None:
    """An unset shell variable must not make the command run as another user or in another namespace."""
    with pytest.raises(PluginError, match="needs a value"):
        parse(line.split())


def test_options_after_the_command_belong_to_it_if_it_has_them() -> None:
    """The first --node selects the pod, and the second one the allocations."""
    call = parse(["--node=a", "-o", "json", "backup", "restore", "--node", "b", "f", "--context", "c"])

    assert ("a", ["backup", "restore", "f"]) == (call.node, call.words)
    assert ["-o", "json", "backup", "restore", "--node", "b", "-"] == call.with_stream(-1)[-7:]
    assert ["kubectl", "--namespace=kube-system", "--context=c"] == call.kubectl()
    assert "a" == parse(["status", "--node", "a"]).node
    for line in ("allocations --namespace shop", "netbox diff --cluster a", "release --key -s1", "x -- -v1"):
        assert line.split() == parse(line.split()).arguments
    assert ["allocations", "--namespace", "shop"] == parse(["allocations", "-n", "shop"]).arguments
    assert ["idle-names", "--namespace=shop"] == parse(["idle-names", "-nshop"]).arguments


@pytest.mark.slow
def test_only_a_complete_backup_of_the_same_cluster_replaces_the_file(tmp_path: Path) -> None:
    """Only a complete backup of the same cluster replaces the file. Pods that cannot run it are skipped."""
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    file, good = tmp_path / "backup.json", '{"cluster_id": "a"}'
    for reply, status, expected in (
        (good, 0, 0),
        ("", 4, 4),
        (good[:-1], 0, 1),
        ('{"cluster_id": "b"}', 0, 1),
    ):
        environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "REPLY": reply, "STATUS": str(status)}
        command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, "backup", str(file)]

        done = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)

        assert (expected, good, 0o600) == (done.returncode, file.read_text(), file.stat().st_mode & 0o777)
        assert "cannot run commands on n2" in done.stderr


@pytest.mark.slow
def test_a_listing_of_one_node_says_so(tmp_path: Path) -> None:
    """If the plugin has chosen the node, an empty list must not look like an empty namespace."""
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "STATUS": "0"}
    for options, is_noted in (("-n shop", True), ("-n shop --all", False), ("--node=n1", False)):
        command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, "allocations", *options.split()]

        done = subprocess.run(command, env=environ, capture_output=True, text=True, check=True)

        assert is_noted == ("only the allocations of n3" in done.stderr)


@pytest.mark.slow
@pytest.mark.parametrize(("typed", "meant"), [("preflght", "preflight"), ("takeover", "take-over")])
def test_a_mistyped_command_of_the_plugin_gets_a_suggestion(typed: str, meant: str) -> None:
    """The plugin suggests its own commands without a cluster, because they run before the installation."""
    command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, typed]

    done = subprocess.run(command, env={"PATH": ""}, capture_output=True, text=True, check=False)

    assert (done.returncode, f"Did you mean {meant}?" in done.stderr) == (2, True)


def test_it_has_the_syntax_of_the_python_of_macos() -> None:
    """The plugin's syntax is valid in Python 3.9, which macOS provides."""
    assert ast.parse(Path(kubectl_plugin.__file__).read_text(), feature_version=(3, 9)).body


@pytest.mark.slow
@pytest.mark.parametrize(
    ("daemons", "expected", "calls"),
    [("shop", "--namespace=shop exec", 2), ("kube-system", "describe --namespace=shop web", 1)],
)
def test_a_namespace_without_daemons_is_that_of_the_command(
    daemons: str, expected: str, calls: int, tmp_path: Path
) -> None:
    """`describe` takes one call of kubectl with the default installation, and prints its output once."""
    (tmp_path / "kubectl").write_text(
        f'#!/bin/sh\necho >> "$0.calls"\ncase "$1" in --namespace={daemons}) echo "$*";; *) exit 1;; esac\n'
    )
    (tmp_path / "kubectl").chmod(0o755)
    command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, "-n", "shop", "describe", "web"]
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}

    done = subprocess.run(command, env=environ, capture_output=True, text=True, check=True)

    assert (1, "") == (done.stdout.count(expected), done.stderr), done.stdout
    assert calls == (tmp_path / "kubectl.calls").read_text().count("\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("listing", "expected"),
    [
        ("echo pod/weaveipam-x", "--namespace=shop exec"),
        (":", "idle-names --namespace=shop"),
        ("echo Forbidden >&2; exit 1", "idle-names --namespace=shop"),
    ],
)
def test_a_command_that_can_release_first_looks_for_the_daemons(
    listing: str, expected: str, tmp_path: Path
) -> None:
    """A command that must not run twice gets the namespace only if no daemon can be listed there."""
    cases = f'*--output=name) {listing};; *"get pods"*) echo n1,pod,,True,t;; *) echo "$*";;'
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\ncase "$*" in {cases} esac\n')
    (tmp_path / "kubectl").chmod(0o755)
    command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, "-n", "shop", "idle-names"]
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}

    done = subprocess.run(command, env=environ, capture_output=True, text=True, check=True)

    assert (1, "") == (done.stdout.count(expected), done.stderr), done.stdout
