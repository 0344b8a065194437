"""
Parses a plain-text list of addresses that are in use, with one address and an optional key per line.

Spreadsheet exports are accepted too: CSV files with commas, semicolons or tabs, and optionally a header row.
Lines above the header, such as the name of the spreadsheet, are called title lines.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from ring.address import Family, format_address, parse_address
from weaveipam.core.protocol.text import decode_text
from weaveipam.core.protocol.values import ADDRESSES_MAX
from weaveipam.integrations.migration.entries import (
    Address,
    Fault,
    Findings,
    FreeRow,
    SourceEntry,
    quote_short,
)
from weaveipam.integrations.migration.headings import Columns, columns_of, is_free_word, name_in

PREFIX = "imported/"
"""The prefix of the keys that are generated for addresses without a key."""

_FIELDS_MAX = 2
_LENGTHS = tuple(map(str, range(Family.V6.bits + 1)))
_CELLS = re.compile(r"""(?:"[^"]*"|[^\s,;"]*)\s*([,;])|"[^"]*"$""")
"""Matches the first cell of a CSV line, and captures the separator after it."""
_OPEN_QUOTE = re.compile(r'(?:^|[,;\t]) *"(?:[^"]|"")*$')
"""Matches a quoted cell that continues on the next line."""
_WORDS = re.compile(r'"([^"]+)"(?!\S)|(\S+)')
_SEPARATOR_LINE = re.compile(r'"?sep=.?"?\s*', re.IGNORECASE)
"""Matches the `sep=` line with which Excel declares the separator."""
_HEADING_GAP = re.compile(r"\s+(?!\s*ad?dr)|(?<![pP46\s])\s+", re.IGNORECASE)
"""Matches the whitespace between column headings, but not the space within `IP address`."""
_DOTTED = re.compile(r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}(?:/[0-9]+)?")
_COMMENT_OF_WORDS = re.compile(r'"[^"]*"|(?<!\S)#(?!\d)|#(?=\s)')
_COMMENT_OF_CELLS = re.compile(r'"[^"]*"|(?<![^\s,;"])#(?!\S)')
"""
Matches the `#` that starts a comment in a CSV line, as `_COMMENT_OF_WORDS` does in other lines.

Both patterns also match quoted strings, so that a `#` inside quotes is skipped. In CSV, a `#` with text
attached is not a comment, because spreadsheets write `Printer #A` without quotes.
"""
_TAB_COMMENT = re.compile(r"\t *#(?!\d).*")
_TITLES_MAX = 20
"""The most title lines that can precede the header."""
_TOKENS = re.compile(r'[^\s,;"()]+')
_SINGLE_CELL = re.compile(r'[\s,;]*+(?:"[^"]*"|[^\t,;]+)[\s,;]*')
_NO_HOSTS = re.compile(r'"?No hosts"?[\s,;]*')
"""Matches the row that phpIPAM exports for an empty subnet."""
_PLACEHOLDER = re.compile(r"(?:[vV][46]|[^\d:])*")
"""Matches a cell such as `N/A`, `-` or `DHCPv6`, which cannot be a mistyped address."""
_NAME_COLUMNS = "name the columns in the first line, such as ipv4,ipv6,name"


class _Header(NamedTuple):
    """The header row of a table, and its location for messages."""

    where: str
    columns: Columns
    separator: str
    """The cell separator, or empty if whitespace separates the cells."""

    def is_needed_for(self, line: str) -> bool:
        """Returns whether a row needs the header, because it is more than one address and key on one line."""
        if self.separator and _OPEN_QUOTE.search(line):
            return True
        return (
            len(self.columns.addresses) != 1 or bool(self.columns.ignored) or self.columns.state is not None
        )

    @property
    def is_key_first(self) -> bool:
        """Whether the key's column comes before all address columns."""
        key = self.columns.key
        return key is not None and all(key < index for index in self.columns.addresses)


