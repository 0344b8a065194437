#!/usr/bin/env python3
"""The kubectl plugin `kubectl weaveipam`. Do not edit: `make generate` builds it from weaveipam/kubectl/."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextlib import suppress
from dataclasses import dataclass
from dataclasses import field
from pathlib import Path
from typing import IO
from typing import NamedTuple
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import webbrowser


# weaveipam.kubectl.invocation

EXIT_FAILED, EXIT_USAGE, EXIT_UNREACHABLE, EXIT_INTERRUPTED = 1, 2, 3, 130
KUBECTL_OPTIONS = frozenset(
    {"--kubeconfig", "--kuberc", "--context", "--cluster", "--user", "--namespace", "--cache-dir"}
    | {"--server", "--proxy-url", "--request-timeout", "--tls-server-name", "--certificate-authority"}
    | {"--client-certificate", "--client-key", "--token", "--username", "--password"}
    | {"--as", "--as-group", "--as-uid", "--as-user-extra"}
    | {"--v", "--vmodule", "--log-flush-frequency", "--profile", "--profile-output"}
)
"""The global options of kubectl that take a value."""
KUBECTL_SWITCHES = frozenset(
    {"--disable-compression", "--insecure-skip-tls-verify", "--match-server-version", "--warnings-as-errors"}
)
"""The Boolean global options of kubectl, which take a value only after `=`."""
SHORT_OPTIONS = {"-n": "--namespace", "-s": "--server", "-v": "--v"}
COMMANDS_WITH_OPTION = {
    "--cluster": {"netbox"},
    "--namespace": {"allocations", "controller", "fill", "idle-names"},
    "--node": {"allocations", "backup", "import", "release"},
}
"""
The commands that have their own version of a kubectl or plugin option, by option name.

After one of these commands, the option is passed to weaveipam.
"""
OPTIONS_WITH_VALUE = frozenset(
    {"-o", "--output", "--socket", "--bundle", "--host", "--token-file", "--ca-file"}
    | {"--node", "--timeout", "--config", "--port", "--key", "--max-size"}
)
"""Options of weaveipam whose value could be mistaken for a command, a local file or another option."""
PROGRAM = ("env", "TMPDIR=/var/lib/weaveipam", "weaveipam")
"""
The command that runs weaveipam in the pod.

It sets TMPDIR because the root file system is read-only, and `check --all` needs temporary files in large
clusters.
"""


class PluginError(Exception):
    """An error that terminates the plugin with a message and an exit status."""

    def __init__(self, message: str, status: int = EXIT_FAILED) -> None:
        super().__init__(message)
        self.status = status


@dataclass
class Invocation:
    """A parsed command line, split into the arguments for kubectl, the plugin and weaveipam."""

    namespace: str = "kube-system"
    kubectl_options: list[str] = field(default_factory=list)
    """The other options for kubectl, as `NAME=VALUE`. Some can be repeated, such as `--as-group`."""
    node: str = ""
    arguments: list[str] = field(default_factory=list)
    """The arguments for weaveipam."""
    positions: list[int] = field(default_factory=list)
    """The indexes of the positional arguments in `arguments`."""

    @property
    def words(self) -> list[str]:
        """The positional arguments, such as the command, its subcommand and a file name."""
        return [self.arguments[index] for index in self.positions]

    def set_option(self, name: str, value: str) -> None:
        """Records an option of the plugin or of kubectl. `name` is the option's long form."""
        if name == "--node":
            self.node = value
        elif name == "--namespace":
            self.namespace = value
        else:
            self.kubectl_options.append(f"{name}={value}")

    def kubectl(self, *arguments: str) -> list[str]:
        """Returns a kubectl command line with the user's global options."""
        return ["kubectl", f"--namespace={self.namespace}", *self.kubectl_options, *arguments]

    def in_pod(self, pod: str, *command: str, flags: tuple[str, ...] = ()) -> list[str]:
        """Returns the kubectl command line that runs `command` in the daemon container of a pod."""
        return self.kubectl("exec", *flags, pod, "--container=weaveipam", "--", *command)

    def with_stream(self, word: int) -> list[str]:
        """Returns the weaveipam command line, with `-` in place of the file name in `words[word]`."""
        at = self.positions[word]
        return [*PROGRAM, *self.arguments[:at], "-", *self.arguments[at + 1 :]]


