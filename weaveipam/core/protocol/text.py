"""
Decodes text files of users, whatever program saved them.

All readers of such files use this module. Windows programs write a byte-order mark or UTF-16, and old ones
end lines with CR.
"""

from __future__ import annotations

import codecs

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def decode_text(content: bytes, *, lenient: bool = False) -> str:
    r"""
    The text of a file, without its byte-order mark, and with every line ended by `\n`.

    Args:
        content: All of the file: UTF-8, or UTF-16 with a byte-order mark.
        lenient: Keep bytes that are not UTF-8 as lone surrogates, for formats that are read line by line.

    Raises:
        ValueError: it is no text; names the line and what to do.
    """
    if content.startswith(_UTF16_MARKS):
        try:
            return _lines(content.decode("utf-16"))
        except UnicodeDecodeError:
            raise ValueError("the file is damaged UTF-16: save it as UTF-8") from None
    body = content.removeprefix(codecs.BOM_UTF8)
    try:
        return _lines(body.decode("utf-8", "surrogateescape" if lenient else "strict"))
    except UnicodeDecodeError as error:
        line = _lines(body[: error.start].decode("utf-8")).count("\n") + 1
        # Without the byte: it may be part of a key.
        raise ValueError(f"line {line}: not UTF-8; save the file as UTF-8") from None


def decode_utf8(content: bytes) -> str:
    """
    As `decode_text`, for formats that only allow UTF-8, such as TOML and JSON.

    Raises:
        ValueError: Names the encoding or the line, and what to do.
    """
    if content.startswith(_UTF16_MARKS):
        raise ValueError("the file is UTF-16: save it as UTF-8")
    return decode_text(content)


def _lines(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text