def read_list(text: bytes, name: str, on_line: Callable[[], None] = lambda: None) -> Findings:
    """
    Parses an address list. Empty lines, and comments that start with `# `, are ignored.

    A line is `ADDRESS`, `ADDRESS KEY` or `KEY ADDRESS`, separated by spaces, tabs, a comma or a semicolon.
    Several lines can have the same key. An address with a prefix length stands for the whole block if all its
    host bits are zero. Otherwise the prefix length is ignored.

    Below a header, a line can have several addresses, as well as other columns, which the result lists in
    `facts["ignored_columns"]`. Title lines are skipped, and listed in `facts["skipped_title_lines"]`.
    Rows that mark their addresses as free are listed in `free`.

    Args:
        text: The file's content, in an encoding that `decode_text` supports.
        name: The file's name, for messages.
        on_line: Called for each line, to report the progress.
    """
    try:
        numbered = list(enumerate(decode_text(text, lenient=True).split("\n"), 1))
    except ValueError as error:
        return Findings((), (Fault(name, str(error)),))
    titles = _find_titles([(number, line) for number, line in numbered if _has_content(line)])
    lines = iter(numbered)
    entries: list[SourceEntry | FreeRow] = []
    faults: list[Fault] = []
    header: _Header | None = None
    for number, line in lines:
        on_line()
        where = f"{name}:{number}"
        if line.lstrip().startswith("#") or _SEPARATOR_LINE.fullmatch(line):
            continue
        try:
            if number in titles:
                _check_title(line)
            elif not entries and (candidate := _parse_header(where, line)):
                header = candidate
            elif header and header.is_needed_for(line):
                entries += _parse_row(where, header, line, (following for _, following in lines))
            else:
                fields = _split_fields(line, header.separator if header else "")
                if fields:
                    is_key_first = header is not None and header.is_key_first
                    entries += _parse_pair(where, fields, is_key_first=is_key_first)
        except ValueError as error:
            faults.append(Fault(where, str(error)))
    # This may not be an address list at all, but for example JSON on a single line.
    if header and not entries and not faults:
        why = "no line below this one has an address; write ADDRESS KEY on each line"
        faults.append(Fault(header.where, why))
    facts = {
        "ignored_columns": ", ".join(map(quote_short, header.columns.ignored)) if header else "",
        "skipped_title_lines": ", ".join(map(str, sorted(titles))),
    }
    return Findings(
        tuple(entry for entry in entries if isinstance(entry, SourceEntry)),
        tuple(faults),
        {fact: value for fact, value in facts.items() if value},
        tuple(entry for entry in entries if isinstance(entry, FreeRow)),
    )


def _has_content(line: str) -> bool:
    is_comment = line.lstrip().startswith("#") or _SEPARATOR_LINE.fullmatch(line)
    return not is_comment and _TOKENS.search(line) is not None


def _find_titles(lines: Sequence[tuple[int, str]]) -> set[int]:
    """Returns the line numbers of the titles above the header, and of repeated headers and their titles."""
    header = _find_header([line for _, line in lines[: _TITLES_MAX + 1]])
    if header is None:
        return set()
    titles = {number for number, _ in lines[:header]}
    section_title: list[int] = []
    for number, line in lines[header + 1 :]:
        if line == lines[header][1]:  # an export of several subnets has one section per subnet
            titles.update(section_title, [number])
            section_title = []
        elif _NO_HOSTS.fullmatch(line):
            titles.add(number)
        elif _SINGLE_CELL.fullmatch(line) and not _mentions_host(line):
            section_title.append(number)
        else:
            section_title = []
    return titles


def _find_header(lines: Sequence[str]) -> int | None:
    """
    Returns the index of the header line, or None if there is no header.

    A title such as `IP addresses` can look like a header too, so the candidate with the most columns wins.
    """
    # `hosts` counts the lines with a host address so far. A candidate with a separator beats one without.
    best, best_width, hosts = None, (False, 0), 0
    for index, line in enumerate(lines):
        if candidate := _parse_header("", line):
            if 2 * hosts > index:  # the lines above are a list without a header
                break
            width = bool(candidate.separator), sum(map(bool, candidate.columns.names))
            if width > best_width:
                best, best_width = index, width
        elif _mentions_host(line):
            if best is not None:
                break
            hosts += 1
    return best


def _mentions_host(line: str) -> bool:
    """Returns whether a line contains a host address, as opposed to a subnet."""
    return any(_is_address(token) and not _is_subnet(token) for token in _TOKENS.findall(line))


def _is_subnet(text: str) -> bool:
    family, address = read_address(text)
    size = 1 << (family.bits - int(text.partition("/")[2] or family.bits))
    return size > 1 and address % size == 0


