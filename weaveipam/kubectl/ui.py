"""Opens the web UI of a daemon pod in the workstation's browser."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import webbrowser
from collections.abc import Iterator
from contextlib import contextmanager
from typing import IO

from weaveipam.kubectl.invocation import (
    EXIT_USAGE,
    Invocation,
    PluginError,
    note,
)
from weaveipam.kubectl.pods import Pod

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
