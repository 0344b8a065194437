"""
Creates and rotates the webhook's certificate, which all replicas share in the Secret `weaveipam-webhook`.

Any replica can create or renew the certificate. The API server must trust a new certificate before the first
replica uses it, and must trust the old one until the last replica has stopped using it. A rotation therefore
has three steps:

1. A replica writes the new certificate to the Secret.
2. A replica adds it to `caBundle` in the ValidatingWebhookConfiguration. Old ones stay until they expire.
3. Each replica switches to the new certificate once a `refresh` finds that `caBundle` already contains it.
"""

from __future__ import annotations

import base64
import binascii
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from weaveipam.kube.client import Client, ConflictError, ForbiddenError, Kind, NotFoundError, Object, Reader
from weaveipam.system.clock import Clock

if TYPE_CHECKING:  # cryptography takes 8 MiB, so it is imported only if the webhook is installed
    from weaveipam.controller.webhook.certificates import Certificate

NAME = "weaveipam-webhook"
"""The name of both the Secret and the ValidatingWebhookConfiguration."""
SECRETS = Kind("secrets")
CONFIGURATIONS = Kind("validatingwebhookconfigurations", "admissionregistration.k8s.io")

_PUBLIC, _KEY = "tls.crt", "tls.key"


class SharedCertificate:
    """Reads the webhook's certificate from its Secret, and creates or renews it when necessary."""

    def __init__(self, client: Client, cached: Reader, namespace: str, clock: Clock) -> None:
        self._client = client
        self._cached = cached
        self._namespace = namespace
        self._clock = clock
        self._in_use: Certificate | None = None

    async def refresh(self) -> Certificate | None:
        """
        Returns the certificate that this replica should use from now on. Call it every minute.

        Returns None if the webhook is not installed, or if the controller lacks the RBAC permissions for it.
        """
        while True:
            try:
                return await self._refresh()
            except (NotFoundError, ForbiddenError):
                self._in_use = None
                return None
            except ConflictError:  # another replica wrote first
                continue

    async def _refresh(self) -> Certificate:
        if self._in_use is None:
            await self._cached.get(CONFIGURATIONS, NAME)  # raises without a request if it is not installed
        configuration = await self._client.get(CONFIGURATIONS, NAME)
        newest = await self._read(_hosts_of(configuration))
        is_trusted = await self._trust(configuration, newest)
        if is_trusted or self._in_use is None:
            self._in_use = newest
        return self._in_use

    async def _read(self, hosts: set[str]) -> Certificate:
        """Returns the certificate in the Secret, after renewing it if necessary."""
        from weaveipam.controller.webhook import certificates  # noqa: PLC0415 - see above

        secret = await self._client.get(SECRETS, NAME, self._namespace)
        data = secret.get("data") or {}
        stored = certificates.Certificate(
            _decode_base64(data.get(_PUBLIC, "")), _decode_base64(data.get(_KEY, ""))
        )
        now = self._clock.wall()
        if stored.key and certificates.is_usable(stored.public, hosts, now):
            return stored
        newest = certificates.create(hosts, now)
        data = {**data, _PUBLIC: _encode_base64(newest.public), _KEY: _encode_base64(newest.key)}
        await self._client.update(SECRETS, {**secret, "data": data})
        return newest

    async def _trust(self, configuration: Object, newest: Certificate) -> bool:
        """
        Adds a certificate to the webhooks' `caBundle`.

        Returns whether the bundles were already up to date.
        """
        from weaveipam.controller.webhook import certificates  # noqa: PLC0415 - see above

        settings = [webhook["clientConfig"] for webhook in configuration["webhooks"]]
        before = [_decode_base64(setting.get("caBundle", "")) for setting in settings]
        trusted = certificates.join_valid([newest.public, *before], self._clock.wall())
        if all(text == trusted for text in before):
            return True
        for setting in settings:
            setting["caBundle"] = _encode_base64(trusted)
        await self._client.update(CONFIGURATIONS, configuration)
        return False


def _hosts_of(configuration: Object) -> set[str]:
    """Returns the host names under which the API server calls the webhook."""
    hosts = set()
    for webhook in configuration["webhooks"]:
        settings = webhook["clientConfig"]
        if service := settings.get("service"):
            hosts.add(f"{service['name']}.{service['namespace']}.svc")
        else:
            hosts.add(urlsplit(settings["url"]).hostname or "")
    return hosts


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decode_base64(text: str) -> str:
    """Decodes a base64 field. Returns an empty string if the field does not contain valid text."""
    try:
        return base64.b64decode(text).decode()
    except (binascii.Error, UnicodeDecodeError):
        return ""