def _check_title(line: str) -> None:
    """Raises ValueError if a title line could also be an address in use, which must not be lost silently."""
    try:
        is_entry = _mentions_host(line) and bool(_parse_pair("", _split_fields(line) or [""]))
    except ValueError:
        return
    if is_entry:
        raise ValueError(
            f"{quote_short(line.strip())} is above the header, so it was not imported; "
            "move it below the header if the address is in use, or else delete the line"
        )


def _parse_header(where: str, line: str) -> _Header | None:
    """Parses a line as a header. Returns None if it is not one."""
    separator = max("\t;,", key=line.count)
    if separator not in line.partition("#")[0].rstrip():
        separator = ""
    try:
        cells = (
            _parse_cells(iter([line]), separator)
            if separator
            else _HEADING_GAP.split(line.partition("#")[0].strip())
        )
    except ValueError:
        return None
    columns = columns_of(cells)
    return columns and _Header(where, columns, separator)


def _parse_cells(lines: Iterator[str], separator: str) -> list[str]:
    """Parses one CSV row. It consumes additional lines if a quoted cell spans several lines."""
    rows = csv.reader(
        (f"{line}\n" for line in lines), delimiter=separator, skipinitialspace=True, strict=True
    )
    try:
        return [cell.strip() for cell in next(rows)]
    except csv.Error as error:
        what = f"this line and the next {rows.line_num - 1}" if rows.line_num > 1 else "the line"
        raise ValueError(f"{what} cannot be read: {error}. Check the quotes") from None


def _parse_row(
    where: str, header: _Header, line: str, following: Iterator[str]
) -> Sequence[SourceEntry | FreeRow]:
    """Returns the entries for one row of a table that has a header."""
    columns = header.columns
    cells = (
        _parse_cells(chain([line], following), header.separator) if header.separator else _split_fields(line)
    )
    if not any(cells):
        return []
    if not header.separator and len(cells) <= _FIELDS_MAX < len(columns.names):
        # With whitespace as the separator, there is no way to tell which cells are empty, or which words of
        # the header belong together.
        return _parse_pair(where, cells)
    if not columns.addresses:
        raise ValueError(f"several headings in {header.where} mention an address; name the right one ip")
    if any(cells[len(columns.names) :]) and (header.separator or len(columns.names) - 1 in columns.used):
        raise ValueError(f"the line has more cells than {header.where} has headings; check the quotes")
    # Collect the address and key cells. A comment in an unquoted cell ends the row.
    values: dict[int, str] = {}
    for index, cell in enumerate(cells):
        if index in columns.used:
            is_quoted = '"{}"'.format(cell.replace('"', '""')) in line
            values[index] = cell if is_quoted else _without_comment(cell, _COMMENT_OF_CELLS)
            if values[index] != cell:
                break
    texts = [values[index] for index in columns.addresses if values.get(index)]
    if not texts:
        raise ValueError(
            f"the line has no address in the column {quote_short(columns.names[columns.addresses[0]])}"
        )
    texts = [text for text in texts if not _PLACEHOLDER.fullmatch(text)] or texts
    key = "" if columns.key is None else values.get(columns.key, "")
    if columns.says_free(cells, key):
        return [FreeRow(where, " ".join(texts), columns.name_of(key))]
    return _entries(where, texts, columns.name_of(key))


def _split_fields(line: str, separator: str = "") -> list[str]:
    """
    Splits a line into cells or words, and drops its comment.

    Args:
        line: One line of the list.
        separator: The header's separator. If the line does not contain it, the separator is guessed.
    """
    text = _without_comment(line, _COMMENT_OF_CELLS)
    if separator == "\t":
        tabbed = _without_comment(_TAB_COMMENT.sub("", line), _COMMENT_OF_CELLS)
        if "\t" in tabbed:
            return list(filter(None, _parse_cells(iter([tabbed]), "\t")))
    if separator not in {",", ";"} or separator not in text:
        words = _without_comment(line, _COMMENT_OF_WORDS)
        separator = _guess_separator(words)
        if not separator:
            return [quoted or plain for quoted, plain in _WORDS.findall(words)]
    try:
        row = next(csv.reader([text], delimiter=separator, skipinitialspace=True))
    except csv.Error as error:
        raise ValueError(f"the line cannot be read: {error}") from None
    fields = [cell.strip() for cell in row]
    used = [index for index, field in enumerate(fields) if field]
    return fields[used[0] : used[-1] + 1] if used else []


