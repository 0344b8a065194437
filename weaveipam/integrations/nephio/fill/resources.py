"""The instances, prefixes and claims in a set of files."""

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
    """A NetworkInstance, an IPPrefix or an IPClaim in a file, and what has happened to it."""

    file: File
    node: TextNode
    kind: str
    document: dict[str, Any]
    """With a namespace, unless its `metadata` is no mapping."""
    outcome: Outcome = "skipped"
    problem: str | None = None
    fields: dict[str, str] | None = None
    """`prefix` and `gateway`. None: the status stays as it is."""

    @property
    def where(self) -> str:
        """File and line."""
        return f"{self.file.name}:{self.node.line}"

    @property
    def is_claim(self) -> bool:
        """Only claims get a status."""
        return self.kind == CLAIM

    def about(self, key: str) -> str:
        """A field of `metadata`, or nothing."""
        about = self.document.get("metadata")
        return str(about.get(key) or "") if isinstance(about, dict) else ""

    def fail(self, problem: str) -> None:
        """Records why it is not carried out."""
        self.outcome, self.problem, self.fields = "failed", problem, None


class Checkout:
    """Reads files and directories. A file with a problem does not stop the others."""

    def __init__(self, namespace: str = DEFAULT_NAMESPACE) -> None:
        """`namespace` is for resources that name none."""
        self.namespace = namespace
        self._seen: set[Path | None] = set()
        self.documents: dict[File, list[TextNode]] = {}
        """The documents of the files with resources, and of Kptfiles."""
        self.resources: list[Resource] = []
        self.piped: File | None = None
        self.problems: list[str] = []
        """Files that cannot be read or written, and why."""
        self.notes: list[str] = []
        """Sentences for the user that report no failure."""

    def read(self, names: Iterable[str], read_pipe: Callable[[], bytes]) -> None:
        """Reads files, everything below directories, and for `-` the pipe. Each file counts once."""
        for name in names:
            if name == PIPE:
                if self.piped is None:
                    self.piped = File("stdin", None, read_pipe())
                    self._add(self.piped, named=True)
            elif Path(name).is_dir():
                for path in files_below(Path(name), self._unreadable):
                    self._read_file(path, named=False)
            else:
                self._read_file(Path(name), named=True)

    def _unreadable(self, error: OSError) -> None:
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
                self.problems.append(f"{path}: this is no regular file. Use - to read from a pipe")
        except OSError as error:
            self._unreadable(error)

    def _add(self, file: File, *, named: bool) -> None:
        is_kptfile = file.path is not None and file.path.name == KPTFILE
        if not (named or is_kptfile) and (file.is_binary or not file.mentions(GROUP, *RETIRED_GROUPS)):
            return
        try:
            documents = parse(_decoded(file))
        except TextError as error:
            if _TEMPLATE.search(file.text):
                self._template(f"{file.name}:{error.line}", named=named)
            else:
                self.problems.append(f"{file.name}:{error.line}: {error}")
            return
        self.documents[file] = documents
        for node in (node for document in documents for node in listed(document)):
            if (kind := kind_of(node.value)) is None:
                self._check_other(file, node)
            elif _is_template(file.text, node):
                self._template(f"{file.name}:{node.line}", named=named)
            elif node.form == "mapping":  # an alias is the resource that it names
                self.resources.append(Resource(file, node, kind, self._in_namespace(node.value)))

    def _check_other(self, file: File, node: TextNode) -> None:
        """A typing error in the kind or in the key `apiVersion` must not hide a claim."""
        naming = [key for key in node.entries if str(node.value.get(key)).strip().lower().startswith(GROUP)]
        if naming and "apiVersion" not in node.value and (meant := did_you_mean(naming[0], ["apiVersion"])):
            self.problems.append(f"{file.name}:{node.line}: The field {naming[0]} is unknown.{meant}")
        elif node.entries and str(node.value.get("apiVersion")).strip().lower().startswith(GROUP):
            self.problems.append(
                f"{file.name}:{node.line}: there is no kind {node.value.get('kind')!r} in "
                f"{node.value['apiVersion']!r}. Use NetworkInstance, IPPrefix or IPClaim of {GROUP}"
            )

    def _template(self, where: str, *, named: bool) -> None:
        advice = "Render it first: helm template CHART | weaveipam fill -"
        (self.problems if named else self.notes).append(f"{where}: this template is skipped. {advice}")

    def _in_namespace(self, document: dict[str, Any]) -> dict[str, Any]:
        about = document.get("metadata")
        if isinstance(about, dict) and not about.get("namespace"):
            return document | {"metadata": about | {"namespace": self.namespace}}
        return document


def _decoded(file: File) -> str:
    try:
        file.decode()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise TextError(line, f"this is not {error.encoding.upper()}. Save the file as UTF-8") from None
    return file.text


def listed(node: TextNode) -> Iterator[TextNode]:
    """A document, or the items of a list: a `List`, a `ResourceList` of kpt, or a plain one."""
    items = node.get("items")
    if items is not None and str(node.value.get("kind")).endswith("List"):
        node = items
    if node.form == "sequence":
        for item in node.items:
            yield from listed(item)
    else:
        yield node


def _is_template(text: str, resource: TextNode) -> bool:
    """Annotations can contain templates for other programs."""
    about = resource.get("metadata") or resource
    parts = (about.get("name"), about.get("namespace"), about.get("labels"), resource.get("spec"))
    return any(part is not None and _TEMPLATE.search(text[part.start : part.end]) for part in parts)
