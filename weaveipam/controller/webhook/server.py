"""
Serves the admission webhook: the API server asks it before it stores certain objects.

All controllers serve it, not only the leader. `deploy/claims-webhook` has the objects that it needs; without
them, the port is closed.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from typing import Any, NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.webhook.certificates import Certificate
from weaveipam.controller.webhook.rotation import SharedCertificate
from weaveipam.system.http_server import listening
from weaveipam.system.memory_file import memory_file

PORT = 6787
REFRESH_S = 60.0
"""Seconds between two readings of the certificate."""
REVIEW_BYTES_MAX = 8 << 20
"""A review has the object before and after the change. The API server stores objects of 1.5 MiB at most."""
AT_ONCE_MAX = 8
"""Reviews at the same time. Others wait, because anybody who reaches the port can ask."""


class Decision(NamedTuple):
    """The answer to one review."""

    refusal: str = ""
    """Why the change is refused; empty if it is allowed."""
    warnings: tuple[str, ...] = ()
    """Shown to the user, who can do this nevertheless."""


Decide: TypeAlias = Callable[[Mapping[str, Any]], Awaitable[Decision]]
"""Gets the field `request` of an AdmissionReview."""


def register(manager: Manager, decide: Decide, port: int = PORT, host: str | None = None) -> None:
    """Adds the controller. Without a host, it listens on all addresses."""

    async def setup(controller: Controller) -> None:
        webhook = Webhook(manager, decide, host, port)
        controller.cleanup.push_async_callback(webhook.close)
        controller.every(REFRESH_S, webhook.refresh, at_start=True)

    manager.add("webhook", setup)


class Webhook:
    """Serves reviews while the cluster has the objects of the webhook."""

    def __init__(self, manager: Manager, decide: Decide, host: str | None, port: int) -> None:
        self._certificate = SharedCertificate(manager.client, manager.namespace, manager.clock)
        self._decide = decide
        self._log = manager.log
        self._endpoint = host, port
        self._turns = asyncio.Semaphore(AT_ONCE_MAX)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._loaded: Certificate | None = None
        self._server = AsyncExitStack()
        self._is_open = False

    async def refresh(self) -> None:
        """Opens or closes the port, and loads the certificate. After a failure, the port stays as it is."""
        certificate = await self._certificate.refresh()
        if certificate is None:
            await self.close()
            return
        if certificate != self._loaded:
            _load(self._context, certificate)  # for new connections
            self._loaded = certificate
        if not self._is_open:
            await self._listen()

    async def close(self) -> None:
        """Closes the port if it is open."""
        self._is_open = False
        await self._server.aclose()

    async def _listen(self) -> None:
        application = web.Application(client_max_size=REVIEW_BYTES_MAX)
        application.add_routes([web.post("/validate", self._review)])
        # On a single node, two controllers may share the host and the port.
        server = listening(application, *self._endpoint, ssl_context=self._context, reuse_port=True)
        await self._server.enter_async_context(server)
        self._is_open = True

    async def _review(self, asked: web.Request) -> web.Response:
        try:
            request = (await asked.json())["request"]
            uid = request["uid"]
        except (ValueError, KeyError, TypeError):
            raise web.HTTPBadRequest(text="expected an AdmissionReview with a request") from None
        try:
            async with self._turns:
                decision = await self._decide(request)
        except Exception as error:  # noqa: BLE001 - each failure is logged
            self._log.failed("webhook", error)
            # The API server then does what the `failurePolicy` says.
            raise web.HTTPInternalServerError(text="the log of weaveipam-controller has the reason") from None
        return web.json_response(_answer(uid, decision))


def _answer(uid: str, decision: Decision) -> dict[str, Any]:
    """The AdmissionReview with a decision."""
    response: dict[str, Any] = {"uid": uid, "allowed": not decision.refusal}
    if decision.refusal:
        # With the reason Invalid, older releases of kubectl do not show the message.
        response["status"] = {"code": 403, "reason": "Forbidden", "message": decision.refusal}
    if decision.warnings:
        response["warnings"] = list(decision.warnings)
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}


def _load(context: ssl.SSLContext, certificate: Certificate) -> None:
    """Uses another certificate. OpenSSL reads it from a file, and a pod may have no writable directory."""
    with memory_file("certificate") as file:
        file.write_text(f"{certificate.public}{certificate.key}")
        context.load_cert_chain(file)