def _guess_separator(text: str) -> str:
    """Returns the comma or semicolon that separates a line's cells, or "" if whitespace does."""
    if cells := _CELLS.match(text):
        return cells[1] or ","
    for separator in ",;":
        # The first cell can be a name with spaces, as in `File server,10.0.0.1`.
        name, _, address = text.rstrip(separator).rpartition(separator)
        if name and _is_address(address.strip(' "')) and not _mentions_host(name):
            return separator
    return ""


def _without_comment(text: str, pattern: re.Pattern[str]) -> str:
    """Strips the comment from a line or cell. Directly after an address, any `#` starts a comment."""
    head = text.partition("#")[0].strip()
    if _is_address(head):
        return head
    end = next((match.start() for match in pattern.finditer(text) if match[0] == "#"), None)
    return text[:end].strip()


def _is_address(text: str) -> bool:
    try:
        read_address(text)
    except ValueError:
        return False
    return True


def _parse_pair(
    where: str, fields: list[str], *, is_key_first: bool = False
) -> Sequence[SourceEntry | FreeRow]:
    """
    Returns the entries for a line that has an address and an optional key, in either order.

    If both fields look like an address, or neither does, `is_key_first` decides which one is the key.
    """
    if len(fields) > _FIELDS_MAX:
        raise ValueError(
            f"expected an address and maybe a key, found {len(fields)} words; remove the others, "
            f"or {_NAME_COLUMNS}"
        )
    if fields[1:] and _is_address(fields[0]) != _is_address(fields[1]):
        is_key_first = _is_address(fields[1])
    if is_key_first:
        fields.reverse()
    key = fields[1] if fields[1:] else ""
    if is_free_word(key):
        return [FreeRow(where, fields[0])]
    return _entries(where, fields[:1], name_in(key))


def _entries(where: str, texts: list[str], key: str) -> list[SourceEntry]:
    """Returns an entry for each address in `texts`. If `key` is empty, each gets `imported/ADDRESS`."""
    # Lenient decoding has turned invalid bytes into these surrogates.
    if any("\udc80" <= character <= "\udcff" for character in "".join([*texts, key])):
        raise ValueError("the line is not UTF-8; save the file as UTF-8")
    addresses = [address for text in texts for address in _expand_block(text)]
    is_same_address = key in {text.partition("/")[0] for text in texts} or key in texts
    if not is_same_address and (_is_address(key) or _DOTTED.fullmatch(key)):
        raise ValueError(
            f"{quote_short(key)} is a second address, not a key; give each address a line, or {_NAME_COLUMNS}"
        )
    return [SourceEntry(where, address, key or PREFIX + format_address(*address)) for address in addresses]


def _expand_block(text: str) -> list[Address]:
    """
    Expands a CIDR without host bits to all of its addresses. Any other input yields a single address.

    Raises:
        ValueError: the text is not an address, is ambiguous, or covers too many addresses.
    """
    family, address = read_address(text)
    length = int(text.partition("/")[2] or family.bits)
    size = 1 << (family.bits - length)
    if size == 1 or address % size:
        return [(family, address)]
    if size == 2:  # noqa: PLR2004 - on a point-to-point link, both addresses are usable
        raise ValueError(f"{text} may be one address or two; write those in use, without the /{length}")
    if size > ADDRESSES_MAX:
        raise ValueError(
            f"{text} is a block of {size} addresses, and a key can have {ADDRESSES_MAX}; "
            f"list those in use, or exclude it: weaveipam pool change POOL --add-exclude {text}"
        )
    return [(family, address + offset) for offset in range(size)]


def read_address(text: str) -> Address:
    """
    Parses an address, and validates but ignores an optional prefix length.

    Raises:
        ValueError: the text is not an address. The message quotes only the start of a long text.
    """
    head, slash, length = text.partition("/")
    try:
        family, address = parse_address(head)
    except ValueError:
        raise ValueError(f"{quote_short(text)} is not an address") from None
    if slash and length not in _LENGTHS[: family.bits + 1]:
        raise ValueError(f"{quote_short(text)} has no prefix length after the slash")
    return family, address
