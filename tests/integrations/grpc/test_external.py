"""The client for external IPAMs, against a real gRPC server whose responses the test sets."""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator

import grpc
import pytest

from ring.address import Family
from weaveipam.integrations.address_manager import (
    AddressRequest,
    FullError,
    ManagerError,
    ManagerUnavailableError,
    Usage,
)
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.external import ExternalManager
from weaveipam.integrations.grpc.schemas import Message

DUAL = AddressRequest(service="shop/web", families=(Family.V6, Family.V4))
METHODS = schemas.purelb().methods


class Scripted:
    """A server with one response for all calls."""

    def __init__(self, socket: str) -> None:
        self.socket = socket
        self.response: bytes | grpc.StatusCode | None = b""
        """None: it never answers."""
        self.requests: list[bytes] = []

    def gives(self, *addresses: str) -> None:
        """Responds with these texts from now on."""
        self.response = METHODS["Allocate"].response(ips=[{"ip": ip} for ip in addresses]).SerializeToString()

    async def start(self) -> None:
        """Listens."""
        handler: grpc.RpcMethodHandler[bytes, bytes] = grpc.unary_unary_rpc_method_handler(self._handle)
        handlers = dict.fromkeys(METHODS, handler)
        self.server = grpc.aio.server(
            handlers=[grpc.method_handlers_generic_handler("purelb.ipam.v1.IPAM", handlers)]
        )
        self.server.add_insecure_port(f"unix:{self.socket}")
        await self.server.start()

    async def _handle(self, request: bytes, context: grpc.aio.ServicerContext[Message, Message]) -> Message:
        self.requests.append(request)
        if self.response is None:
            await asyncio.Event().wait()
        if isinstance(self.response, grpc.StatusCode):
            await context.abort(self.response, "its own words")
        return self.response


@pytest.fixture
async def scripted() -> AsyncIterator[Scripted]:
    """A running server."""
    with tempfile.TemporaryDirectory() as directory:
        server = Scripted(f"{directory}/ipam.sock")
        await server.start()
        yield server
        await server.server.stop(None)


@pytest.fixture
async def manager(scripted: Scripted) -> AsyncIterator[ExternalManager]:
    """A client of that server."""
    client = ExternalManager(scripted.socket, "p")
    yield client
    await client.close()


async def test_requests_have_the_numbers_of_purelb(scripted: Scripted, manager: ExternalManager) -> None:
    """The bytes of each request are those of PureLB's schema."""
    scripted.gives("10.0.0.1", "fd00::1")
    await manager.allocate(AddressRequest(service="a/b", sharing_key="k", families=(Family.V4, Family.V6)))
    await manager.allocate(AddressRequest(service="a/b", addresses=("10.0.0.1",)))
    scripted.response = b""
    await manager.release("a/b", "10.0.0.1")
    await manager.release("a/b")

    assert [request.removeprefix(b"\x0a\x01p\x12\x03a/b") for request in scripted.requests] == [
        b"\x1a\x01k\x2a\x04\x08\x01\x10\x01",
        b"\x22\x0a\x0a\x0810.0.0.1",
        b"\x1a\x0810.0.0.1",
        b"\x20\x01",
    ]


async def test_usage_is_read(scripted: Scripted, manager: ExternalManager) -> None:
    """Usage sizes count only if the server marks them as known."""
    scripted.response = b"\x08\x01\x10\x02\x18\x03\x20\x04\x28\x01\x32\x01r"
    used, sizes = {Family.V4: 1, Family.V6: 2}, {Family.V4: 3, Family.V6: 4}
    assert await manager.usage() == Usage(used=used, sizes=sizes, ranges=("r",))
    scripted.response = b"\x18\x03"
    assert (await manager.usage()).sizes is None


async def test_only_wanted_addresses_are_returned(scripted: Scripted, manager: ExternalManager) -> None:
    """Addresses come in the order of the request and in their usual form."""
    scripted.gives("10.0.0.1", "FD00:0::1", "10.0.0.2")

    assert await manager.allocate(DUAL) == ["fd00::1", "10.0.0.1"]
    assert await manager.allocate(AddressRequest(service="a/b", families=(Family.V4,))) == ["10.0.0.1"]
    assert await manager.allocate(AddressRequest(service="a/b", addresses=("fd00::0:1",))) == ["fd00::1"]


@pytest.mark.parametrize(
    ("wanted", "given", "words"),
    [
        (DUAL, [], "without an address"),
        (DUAL, ["10.0.0.1"], "needs an IPv6 address"),
        (DUAL, ["10.0.0.1/24", "fd00::1"], "'10.0.0.1/24', which is not an IP address"),
        (AddressRequest(service="a/b", addresses=("10.0.0.2",)), ["10.0.0.1"], "needs 10.0.0.2"),
    ],
)
async def test_wrong_answers_are_refused(
    scripted: Scripted, manager: ExternalManager, wanted: AddressRequest, given: list[str], words: str
) -> None:
    """A response that differs from what the Service requested is rejected."""
    scripted.gives(*given)

    with pytest.raises(ManagerError, match=words):
        await manager.allocate(wanted)


@pytest.mark.parametrize(
    ("code", "kind"),
    [
        (grpc.StatusCode.RESOURCE_EXHAUSTED, FullError),
        (grpc.StatusCode.UNAVAILABLE, ManagerUnavailableError),
        (grpc.StatusCode.INTERNAL, ManagerUnavailableError),
        (grpc.StatusCode.INVALID_ARGUMENT, ManagerError),
        (grpc.StatusCode.ALREADY_EXISTS, ManagerError),
    ],
)
async def test_codes_become_errors(
    scripted: Scripted, manager: ExternalManager, code: grpc.StatusCode, kind: type[ManagerError]
) -> None:
    """A status code becomes an error that indicates whether to wait, and has the server's message."""
    scripted.response = code

    with pytest.raises(ManagerError, match="its own words") as raised:
        await manager.allocate(DUAL)
    assert raised.type is kind


async def test_undecodable_answer_is_an_error(scripted: Scripted, manager: ExternalManager) -> None:
    """An undecodable response counts as a failure of the server."""
    scripted.response = b"\xff"

    with pytest.raises(ManagerUnavailableError):
        await manager.allocate(DUAL)


async def test_calls_have_a_deadline(scripted: Scripted) -> None:
    """A server that hangs does not hold up its client."""
    scripted.response = None
    hasty = ExternalManager(scripted.socket, "p", deadline_s=0.1)

    with pytest.raises(ManagerUnavailableError, match=r"did not respond within 0\.1 s"):
        await hasty.usage()
    await hasty.close()


@pytest.mark.slow
async def test_server_restarts(scripted: Scripted, manager: ExternalManager) -> None:
    """A client reports that its server is down, and works again when the server is back."""
    scripted.gives("10.0.0.1", "fd00::1")
    before = await manager.allocate(DUAL)
    await scripted.server.stop(None)
    with pytest.raises(ManagerUnavailableError, match="no address manager responds at"):
        await manager.allocate(DUAL)
    await scripted.start()

    assert await manager.allocate(DUAL) == before
