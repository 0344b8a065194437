"""
Serves the validating admission webhook, which the API server calls before it stores pools and claims.

Every replica serves the webhook, not only the leader. `deploy/claims-webhook` contains the objects that it
needs, and the port stays closed unless they are installed.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.controller.manager import Controller, Manager
from weaveipam.controller.webhook.rotation import SharedCertificate
from weaveipam.system.http_server import listening
from weaveipam.system.memory_file import memory_file

if TYPE_CHECKING:
    from weaveipam.controller.webhook.certificates import Certificate

PORT = 6787
REFRESH_S = 60.0
"""Seconds between two reloads of the certificate."""
REVIEW_BYTES_MAX = 8 << 20
"""The size limit for a review, which contains both the old and the new object, each of at most 1.5 MiB."""
CONCURRENT_REVIEWS_MAX = 8
"""The limit on concurrent reviews, because anyone who can reach the port can send one. The rest wait."""


class Decision(NamedTuple):
    """The result of one admission review."""

    refusal: str = ""
    """Why the change is rejected. Empty if it is allowed."""
    warnings: tuple[str, ...] = ()
    """Warnings that are shown to the user, but do not block the change."""


Decide: TypeAlias = Callable[[Mapping[str, Any]], Awaitable[Decision]]
"""A function that makes the decision for the `request` field of an AdmissionReview."""


def register(manager: Manager, decide: Decide, port: int = PORT, host: str | None = None) -> None:
    """Registers the webhook server with the manager. If `host` is None, it listens on all addresses."""

    async def setup(controller: Controller) -> None:
        webhook = Webhook(manager, decide, host, port)
        controller.cleanup.push_async_callback(webhook.close)
        controller.every(REFRESH_S, webhook.refresh, at_start=True)

    manager.add("webhook", setup)


class Webhook:
    """An HTTPS server that handles admission reviews while the webhook's objects are installed."""

    def __init__(self, manager: Manager, decide: Decide, host: str | None, port: int) -> None:
        self._certificate = SharedCertificate(
            manager.client, manager.cached, manager.namespace, manager.clock
        )
        self._decide = decide
        self._log = manager.log
        self._endpoint = host, port
        self._review_slots = asyncio.Semaphore(CONCURRENT_REVIEWS_MAX)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._loaded: Certificate | None = None
        self._server = AsyncExitStack()
        self._is_open = False

    async def refresh(self) -> None:
        """Reloads the certificate, and opens or closes the port. On failure, the port is left as it is."""
        certificate = await self._certificate.refresh()
        if certificate is None:
            await self.close()
            return
        if certificate != self._loaded:
            _load_certificate(self._context, certificate)  # only affects new connections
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
        # In a single-node cluster, two controllers may listen on the same host and port.
        server = listening(application, *self._endpoint, ssl_context=self._context, reuse_port=True)
        await self._server.enter_async_context(server)
        self._is_open = True

    async def _review(self, http_request: web.Request) -> web.Response:
        try:
            request = (await http_request.json())["request"]
            uid = request["uid"]
        except (ValueError, KeyError, TypeError):
            raise web.HTTPBadRequest(text="expected an AdmissionReview with a request") from None
        try:
            async with self._review_slots:
                decision = await self._decide(request)
        except Exception as error:  # noqa: BLE001 - each failure is logged
            self._log.failed("webhook", error)
            # The API server then applies the webhook's `failurePolicy`.
            raise web.HTTPInternalServerError(text="the log of weaveipam-controller has the reason") from None
        return web.json_response(_build_response(uid, decision))


def _build_response(uid: str, decision: Decision) -> dict[str, Any]:
    """Returns the AdmissionReview that carries a decision."""
    response: dict[str, Any] = {"uid": uid, "allowed": not decision.refusal}
    if decision.refusal:
        # The reason is not Invalid, because older releases of kubectl would then hide the message.
        response["status"] = {"code": 403, "reason": "Forbidden", "message": decision.refusal}
    if decision.warnings:
        response["warnings"] = list(decision.warnings)
    return {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}


def _load_certificate(context: ssl.SSLContext, certificate: Certificate) -> None:
    """
    Loads a certificate into a TLS context.

    OpenSSL only reads certificates from files, and the pod may have no writable directory, so this uses an
    in-memory file.
    """
    with memory_file("certificate") as file:
        file.write_text(f"{certificate.public}{certificate.key}")
        context.load_cert_chain(file)
