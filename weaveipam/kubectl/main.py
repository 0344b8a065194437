"""The entry point of the plugin, which decides whether a command runs in a pod or on the workstation."""

from __future__ import annotations

import os
import signal
import sys
import time
from difflib import get_close_matches
from pathlib import Path

from weaveipam.kubectl.downloads import download, writes_file
from weaveipam.kubectl.invocation import (
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    PROGRAM,
    Invocation,
    PluginError,
    note,
    parse,
)
from weaveipam.kubectl.pods import assign_namespace, choose_pod, run_on_any_pod, with_namespace_for_command
from weaveipam.kubectl.preflight.command import preflight
from weaveipam.kubectl.take_over import take_over
from weaveipam.kubectl.ui import open_ui
from weaveipam.kubectl.whereabouts import import_whereabouts

HELP = """\
Usage: kubectl weaveipam [OPTIONS] COMMAND [ARGS]...

  Run a weaveipam command in a ready daemon pod, with your standard input and its exit status.

Options:
  --node NAME           Use the daemon on this node. Put it before COMMAND, because some
                        commands have their own --node.
  --context NAME        The kubeconfig context.
  --kubeconfig FILE     The kubeconfig file.
  -n, --namespace NAME  Before COMMAND, the namespace of the daemons. Default: kube-system.
                        If it has no daemons, it is passed to a COMMAND such as describe.

The other global options of kubectl also work, such as --as and --request-timeout.
To list them: kubectl options

These commands use your workstation:
  preflight FEATURE...   Read the cluster, and print the command that installs weaveipam.
  take-over [--dry-run]  Take over the Services of K3s's ServiceLB or kube-vip.
  import whereabouts --all-nodes [--dry-run]
                         Import the addresses of whereabouts on every node.
  ui [--port N]          Open the web UI in your browser.
  backup [FILE]          Write a backup to FILE.
  backup restore FILE    Restore the backup in FILE.
  support-bundle [FILE]  Write a support bundle to FILE.

All other file names refer to the pod. To pass a local file, use: - < FILE
To list all commands: kubectl weaveipam help
"""
DRAIN_STDIN = ("sh", "-c", '"$@"; status=$?; cat > /dev/null; exit $status', "sh")
"""
A prefix that discards the input that a command has not read.

`kubectl exec` hangs if a command exits with megabytes of input left, such as a file over its size limit.
"""


def run(invocation: Invocation) -> int:
    """
    Runs the user's command in a daemon pod, and returns its exit status.

    For most commands, kubectl replaces this process, so the function does not return. Raises PluginError or
    OSError.
    """
    words, command, pod = invocation.words, [*PROGRAM, *invocation.arguments], choose_pod(invocation)
    if words == ["help"]:
        command = [*PROGRAM, "--help"]
    elif {"-h", "--help"} & {*invocation.arguments}:
        pass
    elif words == ["ui"]:
        return open_ui(invocation, pod)
    elif words == ["allocations"] and not _selects_daemons(invocation):
        note(f"listing only the allocations of {pod.node}. To list those of all nodes, add --all")
    elif words == ["support-bundle"]:
        name = f"weaveipam-{pod.node}-{time.strftime('%Y-%m-%dT%H%M%SZ', time.gmtime())}.tar.gz"
        return download(invocation.in_pod(pod.name, *command, "-"), Path(name))
    elif words[:-1] == ["backup", "restore"] and words[-1] != "-":
        with Path(words[-1]).open("rb") as file:
            os.dup2(file.fileno(), 0)
        command = invocation.with_stream(-1)
    elif writes_file(words):
        to_stdout = invocation.in_pod(pod.name, *invocation.with_stream(-1))
        return download(to_stdout, Path(words[-1]), is_backup=words[0] == "backup")
    flags: tuple[str, ...] = ("--stdin",)
    if os.isatty(0) and "-" not in command:
        flags = _terminal_flags()
    elif not os.isatty(0) and "-" in command and _reads_large_files(words):
        command = [*DRAIN_STDIN, *command]
    kubectl = invocation.in_pod(pod.name, *command, flags=flags)
    return os.execvp(kubectl[0], kubectl)  # noqa: S606 - kubectl on PATH


def _describe(invocation: Invocation) -> int:
    """Runs `describe`, which users repeat most and which can safely run twice, by the quickest way."""
    # A cluster has one set of daemons. If the default namespace has them, `-n` is meant for the command.
    for attempt in filter(None, (with_namespace_for_command(invocation), invocation)):
        status = run_on_any_pod(attempt, [*PROGRAM, *attempt.arguments], _terminal_flags())
        if status is not None:
            return status
    return run(assign_namespace(invocation))


def _terminal_flags() -> tuple[str, ...]:
    # A terminal would alter redirected output, and a pager needs the keyboard.
    return ("--stdin", "--tty") if all(map(os.isatty, (0, 1, 2))) else ()


def _selects_daemons(invocation: Invocation) -> bool:
    """Returns whether the user has specified whose data to show, instead of leaving that to the plugin."""
    options = {argument.partition("=")[0] for argument in invocation.arguments}
    return bool(invocation.node or options & {"--all", "--node", "--host", "--bundle"})


def _reads_large_files(words: list[str]) -> bool:
    """Returns whether `-` is the input of the command with these positional arguments, and can be large."""
    return words[:1] in (["import"], ["fill"]) or words[:2] == ["backup", "restore"]


def _reject_misspelling(word: str) -> None:
    """Raises PluginError for a mistyped command of the plugin itself, which no pod could suggest."""
    if matches := get_close_matches(word.lower(), ("preflight", "take-over"), n=1, cutoff=0.75):
        raise PluginError(f"No such command {word!r}. Did you mean {matches[0]}?", EXIT_USAGE)


def main() -> int:
    """Runs `kubectl-weaveipam`, and returns its exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        invocation = parse(sys.argv[1:])
        if invocation.arguments in ([], ["-h"], ["--help"]):
            print(HELP, end="")
            return 0
        if invocation.words[:1] == ["preflight"]:
            return preflight(invocation)
        if invocation.words[:1] == ["take-over"]:
            return take_over(invocation)
        if invocation.words[:2] == ["import", "whereabouts"] and "--all-nodes" in invocation.arguments:
            return import_whereabouts(invocation)
        _reject_misspelling(next(iter(invocation.words), ""))
        is_describe = invocation.words[:1] == ["describe"] and not invocation.node
        return _describe(invocation) if is_describe else run(assign_namespace(invocation))
    except PluginError as error:
        note(str(error))
        return error.status
    except OSError as error:
        name = error.filename or "kubectl"
        is_missing = name == "kubectl" and isinstance(error, FileNotFoundError)
        note(f"{name}: {error.strerror}" + (". Put kubectl on your PATH" if is_missing else ""))
        return EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
