"""The CNI binary's parser for the socket and the version, compared with Python's JSON decoder."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any, NoReturn

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cni.install import program_path

DEFAULT = "/nowhere/default"
FALLBACK = "1.0.0"


def chosen(program: Path, text: str) -> tuple[str, str] | None:
    """The socket that the binary tries, and the version of its response. None if it rejects the socket."""
    done = subprocess.run(
        [program],
        env={"CNI_COMMAND": "STATUS", "WEAVEIPAM_CNI_SOCKET": DEFAULT},
        input=text.encode(),
        check=False,
        capture_output=True,
    )
    error = json.loads(done.stdout)
    if error["code"] == 7:
        return None
    assert error["code"] == 50
    return error["msg"].removeprefix("the daemon cannot be reached at ").rpartition(": ")[0], error[
        "cniVersion"
    ]


ELSEWHERE = '{"ipam": {"socket": "/evil"}, "socket": "/evil", "cniVersion": "6.6.6"}'
"""Written for `@` below: annotations of pods become such text."""


@pytest.mark.parametrize(
    ("text", "socket", "version"),
    [
        ('{"ipam": {"socket": "/a"}, "cniVersion": "0.4.0"}', "/a", "0.4.0"),
        # Members of these names elsewhere, before and after.
        ('{"args": {"cni": @}, "ipam": {"socket": "/a"}}', "/a", FALLBACK),
        ('{"runtimeConfig": {"io.k8s": @}, "ipam": {"type": "x"}}', DEFAULT, FALLBACK),
        ('{"ipam": {"x": @, "socket": "/a", "y": [@]}}', "/a", FALLBACK),
        ('{"ipam": {"type": "x"}, "socket": "/evil"}', DEFAULT, FALLBACK),
        ('{"args": "\\"ipam\\": {\\"socket\\": \\"/evil\\"}}", "ipam": {"socket": "/a"}}', "/a", FALLBACK),
        # Names in other spellings.
        ('{"\\u0069pam": {"s\\u006fcket": "/\\u0061\\/b"}}', "/a/b", FALLBACK),
        ('{"IPAM": {"Socket": "/a"}, "CNIVERSION": "0.4.0"}', "/a", "0.4.0"),
        ('{"ipam": {"\u017foc\u212aet": "/a"}}', "/a", FALLBACK),
        ('{"ipam": {"sockets": "/evil", "socke": "/evil", "": "/evil"}}', DEFAULT, FALLBACK),
        # Repeated names.
        ('{"ipam": {"socket": "/evil"}, "ipam": {"socket": "/evil", "SOCKET": "/a"}}', "/a", FALLBACK),
        ('{"ipam": {"socket": "/a", "socket": null}, "ipam": null}', "/a", FALLBACK),
        # Nothing that names a socket.
        ('{"ipam": {"socket": 7}, "cniVersion": 1}', DEFAULT, FALLBACK),
        ('{"ipam": {"socket": ""}}', DEFAULT, FALLBACK),
        ('{"ipam": "socket"}', DEFAULT, FALLBACK),
        ("[@]", DEFAULT, FALLBACK),
        # Malformed after the value, and nested too deep to be read.
        ('{"ipam": {"socket": "/evil"}', DEFAULT, FALLBACK),
        ('{"ipam": {"socket": "/evil"}, "cniVersion": "0.4.0"} }', DEFAULT, FALLBACK),
        ('{"x": ' + "[" * 800 + "]" * 800 + ', "ipam": {"socket": "/a"}}', "/a", FALLBACK),
        ('{"x": ' + "[" * 200_000 + "]" * 200_000 + ', "ipam": {"socket": "/evil"}}', DEFAULT, FALLBACK),
        ('{"a":' * 150_000, DEFAULT, FALLBACK),
        ("", DEFAULT, FALLBACK),
    ],
)
def test_the_socket_is_read_where_it_belongs(program: Path, text: str, socket: str, version: str) -> None:
    """Only `ipam.socket` and `cniVersion` of the outermost object count, in any spelling."""
    assert chosen(program, text.replace("@", ELSEWHERE)) == (socket, version)


class Members(list[tuple[str, Any]]):
    """The members of an object in order, with repeated ones."""

    def last(self, name: str) -> Any:
        """The last value of a name that is not null; None if there is none."""
        values = [value for key, value in self if folded(key) == folded(name) and value is not None]
        return values[-1] if values else None


def folded(name: str) -> str:
    """A name in the form in which Go's decoder compares it."""
    return name.replace("\u017f", "s").lower()


