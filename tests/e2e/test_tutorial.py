"""Each command of docs/tutorial.md works in one shell, and prints what the page shows."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S

PAGE = Path(__file__).parents[2] / "docs" / "tutorial.md"
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
END = "the command has ended"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not Path(sys.prefix, "bin/activate").exists(), reason="needs a virtual environment"),
]


class Shell:
    """The reader's shell. It ends if a command fails."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, commands: str) -> str:
        """The standard output of the commands."""
        assert self._process.stdin
        assert self._process.stdout
        print(commands, f"echo {END}", sep="\n", file=self._process.stdin, flush=True)
        output = ""
        for line in self._process.stdout:
            if line == f"{END}\n":
                return output
            output += line
        pytest.fail(f"this has failed: {commands}\n{output}")


@pytest.fixture
def shell(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """A shell in a checkout whose `.venv` is that of the tests."""
    checkout = tmp_path_factory.mktemp("t")  # a short name, because sockets are below it
    (checkout / ".venv").symlink_to(sys.prefix)
    environ = {"PATH": os.defpath, "HOME": str(checkout), "TMPDIR": str(checkout)}
    pipe = subprocess.PIPE
    with subprocess.Popen(
        ["bash", "-e"], cwd=checkout, env=environ, stdin=pipe, stdout=pipe, text=True, start_new_session=True
    ) as process:
        yield Shell(process)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def timeless(text: str) -> str:
    """The text without the times in it."""
    return re.sub(r"\d{4}-\S+Z", "TIME", text)


def compare(shell: Shell, command: str, shown: str) -> None:
    """Run a command. `...` stands for the rest of its output. `pools` and `status` may need time."""
    shown, more, _ = timeless(shown).partition("...\n")
    length = len(shown) if more else None
    wait_until(
        lambda: timeless(shell.run(command))[:length],
        f"`{command}` prints {shown!r}",
        accept=lambda output: output == shown,
        timeout_s=PATIENCE_S if command.endswith((" pools", " status")) else 0,
        pause_s=1,
    )


def serve_page(shell: Shell, command: str) -> None:
    """Run a command that serves the web UI until it is ended. Other tests open the web UI in a browser."""
    address = shell.run(f"coproc UI {{ exec {command}; }}; head -n 1 <&${{UI[0]}}").strip()
    assert re.fullmatch(r"http://127\.0\.0\.1:\d+/#token=\S+", address)
    shell.run("kill $UI_PID")


def test_every_command_prints_what_the_page_shows(shell: Shell) -> None:
    """Each command prints what the tutorial shows, apart from the ports."""
    text = PAGE.read_text()
    for port in ("7001", "7002", "7003"):
        text = text.replace(f":{port}", f":{free_port()}")
    blocks = BLOCK.findall(text)
    assert len(blocks) > 10

    for language, block in blocks:
        if language == "console":
            for step in block.split("$ ")[1:]:
                compare(shell, *step.split("\n", 1))
        elif block.endswith(" ui\n"):
            serve_page(shell, block.strip())
        else:
            shell.run(block)

    assert shell.run('ls "$TMPDIR"; jobs') == ""
