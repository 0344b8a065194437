"""
Decodes the text files that users supply, whichever editor saved them.

Windows programs may write a byte-order mark or UTF-16, and old programs end lines with CR. Use this module to
read any user-supplied file.
"""

from __future__ import annotations

import codecs

_UTF16_MARKS = (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)


def decode_text(content: bytes, *, lenient: bool = False) -> str:
    r"""
    Decodes a file, removes its byte-order mark, and normalizes its line endings to `\n`.

    Args:
        content: The whole file, in UTF-8, or in UTF-16 with a byte-order mark.
        lenient: Whether to keep invalid UTF-8 bytes as lone surrogates, for formats that are read line by
            line.

    Raises:
        ValueError: The file is not valid text. The message says where, and what to do.
    """
    if content.startswith(_UTF16_MARKS):
        try:
            return _normalize_newlines(content.decode("utf-16"))
        except UnicodeDecodeError:
            raise ValueError("the file is damaged UTF-16: save it as UTF-8") from None
    body = content.removeprefix(codecs.BOM_UTF8)
    try:
        return _normalize_newlines(body.decode("utf-8", "surrogateescape" if lenient else "strict"))
    except UnicodeDecodeError as error:
        line = _normalize_newlines(body[: error.start].decode("utf-8")).count("\n") + 1
        # Do not quote the invalid byte, because it may be part of a secret key.
        raise ValueError(f"line {line}: not UTF-8; save the file as UTF-8") from None


def decode_utf8(content: bytes) -> str:
    """
    Decodes a file like `decode_text`, for formats that allow only UTF-8, such as TOML and JSON.

    Raises:
        ValueError: The file is not UTF-8. The message gives the encoding or the line, and says what to do.
    """
    if content.startswith(_UTF16_MARKS):
        raise ValueError("the file is UTF-16: save it as UTF-8")
    return decode_text(content)


def _normalize_newlines(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text
