"""Compiles this package's `.proto` files at run time, so that no generated code has to be maintained."""

from __future__ import annotations

import functools
from collections.abc import Mapping
from dataclasses import dataclass
from importlib import resources
from pathlib import Path
from typing import Any, TypeAlias

from google.protobuf import descriptor_pb2, descriptor_pool, message, message_factory
from grpc_tools import protoc

from weaveipam.system.memory_file import memory_file

Message: TypeAlias = Any
"""A protobuf message, whose fields are known only at run time."""

DecodeError = message.DecodeError
"""The exception for bytes that are not a valid message of the expected type."""

DESCRIPTORS = descriptor_pool.DescriptorPool()
"""The descriptors of all schemas that have been loaded."""


@dataclass(frozen=True, slots=True)
class Method:
    """An RPC method of a service."""

    path: str
    """The method's path, as `/PACKAGE.SERVICE/METHOD`."""
    request: type[Message]
    response: type[Message]
    """The response class. Both message classes take keyword arguments, with dicts for nested messages."""
    client_streams: bool = False


@dataclass(frozen=True, slots=True)
class ServiceSchema:
    """The definition of a gRPC service."""

    name: str
    """The full name, including the package."""
    methods: Mapping[str, Method]
    """The service's methods, by name."""


@functools.cache
def load(file: str, name: str) -> ServiceSchema:
    """Loads a `.proto` file from this package, and returns the service with the full name `name`."""
    for compiled in _compile(file).file:
        DESCRIPTORS.Add(compiled)
    methods = {
        method.name: Method(
            f"/{name}/{method.name}",
            message_factory.GetMessageClass(method.input_type),
            message_factory.GetMessageClass(method.output_type),
            method.client_streaming,
        )
        for method in DESCRIPTORS.FindServiceByName(name).methods
    }
    return ServiceSchema(name, methods)


def purelb() -> ServiceSchema:
    """Returns the schema of the service that PureLB calls for its external groups."""
    return load("purelb.proto", "purelb.ipam.v1.IPAM")


def ipam() -> ServiceSchema:
    """Returns the schema of weaveipam's own service."""
    return load("weaveipam.proto", "weaveipam.v1.IPAM")


def nephio() -> ServiceSchema:
    """Returns the schema of the service of Nokia's k8s-ipam."""
    return load("resource.proto", "resource.Resource")


def serialized_descriptors(file: str) -> list[bytes]:
    """
    Returns the serialized descriptor of a loaded file, with comments, followed by those of its imports.

    Raises:
        KeyError: the file has not been loaded.
    """
    files = _compile(DESCRIPTORS.FindFileByName(file).name).file
    return [compiled.SerializeToString() for compiled in reversed(files)]


@functools.cache
def _compile(file: str) -> descriptor_pb2.FileDescriptorSet:
    """Runs protoc, and returns the descriptors of a file's imports, followed by the file's own."""
    with memory_file("descriptors") as output:
        status = protoc.main(
            [
                "protoc",
                f"--proto_path={Path(__file__).parent}",
                f"--proto_path={resources.files('grpc_tools') / '_proto'}",
                f"--descriptor_set_out={output}",
                "--include_imports",
                "--include_source_info",
                file,
            ]
        )
        assert status == 0, f"{file} does not compile"
        return descriptor_pb2.FileDescriptorSet.FromString(output.read_bytes())
