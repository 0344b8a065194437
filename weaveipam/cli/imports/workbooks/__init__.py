"""
Reads the cells of `.xlsx`, `.ods` and `.xls` workbooks, in memory that follows the cells and not their area.

The libraries for the two XML formats allocate a sheet's whole rectangle, or see merged cells only if they
load all of it, so one stray cell can cost gigabytes. `xlsx` and `ods` therefore read the XML as a stream.
"""

from __future__ import annotations

import io
import zipfile
import zlib
from collections.abc import Collection
from xml.parsers.expat import ExpatError

from weaveipam.cli.imports.workbooks import ods, xls, xlsx
from weaveipam.cli.imports.workbooks.archive import Archive
from weaveipam.cli.imports.workbooks.builder import Limits, TooLargeError, WorkbookBuilder
from weaveipam.integrations.migration.address_sheets import Sheet
from weaveipam.integrations.migration.entries import FormatError

_XLS, _ZIP = b"\xd0\xcf\x11\xe0", b"PK\x03\x04"
_DAMAGE = (ValueError, LookupError, EOFError, RuntimeError, ExpatError, zipfile.BadZipFile, zlib.error)


def is_workbook(content: bytes) -> bool:
    """Returns whether a file starts like a workbook."""
    return content.startswith((_XLS, _ZIP))


def load_sheets(content: bytes, name: str, chosen: Collection[str], limits: Limits) -> list[Sheet]:
    """
    Returns the `chosen` sheets of the workbook `name`, or all if none is chosen.

    Raises:
        FormatError: the workbook is damaged or too large, or lacks a chosen sheet.
    """
    builder = WorkbookBuilder(chosen, limits)
    try:
        if content.startswith(_XLS):
            xls.read(content, builder)
        else:
            with zipfile.ZipFile(io.BytesIO(content)) as file:
                read = ods.read if ods.CONTENT in file.namelist() else xlsx.read
                read(Archive(file, limits), builder)
        return builder.finish(name)
    except FormatError:
        raise
    except TooLargeError as error:
        raise FormatError(f"{name} {error}. {limits.advice}") from None
    except _DAMAGE as error:
        raise FormatError(f"{name} cannot be read as a workbook ({error}). Save it as CSV") from None
