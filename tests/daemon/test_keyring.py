"""The key ring file and its changes, on a real disk."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from weaveipam.core.protocol.keyring import PLAIN, Key, KeyRing
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.settings import Keyring, SetKeyring
from weaveipam.daemon.keyring import FILE_BYTES_MAX, KeyringEditor, KeyringFile
from weaveipam.errors import ConfigError

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))


class Node:
    """Records the key rings that it gets."""

    def __init__(self) -> None:
        self.rings: list[KeyRing] = []

    async def ask(self, request: Request) -> Response:
        """Accepts each key ring."""
        assert isinstance(request, SetKeyring)
        await asyncio.sleep(0)
        self.rings.append(request.ring)
        return Keyring(())


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path of a key ring file with the key OLD."""
    path = tmp_path / "keys"
    path.touch(0o600)
    path.write_text(f"# ours\n{OLD.text}\n")
    return path


@pytest.fixture
def unwritable(path: Path) -> Path:
    """A key ring file whose name is so long that no temporary file can be created beside it."""
    return path.rename(path.with_name("k" * 250))


def test_what_is_written_is_read(path: Path) -> None:
    """Reading returns the keys that were written. No other file is left."""
    ring = KeyRing((NEW, PLAIN, OLD))
    KeyringFile(path).write(ring)

    assert ring == KeyringFile(path).read()
    assert [path] == list(path.parent.iterdir())


def test_only_the_owner_can_read_what_is_written(path: Path) -> None:
    """Only the owner can read the new file, whatever its earlier mode and the umask are."""
    path.chmod(0o644)
    before = os.umask(0)
    try:
        KeyringFile(path).write(KeyRing((NEW,)))
    finally:
        os.umask(before)

    assert 0o600 == path.stat().st_mode & 0o777


@pytest.mark.parametrize("mode", [0o644, 0o604, 0o602, 0o601])
def test_a_file_open_to_all_is_refused(path: Path, mode: int) -> None:
    """If other users can read the file, it is refused. The message has the command that helps."""
    path.chmod(mode)

    with pytest.raises(ConfigError, match=f"every user can read the key ring {path}. Run chmod 600"):
        KeyringFile(path).read()


def test_a_group_may_read(path: Path) -> None:
    """
    The group may read the file.

    Kubernetes gives a Secret to the group of a pod that does not run as root.
    """
    path.chmod(0o440)

    assert KeyRing((OLD,)) == KeyringFile(path).read()


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"", "it has no key; `weaveipam keyring generate"),
        (b"plain\n\xff", "line 2: not UTF-8"),
        (b"plain\nnonsense\n", "line 2"),
        (b"#" * (FILE_BYTES_MAX + 1), "it has no key"),
    ],
)
def test_what_is_no_ring_is_refused(path: Path, content: bytes, why: str) -> None:
    """An invalid key ring file is rejected with an error that has the file name and the reason."""
    path.write_bytes(content)

    with pytest.raises(ConfigError, match=f"key ring {path}.*{why}"):
        KeyringFile(path).read()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_ring_however_it_was_saved(path: Path, encoding: str) -> None:
    """A byte order mark is not part of the first key."""
    path.write_bytes(f"{OLD.text}\r\nplain\r\n".encode(encoding))

    assert KeyRing((OLD, PLAIN)) == KeyringFile(path).read()


def test_a_missing_file_is_refused(tmp_path: Path) -> None:
    """A missing file is an error, not an empty key ring."""
    with pytest.raises(ConfigError, match="No such file"):
        KeyringFile(tmp_path / "none").read()
    with pytest.raises(ConfigError, match=r"cannot write the key ring.*No such file"):
        KeyringFile(tmp_path / "none" / "keys").write(KeyRing((OLD,)))


def test_a_link_is_followed(path: Path, tmp_path: Path) -> None:
    """Writing replaces the target of a symbolic link, and keeps the link."""
    link = tmp_path / "link"
    link.symlink_to(path)
    KeyringFile(link).write(KeyRing((NEW,)))

    assert link.is_symlink()
    assert KeyRing((NEW,)) == KeyringFile(path).read()


async def test_a_rotation(path: Path) -> None:
    """
    Each change is written to the file and passed to the node.

    This includes repeats that change nothing.
    """
    node, file = Node(), KeyringFile(path)
    editor = KeyringEditor(file, node.ask)
    for answer in (
        await editor.add(f"  {NEW.text}  # {NEW.id}\n"),
        await editor.add(NEW.text),
        await editor.use(NEW.id),
        await editor.remove(OLD.id),
    ):
        assert isinstance(answer, Keyring)

    assert [(OLD, NEW), (OLD, NEW), (NEW, OLD), (NEW,)] == [ring.keys for ring in node.rings]
    assert KeyRing((NEW,)) == file.read()


async def test_a_refused_change_changes_nothing(path: Path) -> None:
    """A rejected change reports the reason, and changes the keys of neither the file nor the node."""
    node, file = Node(), KeyringFile(path)
    editor = KeyringEditor(file, node.ask)

    refusals = [await editor.add("nonsense"), await editor.use("nobody"), await editor.remove(OLD.id)]
    for refusal in refusals:
        assert isinstance(refusal, Refusal)
        assert Reason.INVALID is refusal.reason
    assert KeyRing((OLD,)) == file.read()
    assert [] == node.rings


async def test_what_cannot_be_written_is_not_used(unwritable: Path) -> None:
    """If the file cannot be written, the node does not get the new keys."""
    node = Node()
    answer = await KeyringEditor(KeyringFile(unwritable), node.ask).add(NEW.text)

    assert isinstance(answer, Refusal)
    assert [] == node.rings


async def test_reload(path: Path) -> None:
    """The node gets keys that another program has written when it is told to reload."""
    node, file = Node(), KeyringFile(path)
    editor = KeyringEditor(file, node.ask)
    file.write(KeyRing((NEW, OLD)))
    await editor.reload()

    assert [KeyRing((NEW, OLD))] == node.rings


async def test_changes_take_turns(path: Path) -> None:
    """Simultaneous changes are made one after the other, and none is lost."""
    node, file = Node(), KeyringFile(path)
    editor = KeyringEditor(file, node.ask)
    more = [Key(bytes((number,)) * 16) for number in range(8)]
    await asyncio.gather(*(editor.add(key.text) for key in more))

    assert {OLD, *more} == set(file.read().keys)
    assert [len(ring.keys) for ring in node.rings] == list(range(2, 10))


async def test_without_a_file_nothing_changes() -> None:
    """If the keys come from Kubernetes, changes are refused, and the message names the right command."""
    node = Node()
    answer = await KeyringEditor(None, node.ask).add(NEW.text)

    assert isinstance(answer, Refusal)
    assert "keyring rotate" in answer.detail
    assert [] == node.rings
