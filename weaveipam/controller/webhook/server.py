"""
Serves the admission webhook: the API server asks it before it stores certain objects.

All controllers serve it, not only the leader. `deploy/claims-webhook` has the objects that it needs; without
them, the port is closed.
"""

from __future__ import annotations

import asyncio
import os
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any, NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.controller.log import Log
from weaveipam.controller.webhook.certificates import Certificate
from weaveipam.controller.webhook.rotation import SharedCertificate
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

PORT = 6787
LOOK_S = 60.0
"""Seconds between two looks at the certificate."""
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


class Webhook:
    """
    Serves reviews while the cluster has the objects of the webhook.

    Args:
        certificate: Of the server.
        decide: Decides about each change.
        log: Gets the failures of reviews.
        port: Of TCP.
        host: The address to listen on. None: all.
        look_s: Seconds between two looks at the certificate.
    """

    def __init__(
        self,
        certificate: SharedCertificate,
        decide: Decide,
        log: Log,
        port: int = PORT,
        host: str | None = None,
        look_s: float = LOOK_S,
    ) -> None:
        self._certificate = certificate
        self._decide = decide
        self._log = log
        self._place = host, port
        self._look_s = look_s
        self._turns = asyncio.Semaphore(AT_ONCE_MAX)

    async def run(self) -> None:
        """Works until cancelled."""
        while True:
            if used := await self._certificate.look():
                await self._serve(used)
            await asyncio.sleep(self._look_s)

    async def _serve(self, used: Certificate) -> None:
        """Serves until the objects of the webhook are deleted."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        _load(context, used)
        async with self._listening(context):
            while True:
                await asyncio.sleep(self._look_s)
                try:
                    newest = await self._certificate.look()
                except (ApiError, ConfigError) as error:
                    self._log.api_failed(error)
                    continue  # the certificate in use stays valid
                if newest is None:
                    return
                if newest != used:
                    _load(context, newest)  # for new connections
                    used = newest

    @asynccontextmanager
    async def _listening(self, context: ssl.SSLContext) -> AsyncIterator[None]:
        application = web.Application(client_max_size=REVIEW_BYTES_MAX)
        application.add_routes([web.post("/validate", self._review)])
        runner = web.AppRunner(application, access_log=None)
        await runner.setup()
        try:
            # On a single node, two controllers may share the host and the port.
            await web.TCPSite(runner, *self._place, ssl_context=context, reuse_port=True).start()
            yield
        finally:
            await runner.cleanup()

    async def _review(self, asked: web.Request) -> web.Response:
        try:
            request = (await asked.json())["request"]
            uid = request["uid"]
        except (ValueError, KeyError, TypeError):
            raise web.HTTPBadRequest(text="expected an AdmissionReview with a request") from None
        try:
            async with self._turns:
                decision = await self._decide(request)
        except Exception as error:  # noqa: BLE001 - whatever it is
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
    file = os.memfd_create("certificate")
    try:
        os.write(file, f"{certificate.public}{certificate.key}".encode())
        context.load_cert_chain(f"/proc/self/fd/{file}")
    finally:
        os.close(file)
