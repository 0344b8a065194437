"""Compiles the `.proto` files of this package at run time, so that there is no generated code to keep."""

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
"""A message of protobuf. Its fields are known only at run time."""

DecodeError = message.DecodeError
"""Bytes are not a message of the expected type."""

DESCRIPTORS = descriptor_pool.DescriptorPool()
"""All schemas that are loaded."""


@dataclass(frozen=True, slots=True)
class Method:
    """A call of a service."""

    path: str
    """`/PACKAGE.SERVICE/METHOD`."""
    request: type[Message]
    response: type[Message]
    """Both take fields as keyword arguments, and dictionaries for the messages inside."""
    client_streams: bool = False


@dataclass(frozen=True, slots=True)
class ServiceSchema:
    """A service of a schema."""

    name: str
    """With its package."""
    methods: Mapping[str, Method]
    """By name."""


@functools.cache
def load(file: str, name: str) -> ServiceSchema:
    """Returns the service with this full name, from a `.proto` file beside this module."""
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
    """The service of PureLB's external groups."""
    return load("purelb.proto", "purelb.ipam.v1.IPAM")


def ipam() -> ServiceSchema:
    """Our own service."""
    return load("weaveipam.proto", "weaveipam.v1.IPAM")


def nephio() -> ServiceSchema:
    """The service of Nokia's k8s-ipam."""
    return load("resource.proto", "resource.Resource")


def described(file: str) -> list[bytes]:
    """
    The encoded descriptors of a loaded file, with its comments, and then of the files that it imports.

    Raises:
        KeyError: it is not loaded.
    """
    files = _compile(DESCRIPTORS.FindFileByName(file).name).file
    return [compiled.SerializeToString() for compiled in reversed(files)]


@functools.cache
def _compile(file: str) -> descriptor_pb2.FileDescriptorSet:
    """The descriptors of a file, after those of the files that it imports."""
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
