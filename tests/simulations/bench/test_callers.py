"""The program that calls CNI plugins as a container runtime does."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from simulations.bench.callers import SOURCE, CallError, Program, build, write_config

pytest.importorskip("ziglang", reason="the C compiler of PyPI's ziglang is not installed")


@pytest.mark.nightly
def test_each_call_is_made_and_timed(tmp_path: Path) -> None:
    """Each call has its own container ID and the configuration on standard input. A refusal is an error."""
    shell = shutil.which("sh")
    assert shell is not None
    script = tmp_path / "plugin"
    script.write_text(
        f'#!{shell}\ncat > "{tmp_path}/$CNI_CONTAINERID"\n[ "$CNI_COMMAND" = ADD ] || echo no >&2\n'
    )
    script.write_text(script.read_text() + '[ "$CNI_COMMAND" = ADD ]\n')
    script.chmod(0o755)
    config = write_config(tmp_path / "config", {"type": "x"})
    program = Program(script, config, build(SOURCE, tmp_path / "callers"))

    spell = program.call("ADD", 5, 12, concurrency=4)

    assert len(spell.seconds) == 12
    assert 0 < max(spell.seconds) <= spell.wall_s
    assert {path.name for path in tmp_path.glob("bench-*")} == {f"bench-{number}" for number in range(5, 17)}
    assert (tmp_path / "bench-5").read_text() == config.read_text()
    with pytest.raises(CallError, match="plugin DEL failed; its output ends with: no"):
        program.call("DEL", 0, 1)