def parse(arguments: list[str]) -> Invocation:
    """
    Separates the plugin's and kubectl's options from the arguments for weaveipam.

    Raises:
        PluginError: an option lacks its value.
    """
    invocation, rest = Invocation(), iter(arguments)
    for argument in rest:
        name, value = _split_option(argument)
        command = next(iter(invocation.words), None)
        is_for_command = command in COMMANDS_WITH_OPTION.get(name, ())
        if name in KUBECTL_SWITCHES:
            invocation.kubectl_options.append(argument)
        elif (name in KUBECTL_OPTIONS or name == "--node") and not is_for_command:
            if value is None:
                value = next(rest, "")
            if not value:
                raise PluginError(f"{argument.rstrip('=')} needs a value", EXIT_USAGE)
            invocation.set_option(name, value)
        elif argument in OPTIONS_WITH_VALUE:
            invocation.arguments += [argument, next(rest, "")]
        elif argument == "--":
            start = len(invocation.arguments) + 1
            invocation.arguments += [argument, *rest]
            invocation.positions += range(start, len(invocation.arguments))
        else:
            if argument == "-" or not argument.startswith("-"):
                invocation.positions.append(len(invocation.arguments))
            invocation.arguments.append(argument)
    return invocation


def _split_option(argument: str) -> tuple[str, str | None]:
    """Returns an option's long name, and its value if attached as in `-nNAME` or `--as=NAME`, else None."""
    short, attached = argument[:2], argument[2:]
    if short in SHORT_OPTIONS:
        return SHORT_OPTIONS[short], attached.removeprefix("=") if attached else None
    name, equals, value = argument.partition("=")
    return name, value if equals else None


def capture(
    command: list[str], timeout_s: float | None = None, stderr: int | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Runs kubectl and captures its output. Standard input is left unread for the user's command."""
    return subprocess.run(  # noqa: S603 - no shell is involved
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=stderr,
        timeout=timeout_s,
        check=False,
    )


def note(text: str) -> None:
    """Prints a message of the plugin to standard error."""
    print(f"kubectl weaveipam: {text}", file=sys.stderr, flush=True)


# weaveipam.kubectl.downloads

def writes_file(words: list[str]) -> bool:
    """Returns whether the positional arguments name a local file for a backup or a support bundle."""
    if words[:-1] == ["backup"] and words[-1] in {"create", "restore"}:
        return False
    is_output = words[:-1] in (["backup"], ["backup", "create"], ["support-bundle"])
    return is_output and words[-1] not in {"-", ""}


def download(command: list[str], path: Path, *, is_backup: bool = False) -> int:
    """Replaces a local file with the output of a command, unless the command fails."""
    result = capture(command)
    if result.returncode != 0:
        return result.returncode
    if is_backup and _cluster_of(result.stdout) is None:
        raise PluginError(f"the backup arrived incomplete, so {path} is unchanged. Repeat the command")
    if path.exists() and not path.is_file():  # a pipe or a device must not be replaced
        path.write_bytes(result.stdout)
        return 0
    earlier = _cluster_of(path.read_bytes()) if is_backup and path.exists() else None
    if earlier is not None and earlier != _cluster_of(result.stdout):
        raise PluginError(
            f"{path} is the backup of another cluster ({earlier}), so it was not overwritten. "
            "Move it, or choose another file"
        )
    with tempfile.TemporaryDirectory(dir=path.resolve().parent) as directory:
        draft = Path(directory, "draft")
        draft.touch(mode=0o600)
        with draft.open("wb") as file:
            file.write(result.stdout)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path.resolve())
    note(f"wrote {path}")
    return 0


