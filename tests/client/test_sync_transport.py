"""The client of the command line, with sockets that no daemon serves."""

from __future__ import annotations

import io
import json
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from weaveipam.client.endpoint import Endpoint
from weaveipam.client.errors import UnreachableError
from weaveipam.client.sync_transport import ListParser, Transport, path_of


@pytest.fixture
def answering(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Path]:
    """A Unix socket that responds to one connection with the given bytes, and closes it."""
    path = tmp_path / "api.sock"
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(path))
        listening.listen()

        def answer() -> None:
            connection, _ = listening.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(request.param)

        thread = threading.Thread(target=answer)
        thread.start()
        yield path
        thread.join()


@pytest.mark.parametrize(
    "answering",
    [
        b"",
        b"\x00\xff garbage",
        b"HTTP/1.1 200 OK\r\n\r\nnot JSON",
        b"HTTP/1.1 500 Oops\r\n\r\n",
        b"HTTP/1.1 500 Oops\r\n\r\n[1]",
        b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n{}",
    ],
    indirect=True,
)
def test_other_programs_are_no_daemon(answering: Path) -> None:
    """A response that is not a JSON document causes an error that names the socket."""
    with pytest.raises(UnreachableError, match=str(answering)):
        Transport(str(answering)).ask("GET", "/v1/status")


def test_the_flag_overrides_the_environment(tmp_path: Path) -> None:
    """The socket flag overrides the environment. Without either, the client uses the default socket."""
    environ = {"WEAVEIPAM_SOCKET": str(tmp_path / "environment")}
    for given, expected in ((str(tmp_path / "flag"), "flag"), (None, "environment")):
        with pytest.raises(UnreachableError, match=f"{tmp_path}/{expected}: "):
            Transport(Endpoint.of(given, environ)).ask("GET", "/")


@pytest.mark.parametrize(
    ("part", "path"),
    [("a/b", "/v1/a%2Fb"), ("..", "/v1/.."), ("?#%", "/v1/%3F%23%25"), ("\udcff", "/v1/%FF")],
)
def test_a_part_of_a_path_stays_one_part(part: str, path: str) -> None:
    """No character of a key divides or ends the path."""
    assert path == path_of("v1", part)


def entries_of(read: Callable[[], bytes]) -> Iterator[tuple[str, object]]:
    """All entries in the pieces that a function returns."""
    parser = ListParser()
    while not parser.is_done:
        yield from parser.feed(read())


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_long_answers_are_read_piece_by_piece(size: int) -> None:
    """Each entry is returned with the name of its list, wherever the pieces end."""
    lists: dict[str, list[dict[str, object]]] = {
        "found": [{"key": 'a]}",{', "more": [{"x": 1}]}, {"key": "ü"}],
        "none": [],
        "last": [{}],
    }
    document = io.BytesIO(json.dumps(lists).encode())

    expected = [(name, entry) for name, entries in lists.items() for entry in entries]
    assert expected == list(entries_of(lambda: document.read(size)))


@pytest.mark.parametrize("document", [b"", b'{"found": [{"key": 1}', b'{"found": [{"k', b'{"found": []'])
def test_a_long_answer_that_ends_early_is_an_error(document: bytes) -> None:
    """A long response that ends early is an error, because the list would otherwise seem complete."""
    pieces = io.BytesIO(document)

    with pytest.raises(ValueError, match="is truncated"):
        list(entries_of(pieces.read))


@pytest.mark.parametrize(
    "endpoint",
    ["", "host", "host:", ":80", "::1:80", "ftp://host:80", "u@host:80", "a b:80", "host:0", "host:65536"],
)
def test_a_host_needs_a_port(endpoint: str) -> None:
    """A host must be given with a port, and an IPv6 address must be in brackets."""
    with pytest.raises(ValueError, match="HOST:PORT"):
        Endpoint.at(endpoint, "token")


def test_a_token_has_no_second_line() -> None:
    """A token with a second line is rejected, because it could add headers to the request."""
    with pytest.raises(ValueError, match="token is invalid"):
        Endpoint.at("127.0.0.1:80", "token\r\nHost: other")


def test_another_program_listens_at_the_host() -> None:
    """If the server hangs up, the error points to `--http`, as the gossip port is often used by mistake."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        hanging_up = threading.Thread(target=lambda: server.accept()[0].close())  # noqa: PLW0108 - waits
        hanging_up.start()
        with pytest.raises(UnreachableError, match="Use the port that the daemon's --http option"):
            Transport(Endpoint.at(f"127.0.0.1:{server.getsockname()[1]}", "token")).ask("GET", "/v1/status")
        hanging_up.join()


def test_nothing_listens_at_the_host() -> None:
    """If nothing listens on the port, the message names the address and the daemon's option."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        endpoint = f"127.0.0.1:{bound.getsockname()[1]}"
        with pytest.raises(UnreachableError, match=f"{endpoint}: connection refused.*--http"):
            Transport(Endpoint.at(endpoint, "token")).ask("GET", "/v1/status")


@pytest.mark.parametrize(
    ("host", "url"),
    [
        ("node-2:6784", "https://node-2:6784"),
        ("192.0.2.1:6784", "https://192.0.2.1:6784"),
        ("http://node-2:6784", "http://node-2:6784"),
        ("localhost:6784", "http://localhost:6784"),
        ("[::1]:6784", "http://[::1]:6784"),
    ],
)
def test_a_token_leaves_the_host_only_with_tls_unless_the_user_says_so(host: str, url: str) -> None:
    """Only loopback and an explicit `http://` do without TLS."""
    assert url == Endpoint.at(host, "token").url
