"""Kubeconfigs of managed clusters: with a credential plugin, a proxy, or a different server name."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml

from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import NAMESPACES, ApiError, ApiUnreachableError, Client, Kind
from weaveipam.kube.login import VERSIONS, Login
from weaveipam.kube.watch import follow

PROGRAM = '#!/bin/sh\necho "$KUBERNETES_EXEC_INFO" >> "$FOLDER/calls"\ncat "$FOLDER/$1"\n'


def program(folder: Path, **settings: object) -> dict[str, Any]:
    """The `exec` of a program that notes its calls, and prints the file `answer`."""
    (folder / "login").write_text(PROGRAM)
    (folder / "login").chmod(0o700)
    variables = [{"name": "FOLDER", "value": str(folder)}]
    usual = {"apiVersion": VERSIONS[0], "command": "./login", "args": ["answer"], "env": variables}
    return {**usual, "interactiveMode": "Never", **settings}


def answer(folder: Path, **status: str) -> None:
    """Sets the credentials that the program prints."""
    document = {"apiVersion": VERSIONS[0], "kind": "ExecCredential", "status": status}
    (folder / "answer").write_text(json.dumps(document))


def calls(folder: Path) -> list[Any]:
    """The request of each call of the program."""
    return [json.loads(line) for line in (folder / "calls").read_text().splitlines()]


def changed(kubeconfig: Path, folder: Path, user: object = None, **cluster: object) -> Access:
    """The access of the administrator's kubeconfig, with another user or more keys of the cluster."""
    table = yaml.safe_load(kubeconfig.read_text())
    files = {key: str(kubeconfig.with_name(name)) for key, name in table["users"][0]["user"].items()}
    table["users"][0]["user"] = user or files
    table["clusters"][0]["cluster"] |= {key.replace("_", "-"): value for key, value in cluster.items()}
    (folder / "config").write_text(yaml.safe_dump(table))
    return from_kubeconfig([folder / "config"])


@pytest.mark.slow
async def test_a_program_gives_a_certificate(any_kubeconfig: Path, tmp_path: Path) -> None:
    """A credential plugin runs once for many requests, and gets the cluster's details if it asks for them."""
    certificate, key = (any_kubeconfig.with_name(name).read_text() for name in ("admin.crt", "admin.key"))
    answer(tmp_path, clientCertificateData=certificate, clientKeyData=key)
    user = {"exec": program(tmp_path, provideClusterInfo=True)}
    extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": "a"}}]
    access = changed(any_kubeconfig, tmp_path, user, extensions=extensions)

    async with Client(access) as client, aclosing(follow(client, NAMESPACES)) as changes:
        await asyncio.gather(client.get(NAMESPACES, "default"), anext(changes))

    (call,) = calls(tmp_path)
    cluster = call["spec"].pop("cluster")
    assert {"apiVersion": VERSIONS[0], "kind": "ExecCredential", "spec": {"interactive": False}} == call
    assert cluster.pop("certificate-authority-data").startswith("LS0t")
    assert {"server": access.server, "config": {"audience": "a"}} == cluster


@pytest.mark.slow
async def test_a_token_is_replaced_when_it_is_refused_or_expired(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """A credential plugin's token is reused until it expires or is rejected."""
    async with Client(from_kubeconfig([any_kubeconfig])) as admin:
        await admin.create(Kind("serviceaccounts"), {"metadata": {"name": "person"}}, "default")
        made = await admin.create(Kind("serviceaccounts/person/token"), {"spec": {}}, "default")
    reviews, token = Kind("selfsubjectreviews", "authentication.k8s.io"), made["status"]["token"]

    async with Client(changed(any_kubeconfig, tmp_path, {"exec": program(tmp_path)})) as client:
        answer(tmp_path, token=token[:-9])
        with pytest.raises(ApiError, match="401"):
            await client.create(reviews, {})
        for year in (2001, 2999, 2999):
            answer(tmp_path, token=token, expirationTimestamp=f"{year}-01-01T00:00:00Z")
            assert (await client.create(reviews, {}))["status"]["userInfo"]["username"].endswith(":person")

    assert [{"interactive": False}] * 3 == [call["spec"] for call in calls(tmp_path)]


@pytest.mark.parametrize(
    ("settings", "output", "complaint"),
    [
        ({"command": "./missing", "installHint": "Install it."}, "", "cannot be started: .*Install it."),
        ({"args": ["missing"]}, "", "has failed with status 1"),
        ({"apiVersion": "client.authentication.k8s.io/v1alpha1"}, "", "apiVersion in exec must be"),
        ({"interactiveMode": "Sometimes"}, "", "interactiveMode in exec must be"),
        ({"env": {"A": "b"}}, "", "name and value in env"),
        ({}, "secret", "no valid ExecCredential"),
        ({}, json.dumps({"apiVersion": VERSIONS[1], "status": {"token": "secret"}}), "the kubeconfig asks"),
        ({}, json.dumps({"apiVersion": VERSIONS[0], "status": {"clientKeyData": "secret"}}), "no token"),
    ],
)
async def test_a_failed_login_says_why(
    tmp_path: Path, settings: dict[str, object], output: str, complaint: str
) -> None:
    """A failed login reports the reason, but never includes the credential plugin's output."""
    (tmp_path / "answer").write_text(output)

    with pytest.raises(ConfigError, match=complaint) as caught:
        await Login(program(tmp_path, **settings), tmp_path, {}).credentials()

    assert "secret" not in str(caught.value)


@asynccontextmanager
async def proxy(port: int | None, heads: list[bytes]) -> AsyncIterator[str]:
    """The address of an HTTP proxy that connects all clients to one port of this host."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async with await asyncio.start_server(connect, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


@pytest.mark.slow
async def test_a_server_behind_a_proxy(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Only the proxy knows the name in `server`. The certificate must have that in `tls-server-name`."""
    heads: list[bytes] = []
    async with proxy(urlsplit(from_kubeconfig([any_kubeconfig]).server).port, heads) as address:
        keys = {"server": "https://inside.localhost:6443", "proxy_url": f"http://me:word@{address}"}
        access = changed(any_kubeconfig, tmp_path, None, **keys, tls_server_name="127.0.0.1")
        async with Client(access) as client:
            await client.get(NAMESPACES, "default")
        async with Client(replace(access, server_name=None)) as client:
            with pytest.raises(ApiUnreachableError, match="certificate verify failed"):
                await client.get(NAMESPACES, "default")

    assert heads[0].startswith(b"CONNECT inside.localhost:6443 ")
    assert b"Basic bWU6d29yZA==" in heads[0]