def _cluster_of(backup: bytes) -> str | None:
    """Returns the cluster ID in a backup, or None if the data is not a complete backup."""
    try:
        return str(json.loads(backup)["cluster_id"])
    except (ValueError, KeyError, TypeError):
        return None


# weaveipam.kubectl.pods

PROBE_TIMEOUT_S, PROBES_MAX = 5.0, 3
"""The timeout in seconds for checking that a pod responds, and the maximum number of pods to check."""

_POD_TEMPLATE = (
    "{range .items[*]}{.spec.nodeName},{.metadata.name},{.metadata.deletionTimestamp},"
    '{.status.conditions[?(@.type=="Ready")].status},'
    '{.status.containerStatuses[?(@.name=="weaveipam")].state.running.startedAt}{"\\n"}{end}'
)


class Pod(NamedTuple):
    """A daemon pod whose container is running."""

    node: str
    name: str
    is_ready: bool


def choose_pod(invocation: Invocation) -> Pod:
    """
    Returns the pod on the node in `--node`, or else the first ready pod that responds.

    If no pod is ready, any running pod is used. The last candidate is returned without being probed.

    Raises:
        PluginError: the pods cannot be listed, or none is running.
    """
    pods = running_pods(invocation)
    if not pods:
        where = f" on node {invocation.node}" if invocation.node else ""
        raise PluginError(
            f"no weaveipam daemon is running{where} in namespace {invocation.namespace}. To list the pods: "
            f"kubectl -n {invocation.namespace} get pods -l app.kubernetes.io/name=weaveipam -o wide",
            EXIT_UNREACHABLE,
        )
    ready = [pod for pod in pods if pod.is_ready]
    *probed, last = (ready or pods)[: PROBES_MAX + 1]
    # Kubernetes shows a pod as ready for up to a minute after its node has lost power.
    chosen = next((pod for pod in probed if _responds(invocation, pod)), last)
    if not ready and not invocation.node:
        note(f"no daemon pod is ready, so this runs on {chosen.node}")
    return chosen


def running_pods(invocation: Invocation) -> list[Pod]:
    """Returns the running daemon pods, sorted by node so that consecutive commands reach the same daemon."""
    command = invocation.kubectl("get", "pods", "--selector=app.kubernetes.io/name=weaveipam")
    if invocation.node:
        command.append(f"--field-selector=spec.nodeName={invocation.node}")
    result = capture([*command, f"--output=jsonpath={_POD_TEMPLATE}"])
    if result.returncode != 0:
        raise PluginError("kubectl cannot list the daemon pods", EXIT_UNREACHABLE)
    rows = [line.split(",") for line in result.stdout.decode().splitlines()]
    return sorted(
        Pod(node, name, ready == "True" and not deleted)
        for node, name, deleted, ready, started in rows
        if started
    )


def _responds(invocation: Invocation, pod: Pod) -> bool:
    with suppress(subprocess.TimeoutExpired):
        if capture(invocation.in_pod(pod.name, "true"), PROBE_TIMEOUT_S, subprocess.DEVNULL).returncode == 0:
            return True
    note(f"cannot run commands on {pod.node}; trying the next node")
    return False


# weaveipam.kubectl.ui

_UI_SCRIPT = "trap 'exit 1' CHLD; weaveipam ui & read _; kill $!; wait"
"""A shell script that runs the web UI until standard input closes, as `kubectl exec` forwards no signals."""