def refuse(word: str) -> NoReturn:
    """Refuses numbers that only Python accepts."""
    raise ValueError(word)


def expected(text: str) -> tuple[str, str] | None:
    """The result that `chosen` must have, found with Python's decoder."""
    try:
        document = json.loads(text, object_pairs_hook=Members, parse_constant=refuse)
    except ValueError:
        document = None
    if not isinstance(document, Members):
        return DEFAULT, FALLBACK
    ipam, version = document.last("ipam"), document.last("cniVersion")
    socket = ipam.last("socket") if isinstance(ipam, Members) else None
    path = (
        socket.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
        if isinstance(socket, str)
        else ""
    )
    if "\0" in path or len(path.encode()) > 107:
        return None
    shown = "".join(chr(byte) if 32 <= byte < 127 and byte not in b'"\\' else "?" for byte in path.encode())
    likely = (
        isinstance(version, str) and version and set(version) <= set("0123456789.") and len(version) <= 32
    )
    return shown or DEFAULT, version if likely else FALLBACK


SPELLINGS = ("ipam", "socket", "cniVersion", "IPAM", "Socket", "\u017foc\u212aet", "args", "", "{", '"ipam":')
SPACES = st.sampled_from(("", "", "", " ", "\n\t", "\r"))
CHARACTERS = st.sampled_from('/ab{}[]":,\\\u00e9\u20ac\U0001f600')


@st.composite
def strings(draw: st.DrawFn, content: st.SearchStrategy[str]) -> str:
    """A JSON string in one of its spellings."""
    text = draw(content)
    if draw(st.booleans()):
        return json.dumps(text, ensure_ascii=draw(st.booleans()))
    units = text.encode("utf-16-be")
    return '"' + "".join(f"\\u{units[i]:02x}{units[i + 1]:02X}" for i in range(0, len(units), 2)) + '"'


NAMES = strings(st.sampled_from(SPELLINGS))
PATHS = strings(st.text(CHARACTERS, max_size=6).map("/nowhere/".__add__) | st.just("/" * 108))
ODDITIES = ('"0.4.0"', '"\\ud800/"', '"\\udc00\\ud800\\udc00"', '"/\\u0000"', '"\\b\\f\\n\\r\\t\\/"')
SCALARS = (
    st.sampled_from((*ODDITIES, "null", "true", "false", "0", "-1.5e+3", "0.1E9", "[]", "{}", '""')) | PATHS
)


@st.composite
def nested(draw: st.DrawFn, inner: st.SearchStrategy[str]) -> str:
    """An object or an array, with blanks wherever they are allowed."""
    values = draw(st.lists(inner, min_size=1, max_size=4))
    if draw(st.booleans()):
        return "[" + ",".join(draw(SPACES) + value + draw(SPACES) for value in values) + "]"
    members = (f"{draw(SPACES)}{draw(NAMES)}{draw(SPACES)}:{draw(SPACES)}{value}" for value in values)
    return "{" + ",".join(members) + draw(SPACES) + "}"


@st.composite
def inputs(draw: st.DrawFn) -> str:
    """A configuration, in which one character may be wrong."""
    values = st.recursive(SCALARS, nested, max_leaves=8)
    members = [f"{draw(NAMES)}:{draw(values)}" for _ in range(draw(st.integers(0, 3)))]
    members.append('"cniVersion":' + draw(st.sampled_from(('"0.4.0"', '"1.1.0"', '"\\u0031"', "{}"))))
    members.append(f'"ipam":{{"socket":{draw(PATHS)},{draw(NAMES)}:{draw(values)}}}')
    text = draw(SPACES) + "{" + ",".join(draw(st.permutations(members))) + "}" + draw(SPACES)
    if draw(st.integers(0, 3)) == 0:
        at = draw(st.integers(0, len(text) - 1))
        wrong = draw(st.sampled_from(("", "0", ",", '"', "\\", "}", "-", ".", "\x01")))
        text = text[:at] + wrong + text[at + 1 :]
    return text


@pytest.mark.slow
@settings(max_examples=200, deadline=None, derandomize=True)
@given(inputs())
@pytest.mark.native
def test_the_program_reads_json_like_python(text: str) -> None:
    """The binary and Python find the same socket and version in any input, or both find none."""
    assert chosen(program_path(), text) == expected(text)
