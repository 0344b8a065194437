"""Keys, their ids, and the format of the key ring file."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.protocol.keyring import (
    KEYS_MAX,
    PLAIN,
    UNSEALED,
    Key,
    KeyRing,
    format_keyring,
    parse_key,
    parse_keyring,
)
from weaveipam.errors import ConfigError

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
KEYS = st.lists(
    st.one_of(
        st.binary(min_size=16, max_size=16).map(Key),
        st.binary(min_size=32, max_size=32).map(Key),
        st.just(PLAIN),
    ),
    min_size=1,
    max_size=KEYS_MAX,
    unique_by=lambda key: key.id,
)


@given(KEYS)
def test_text_round_trip(keys: list[Key]) -> None:
    """Writing and reading a key ring gives the same keys in the same order."""
    assert KeyRing(tuple(keys)) == parse_keyring(format_keyring(keys))


def test_comments_and_blank_lines_are_ignored() -> None:
    """Comments and blank lines are ignored, and a repeated key counts once."""
    text = f"# ours\n\n  {OLD.text}   # since May\r\nplain # for now\n{OLD.text}\n"

    assert KeyRing((OLD, PLAIN)) == parse_keyring(text)


def test_an_id_is_not_part_of_the_key() -> None:
    """A key's id has six hexadecimal digits, differs from key to key, and is not part of the key."""
    assert ("plain", False) == (PLAIN.id, OLD.id == NEW.id)
    for key in (OLD, NEW):
        assert key.tag == bytes.fromhex(key.id)
        assert len(key.tag) == 3
        assert key.tag not in key.secret


def test_a_key_is_not_shown() -> None:
    """The text form of a key, and of a ring, has only ids."""
    assert f"KeyRing(keys=(Key({OLD.id}), Key(plain)))" == repr(KeyRing((OLD, PLAIN)))


@pytest.mark.parametrize("length", [1, 15, 17, 24, 31, 33, 64])
def test_other_lengths_are_refused(length: int) -> None:
    """A key is rejected unless it has 16 or 32 bytes."""
    with pytest.raises(ConfigError, match=f"16 or 32 bytes, not {length}"):
        Key(bytes(length))


@pytest.mark.parametrize(
    "line",
    ["", "secret", "AAAA", "!!!!", "Plain", OLD.text + "=", OLD.text[:-3], "é", OLD.text + " " + NEW.text],
)
def test_invalid_keys_are_refused(line: str) -> None:
    """An invalid key is rejected without repeating its text, which may be half a key."""
    with pytest.raises(ConfigError) as caught:
        parse_key(line)
    assert not line or line not in str(caught.value)


def test_a_wrong_line_is_named() -> None:
    """The error names the wrong line."""
    with pytest.raises(ConfigError, match="line 3: a key has"):
        parse_keyring(f"# ours\n{OLD.text}\nnonsense\n")


def test_an_empty_file_is_refused() -> None:
    """An empty file is rejected. To accept unencrypted packets, the file must have the word `plain`."""
    with pytest.raises(ConfigError, match="it has no key"):
        parse_keyring("# nothing yet\n")


def test_the_number_of_keys_is_limited() -> None:
    """Too many keys are rejected, and so are two keys with one id, which packets could not tell apart."""
    many = tuple(Key(bytes((number,)) * 16) for number in range(KEYS_MAX + 1))
    with pytest.raises(ConfigError, match="not 17"):
        KeyRing(many)
    with pytest.raises(ConfigError, match=f"two keys have the id {OLD.id}"):
        KeyRing((OLD, OLD))


def test_rotation() -> None:
    """Adding, using and removing a key rotates from one key to the next. Each step can be repeated."""
    both = KeyRing((OLD,)).adding(NEW)
    assert (OLD, NEW) == both.keys
    assert both == both.adding(NEW)
    changed = both.using(NEW.id)
    assert NEW == changed.used
    assert changed == changed.using(NEW.id)
    assert KeyRing((NEW,)) == changed.removing(OLD.id) == changed.removing(OLD.id).removing(OLD.id)


def test_the_key_in_use_cannot_be_removed() -> None:
    """The key in use cannot be removed, and a daemon cannot use a key that it does not have."""
    with pytest.raises(ConfigError, match="choose another key first"):
        KeyRing((OLD, NEW)).removing(OLD.id)
    with pytest.raises(ConfigError, match=f"no key {NEW.id}.*there are {OLD.id}, plain"):
        KeyRing((OLD, PLAIN)).using(NEW.id)


def test_plain_counts_as_a_key() -> None:
    """`plain` counts as a key, so a cluster gets its first key in the same steps as any later key."""
    first = UNSEALED.adding(NEW)

    assert (PLAIN, NEW) == first.keys
    assert KeyRing((NEW,)) == first.using(NEW.id).removing("plain")