def open_ui(invocation: Invocation, pod: Pod) -> int:
    """Runs `weaveipam ui` in the pod, and forwards a local port to it until the user interrupts."""
    options = re.fullmatch(r"ui(?: --port[ =](\d+))?", " ".join(invocation.arguments))
    if options is None:
        raise PluginError("the only option of ui is --port N", EXIT_USAGE)
    with _spawn(invocation.in_pod(pod.name, "sh", "-c", _UI_SCRIPT, flags=("--stdin",))) as server:
        ui_url = re.match(r"http://127\.0\.0\.1:(\d+)(/\S+)", server.readline())
        if ui_url is None:
            raise PluginError(f"cannot start the web UI on {pod.node}")
        ports = f"{int(options[1] or 0) or ''}:{ui_url[1]}"
        with _spawn(invocation.kubectl("port-forward", "--address=127.0.0.1", pod.name, ports)) as forwarder:
            forwarded = re.search(r"127\.0\.0\.1:\d+", forwarder.readline())
            if forwarded is None:
                raise PluginError(f"cannot forward a port to {pod.node}")
            url = f"http://{forwarded[0]}{ui_url[2]}"
            print(url, flush=True)
            note("this address works once. Press Ctrl-C to stop")
            # Without a display, a text-mode browser would start and use up the single-use URL.
            if sys.platform == "darwin" or {"DISPLAY", "WAYLAND_DISPLAY", "BROWSER"} & os.environ.keys():
                webbrowser.open(url)
            for _ in forwarder:  # kubectl prints a line for each connection
                pass
    raise PluginError(f"the connection to {pod.node} was lost. Run the command again")


@contextmanager
def _spawn(command: list[str]) -> Iterator[IO[str]]:
    """Runs kubectl for the duration of the `with` block, and yields its standard output."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:  # noqa: S603 - no shell is involved
        assert process.stdout is not None
        try:
            yield process.stdout
        finally:
            process.terminate()


# weaveipam.kubectl.main

HELP = """\
Usage: kubectl weaveipam [OPTIONS] COMMAND [ARGS]...

  Run a weaveipam command in a ready daemon pod, with your standard input and its exit status.

Options:
  --node NAME           Use the daemon on this node. Put it before COMMAND, because some
                        commands have their own --node.
  --context NAME        The kubeconfig context.
  --kubeconfig FILE     The kubeconfig file.
  -n, --namespace NAME  The namespace of the daemons. Default: kube-system. Put it before
                        COMMAND too.

The other global options of kubectl also work, such as --as and --request-timeout.
To list them: kubectl options

These commands use your workstation:
  ui [--port N]          Open the web UI in your browser.
  backup [FILE]          Write a backup to FILE.
  backup restore FILE    Restore the backup in FILE.
  support-bundle [FILE]  Write a support bundle to FILE.

All other file names refer to the pod. To pass a local file, use: - < FILE
To list all commands: kubectl weaveipam help
"""


def run(invocation: Invocation) -> int:
    """
    Runs the user's command in a daemon pod, and returns its exit status.

    For most commands, kubectl replaces this process, so the function does not return. Raises PluginError or
    OSError.
    """
    words, pod = invocation.words, choose_pod(invocation)
    command = [*PROGRAM, *invocation.arguments]
    if words == ["help"]:
        command = [*PROGRAM, "--help"]
    elif {"-h", "--help"} & {*invocation.arguments}:
        pass
    elif words == ["ui"]:
        return open_ui(invocation, pod)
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
        # A terminal would alter redirected output, and a pager needs the keyboard.
        flags = ("--stdin", "--tty") if os.isatty(1) and os.isatty(2) else ()
    return os.execvp("kubectl", invocation.in_pod(pod.name, *command, flags=flags))  # noqa: S606, S607 - kubectl on PATH


def main() -> int:
    """Runs `kubectl-weaveipam`, and returns its exit status."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        invocation = parse(sys.argv[1:])
        if invocation.arguments in ([], ["-h"], ["--help"]):
            print(HELP, end="")
            return 0
        return run(invocation)
    except PluginError as error:
        note(str(error))
        return error.status
    except OSError as error:
        note(f"{error.filename or 'kubectl'}: {error.strerror}")
        return EXIT_FAILED
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
