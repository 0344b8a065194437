"""Decoding the text files that users provide."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weaveipam.core.protocol.text import decode_text, decode_utf8

TEXT = "name = 'Zürich'\nbind = 1\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_encodings_and_line_ends(encoding: str, end: str) -> None:
    """The encoding and the line ends of a file do not change its text."""
    assert TEXT == decode_text(TEXT.replace("\n", end).encode(encoding))


def test_utf16_is_refused_for_formats_in_utf8() -> None:
    """A UTF-8 format rejects UTF-16, naming the encoding, and ignores a UTF-8 byte-order mark."""
    assert TEXT == decode_utf8(TEXT.encode("utf-8-sig"))
    with pytest.raises(ValueError, match="the file is UTF-16: save it as UTF-8"):
        decode_utf8(TEXT.encode("utf-16"))


@pytest.mark.parametrize("decode", [decode_text, decode_utf8])
def test_another_encoding_is_refused(decode: type) -> None:
    """The error for another encoding names the line, but not the byte, which may be part of a secret."""
    with pytest.raises(ValueError, match=r"^line 2: not UTF-8; save the file as UTF-8$"):
        decode(("# a\r" + TEXT).encode("cp1252"))


@given(st.binary())
def test_any_bytes_are_text_or_refused(content: bytes) -> None:
    """Any bytes are either decoded or rejected. In lenient mode, only damaged UTF-16 is rejected."""
    try:
        assert "\r" not in decode_text(content, lenient=True)
    except ValueError as error:
        assert "save it as UTF-8" in str(error)  # noqa: PT017 - both outcomes are right


@given(st.text().filter(lambda text: not text.startswith("\ufeff")))
def test_any_text_in_utf8_is_read(text: str) -> None:
    """UTF-8 is never mistaken for another encoding."""
    assert text.replace("\r\n", "\n").replace("\r", "\n") == decode_text(text.encode())
