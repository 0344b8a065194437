"""Reads the Kubernetes objects for an import, either from files or from the API server."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Mapping, Sequence
from typing import IO

from weaveipam.cli.common import Failure, note
from weaveipam.cli.output import StepCounter
from weaveipam.errors import ConfigError
from weaveipam.kube.access import from_environment
from weaveipam.kube.client import PODS, ApiError, Client, Keep, Kind, NotFoundError, Object
from weaveipam.kube.manifests import read_objects

SLOW_BYTES = 4 << 20
"""The file size above which a progress message is printed, because parsing takes several seconds."""


def from_files(files: Sequence[IO[bytes]], read: Callable[[IO[bytes]], bytes]) -> list[Object]:
    """
    Returns the objects in files of kubectl output. `read` returns the content of one file.

    Raises:
        Failure: a file cannot be read, or contains no objects.
    """
    objects: list[Object] = []
    for file in files:
        content = read(file)
        if len(content) > SLOW_BYTES:
            note(f"reading {file.name}, {len(content) >> 20} MiB")
        try:
            objects += read_objects(content)
        except ValueError as error:
            raise Failure(f"{file.name}: {error}") from None
    return objects


def from_server(
    api_versions: Mapping[str, Sequence[str]], keep: Keep = lambda item: item, *, pods_of: str = ""
) -> list[Object]:
    """
    Lists all objects of the given kinds, using the kubeconfig or the pod's service account.

    Args:
        api_versions: The possible API versions of each kind. The first version that the server has is used.
            If it has none of them, the kind contributes no objects.
        keep: Returns the part of an object to keep, which saves memory.
        pods_of: A node name. If it is set, only the pods on that node are listed.

    Raises:
        Failure: the API server is unreachable, or rejects a request.
    """
    try:
        return asyncio.run(_list_objects(api_versions, keep, pods_of))
    except ConfigError as error:
        raise Failure(f"{error}. Set $KUBECONFIG, or specify a file with the resources: see --help") from None
    except ApiError as error:
        raise Failure(str(error), "You can also specify a file with kubectl's output: see --help") from None


async def _list_objects(api_versions: Mapping[str, Sequence[str]], keep: Keep, pods_of: str) -> list[Object]:
    objects: list[Object] = []
    progress = StepCounter("objects read")

    def count_and_keep(item: Object) -> Object:
        progress.step()
        return keep(item)

    async with Client(from_environment(os.environ)) as client:
        for name, versions in api_versions.items():
            for version in versions:
                group, _, number = version.rpartition("/")
                kind = Kind(_plural(name), group, number)
                fields = f"spec.nodeName={pods_of}" if pods_of and kind == PODS else ""
                try:
                    listing = await client.listing(kind, fields=fields, keep=count_and_keep)
                except NotFoundError:
                    continue
                # The API server omits these two fields from the items of a list.
                objects += [{"apiVersion": version, "kind": name, **item} for item in listing.items]
                break
    return objects


def _plural(kind: str) -> str:
    """Returns the resource name of a kind as used in URLs, such as `network-attachment-definitions`."""
    if kind == "NetworkAttachmentDefinition":
        return "network-attachment-definitions"
    return {"Community": "communities", "ServiceL2Status": "servicel2statuses"}.get(kind, f"{kind.lower()}s")
