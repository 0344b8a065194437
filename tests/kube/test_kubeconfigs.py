"""Kubeconfigs as people have them give the same user at a real API server as with kubectl."""

from __future__ import annotations

import base64
import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.kubernetes.programs import find
from weaveipam.kube.access import from_environment, from_kubeconfig
from weaveipam.kube.client import Client

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not find("kubectl"), reason="needs kubectl")]
REVIEWS = "/apis/authentication.k8s.io/v1/selfsubjectreviews"


def variants(server: ApiServer, folder: Path) -> dict[str, bytes]:
    """The contents of files, by what is special about them."""
    admin = from_kubeconfig([server.kubeconfig])
    create = [str(find("kubectl")), f"--kubeconfig={server.kubeconfig}", "create"]
    subprocess.run([*create, "serviceaccount", "reader"], check=True)
    (folder / "token").write_bytes(subprocess.check_output([*create, "token", "reader"]) + b"\r\n")
    own = {"client-certificate": str(admin.certificate), "client-key": str(admin.key)}
    authority = "# Zürich\n".encode() + Path(str(admin.authority)).read_bytes()
    cluster = {"server": admin.server, "certificate-authority-data": base64.encodebytes(authority).decode()}

    def table(user: Mapping[str, object] = own) -> dict[str, Any]:
        return {
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "u", "user": user}],
            "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
            "current-context": "x",
        }

    usual = yaml.dump(table())
    other = {"as": "ann", "as-uid": "7", "as-groups": ["a", "b"], "as-user-extra": {"a.io/b": ["c", "d"]}}
    texts = {
        "JSON with tabs": json.dumps(table(), indent="\t"),
        "YAML in braces": yaml.dump(table(), default_flow_style=True),
        "a repeated key": f"current-context: old\n{usual}",
        "two documents": f"{usual}---\ncurrent-context: old\n",
        "an unknown key": yaml.dump(table({**own, "client-key2": "old"})),
        "a newer token in a file": yaml.dump(table({"token": "old", "tokenFile": "token"})),
        "another user": yaml.dump(table({**own, **other})),
    }
    windows = {name: usual.replace("\n", "\r\n").encode(name) for name in ("utf-16", "utf-8-sig")}
    return windows | {name: text.encode() for name, text in texts.items()}


async def compare(environ: dict[str, str], what: str) -> None:
    """Asks the server for the authenticated user, through both our client and kubectl."""
    command = [str(find("kubectl")), "auth", "whoami", "--output=json"]
    theirs = subprocess.run(command, env=environ, capture_output=True, check=False)  # noqa: ASYNC221 - nothing else runs
    assert 0 == theirs.returncode, (what, theirs.stderr)
    async with Client(from_environment(environ)) as client:
        ours = await (await client.request("POST", REVIEWS, body={})).json()
    assert json.loads(theirs.stdout)["status"] == ours["status"], what


async def test_the_usual_file_is_read_as_by_kubectl(api_server: ApiServer, tmp_path: Path) -> None:
    """The default kubeconfig, `~/.kube/config`, is read as kubectl reads it."""
    folder = tmp_path / ".kube"
    folder.mkdir()
    for what, content in variants(api_server, folder).items():
        (folder / "config").write_bytes(content)
        await compare({"HOME": str(tmp_path)}, what)


async def test_missing_and_empty_files_are_skipped(api_server: ApiServer, tmp_path: Path) -> None:
    """Missing and empty files in `$KUBECONFIG` are skipped."""
    (tmp_path / "empty").touch()
    paths = f"{tmp_path}/gone::{tmp_path}/empty:{api_server.kubeconfig}"
    await compare({"HOME": str(tmp_path), "KUBECONFIG": paths}, paths)
