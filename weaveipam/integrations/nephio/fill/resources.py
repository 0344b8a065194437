"""
Collects the NetworkInstance, IPPrefix and IPClaim resources from the input of `weaveipam fill`.

A `Checkout` holds the input files and their resources. The later steps of the command record their outcomes
and problems in it.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.integrations.nephio.documents import kind_of
from weaveipam.integrations.nephio.fill.files import KPTFILE, File, files_below
from weaveipam.integrations.nephio.fill.tree import TextError, TextNode, parse
from weaveipam.integrations.nephio.values import CLAIM, DEFAULT_NAMESPACE, GROUP, RETIRED_GROUPS

PIPE = "-"
_TEMPLATE = re.compile(r"^[^#\n]*\{\{", re.MULTILINE)

Outcome = Literal["allocated", "kept", "changed", "found", "released", "unknown", "failed", "skipped"]


@dataclass(eq=False, slots=True)
class Resource:
    """A NetworkInstance, IPPrefix or IPClaim in a file, and the outcome of processing it."""

    file: File
    node: TextNode
    kind: str
    document: dict[str, Any]
    """The decoded resource. It always has a namespace, unless its `metadata` is not a mapping."""
    outcome: Outcome = "skipped"
    problem: str | None = None
    fields: dict[str, str] | None = None
    """The new `prefix` and `gateway` for the status, or None to leave the status unchanged."""

    @property
    def where(self) -> str:
        """The resource's location, as `FILE:LINE`."""
        return f"{self.file.name}:{self.node.line}"

    @property
    def is_claim(self) -> bool:
        """Whether the resource is an IPClaim, the only kind whose status is written."""
        return self.kind == CLAIM

    def metadata_field(self, key: str) -> str:
        """Returns a field of the resource's `metadata`, or "" if it is missing."""
        metadata = self.document.get("metadata")
        return str(metadata.get(key) or "") if isinstance(metadata, dict) else ""

    def fail(self, problem: str) -> None:
        """Marks the resource as failed, and records the reason."""
        self.outcome, self.problem, self.fields = "failed", problem, None


class Checkout:
    """The input files of one run, and the resources in them. A bad file does not affect the others."""

    def __init__(self, namespace: str = DEFAULT_NAMESPACE) -> None:
        """Creates an empty checkout. `namespace` is the default for resources that specify none."""
        self.namespace = namespace
        self._seen: set[Path | None] = set()
        self.documents: dict[File, list[TextNode]] = {}
        """The parsed documents of each Kptfile, and of each file that may contain resources."""
        self.resources: list[Resource] = []
        self.piped: File | None = None
        """Standard input, if it has been read."""
        self.problems: list[str] = []
        """Error messages about files that cannot be read or written."""
        self.notes: list[str] = []
        """Informational messages for the user, which do not indicate a failure."""

    def read(self, names: Iterable[str], read_pipe: Callable[[], bytes]) -> None:
        """Reads files, directory trees, and standard input for the name `-`. Each file is read only once."""
        for name in names:
            if name == PIPE:
                if self.piped is None:
                    self.piped = File("stdin", None, read_pipe())
                    self._add(self.piped, named=True)
            elif Path(name).is_dir():
                for path in files_below(Path(name), self._report_unreadable):
                    self._read_file(path, named=False)
            else:
                self._read_file(Path(name), named=True)

    def _report_unreadable(self, error: OSError) -> None:
        self.problems.append(f"{error.filename}: cannot read it: {error.strerror}")

    def _read_file(self, path: Path, *, named: bool) -> None:
        real = Path(os.path.realpath(path))
        if real in self._seen:
            return
        self._seen.add(real)
        try:
            if stat.S_ISREG(path.stat().st_mode):
                self._add(File(str(path), real, path.read_bytes()), named=named)
            else:
                self.problems.append(f"{path}: this is not a regular file. Use - to read from a pipe")
        except OSError as error:
            self._report_unreadable(error)

    def _add(self, file: File, *, named: bool) -> None:
        """Parses a file and collects its resources. `named` means that the user specified the file itself."""
        is_kptfile = file.path is not None and file.path.name == KPTFILE
        if not (named or is_kptfile) and (file.is_binary or not file.mentions(GROUP, *RETIRED_GROUPS)):
            return
        try:
            documents = parse(_decode(file))
        except TextError as error:
            if _TEMPLATE.search(file.text):
                self._report_template(f"{file.name}:{error.line}", named=named)
            else:
                self.problems.append(f"{file.name}:{error.line}: {error}")
            return
        self.documents[file] = documents
        for node in (node for document in documents for node in unwrap_lists(document)):
            if (kind := kind_of(node.value)) is None:
                self._check_for_typos(file, node)
            elif _is_template(file.text, node):
                self._report_template(f"{file.name}:{node.line}", named=named)
            elif node.form == "mapping":  # an alias only repeats a resource that is defined elsewhere
                self.resources.append(Resource(file, node, kind, self._with_namespace(node.value)))

    def _check_for_typos(self, file: File, node: TextNode) -> None:
        """Reports a typo in the kind or in the key `apiVersion`, which would otherwise hide a claim."""
        group_keys = [
            key for key in node.entries if str(node.value.get(key)).strip().lower().startswith(GROUP)
        ]
        if (
            group_keys
            and "apiVersion" not in node.value
            and (suggestion := did_you_mean(group_keys[0], ["apiVersion"]))
        ):
            self.problems.append(
                f"{file.name}:{node.line}: The field {group_keys[0]} is unknown.{suggestion}"
            )
        elif node.entries and str(node.value.get("apiVersion")).strip().lower().startswith(GROUP):
            self.problems.append(
                f"{file.name}:{node.line}: there is no kind {node.value.get('kind')!r} in "
                f"{node.value['apiVersion']!r}. Use NetworkInstance, IPPrefix or IPClaim of {GROUP}"
            )

    def _report_template(self, where: str, *, named: bool) -> None:
        advice = "Render it first: helm template CHART | weaveipam fill -"
        (self.problems if named else self.notes).append(f"{where}: this template is skipped. {advice}")

    def _with_namespace(self, document: dict[str, Any]) -> dict[str, Any]:
        metadata = document.get("metadata")
        if isinstance(metadata, dict) and not metadata.get("namespace"):
            return document | {"metadata": metadata | {"namespace": self.namespace}}
        return document


def _decode(file: File) -> str:
    try:
        file.decode()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextError(line, f"this is not {error.encoding.upper()}. Save the file as UTF-8") from None
    return file.text


def unwrap_lists(node: TextNode) -> Iterator[TextNode]:
    """Yields a document, or its items if it is a `List`, a kpt `ResourceList` or a plain YAML list."""
    items = node.get("items")
    if items is not None and str(node.value.get("kind")).endswith("List"):
        node = items
    if node.form == "sequence":
        for item in node.items:
            yield from unwrap_lists(item)
    else:
        yield node


def _is_template(text: str, resource: TextNode) -> bool:
    """
    Returns whether a resource is an unrendered template.

    Annotations are not checked, because they can contain templates that are meant for other tools.
    """
    metadata = resource.get("metadata") or resource
    parts = (metadata.get("name"), metadata.get("namespace"), metadata.get("labels"), resource.get("spec"))
    return any(part is not None and _TEMPLATE.search(text[part.start : part.end]) for part in parts)
