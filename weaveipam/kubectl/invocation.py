"""Parses the plugin's command line, and runs kubectl with the user's global options."""

from __future__ import annotations

import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from itertools import islice

EXIT_FAILED, EXIT_USAGE, EXIT_UNREACHABLE, EXIT_INTERRUPTED = 1, 2, 3, 130
DEFAULT_NAMESPACE = "kube-system"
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
    "--namespace": {"allocations", "controller", "describe", "fill", "idle-names"},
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

    namespace: str = DEFAULT_NAMESPACE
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

    def arguments_after(self, words: int) -> list[str]:
        """Returns the arguments without the first positional ones, which name the command."""
        return [text for index, text in enumerate(self.arguments) if index not in self.positions[:words]]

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
        return [*_find_kubectl(), f"--namespace={self.namespace}", *self.kubectl_options, *arguments]

    def in_pod(self, pod: str, *command: str, flags: tuple[str, ...] = ()) -> list[str]:
        """Returns the kubectl command line that runs `command` in the daemon container of a pod."""
        return self.kubectl("exec", *flags, pod, "--container=weaveipam", "--", *command)

    def with_stream(self, word: int) -> list[str]:
        """Returns the weaveipam command line, with `-` in place of the file name in `words[word]`."""
        at = self.positions[word]
        return [*PROGRAM, *self.arguments[:at], "-", *self.arguments[at + 1 :]]


def _find_kubectl() -> list[str]:
    """Returns the command for kubectl. Some distributions start plugins without having it on the PATH."""
    program = next(filter(shutil.which, ("kubectl", "microk8s", "k0s", "k3s")), "kubectl")
    return [program] if program == "kubectl" else [program, "kubectl"]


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
        elif is_for_command:
            invocation.arguments += [name, *islice(rest, 1)] if value is None else [f"{name}={value}"]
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
    command: list[str], timeout_s: float | None = None, stderr: int | None = None, stdin: bytes = b""
) -> subprocess.CompletedProcess[bytes]:
    """Runs kubectl and captures its output. Our standard input is left unread for the user's command."""
    return subprocess.run(  # noqa: S603 - no shell is involved
        command,
        input=stdin,
        stdout=subprocess.PIPE,
        stderr=stderr,
        timeout=timeout_s,
        check=False,
    )


def printable(text: str) -> str:
    """Escapes control characters, so that text from a cluster's objects cannot control the terminal."""
    return "".join(it if it.isprintable() else it.encode("unicode_escape").decode() for it in text)


def note(text: str) -> None:
    """Prints a message of the plugin to standard error."""
    print(*map(printable, f"kubectl weaveipam: {text}".split("\n")), sep="\n", file=sys.stderr, flush=True)
