"""
The certificate of the webhook. All controllers use the same one, from the Secret `weaveipam-webhook`.

Any of them creates and renews it. The API server must trust a new certificate before the first controller
uses it, and the old one until the last controller has stopped using it:

1. A controller writes the new certificate into the Secret.
2. A controller adds it to `caBundle` in the ValidatingWebhookConfiguration. Others stay until they expire.
3. Each controller uses the new certificate when `caBundle` has it already at the controller's next `refresh`.
"""

from __future__ import annotations

import base64
import binascii
from urllib.parse import urlsplit

from weaveipam.controller.webhook.certificates import Certificate, create, is_good, join_valid
from weaveipam.kube.client import Client, ConflictError, ForbiddenError, Kind, NotFoundError, Object
from weaveipam.system.clock import Clock

NAME = "weaveipam-webhook"
"""Of the Secret and of the ValidatingWebhookConfiguration."""
SECRETS = Kind("secrets")
CONFIGURATIONS = Kind("validatingwebhookconfigurations", "admissionregistration.k8s.io")

_PUBLIC, _KEY = "tls.crt", "tls.key"


class SharedCertificate:
    """Reads the certificate from the Secret in a namespace, and creates or renews it if necessary."""

    def __init__(self, client: Client, namespace: str, clock: Clock) -> None:
        self._client = client
        self._namespace = namespace
        self._clock = clock
        self._used: Certificate | None = None

    async def refresh(self) -> Certificate | None:
        """
        Returns the certificate that this controller uses from now on. Call it every minute.

        None: the cluster has no webhook, or this controller has no rights for it.
        """
        while True:
            try:
                return await self._refresh()
            except (NotFoundError, ForbiddenError):
                self._used = None
                return None
            except ConflictError:  # another controller was faster
                continue

    async def _refresh(self) -> Certificate:
        configuration = await self._client.get(CONFIGURATIONS, NAME)
        newest = await self._read(_hosts_of(configuration))
        is_trusted = await self._trust(configuration, newest)
        if is_trusted or self._used is None:
            self._used = newest
        return self._used

    async def _read(self, hosts: set[str]) -> Certificate:
        """The certificate in the Secret, which is renewed if necessary."""
        secret = await self._client.get(SECRETS, NAME, self._namespace)
        data = secret.get("data") or {}
        stored = Certificate(_decoded(data.get(_PUBLIC, "")), _decoded(data.get(_KEY, "")))
        now = self._clock.wall()
        if stored.key and is_good(stored.public, hosts, now):
            return stored
        newest = create(hosts, now)
        data = {**data, _PUBLIC: _encoded(newest.public), _KEY: _encoded(newest.key)}
        await self._client.update(SECRETS, {**secret, "data": data})
        return newest

    async def _trust(self, configuration: Object, newest: Certificate) -> bool:
        """Makes the API server trust a certificate. Returns whether it did already."""
        settings = [webhook["clientConfig"] for webhook in configuration["webhooks"]]
        before = [_decoded(setting.get("caBundle", "")) for setting in settings]
        trusted = join_valid([newest.public, *before], self._clock.wall())
        if all(text == trusted for text in before):
            return True
        for setting in settings:
            setting["caBundle"] = _encoded(trusted)
        await self._client.update(CONFIGURATIONS, configuration)
        return False


def _hosts_of(configuration: Object) -> set[str]:
    """The names by which the API server calls the webhook."""
    hosts = set()
    for webhook in configuration["webhooks"]:
        settings = webhook["clientConfig"]
        if service := settings.get("service"):
            hosts.add(f"{service['name']}.{service['namespace']}.svc")
        else:
            hosts.add(urlsplit(settings["url"]).hostname or "")
    return hosts


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decoded(text: str) -> str:
    """The text in a Secret. It is empty if somebody has written something else there."""
    try:
        return base64.b64decode(text).decode()
    except (binascii.Error, UnicodeDecodeError):
        return ""
