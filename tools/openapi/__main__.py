"""
Generates `openapi.json` from the daemon's table of HTTP operations.

`make generate` runs this. With `--check` it changes nothing, and fails if the file is out of date.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from tools.openapi import pools
from tools.openapi.responses import nullable, records, ref, schema_of
from weaveipam.client import responses
from weaveipam.core.protocol.refusals import Reason
from weaveipam.daemon.documents import PROBLEMS
from weaveipam.daemon.http.application import BODY_BYTES_MAX
from weaveipam.daemon.http.fields import Body, Field, Schema
from weaveipam.daemon.http.operations import GROUPS, OPERATIONS, Operation
from weaveipam.daemon.http.scopes import ALLOCATION_OPERATIONS, READ_OPERATIONS

FILE = Path(__file__).resolve().parents[2] / "weaveipam/daemon/http/openapi.json"
API_DESCRIPTION = (
    "The daemon serves this API on its Unix socket, which needs no token, and with `--http` on TCP. A range"
    " is `10.32.0.0/24`, `10.32.0.5-10.32.0.9`, or one address. Counts of IPv6 addresses can exceed 2^53."
    " Unknown fields and parameters are rejected. Later releases may add fields to responses."
)
TOKEN_DESCRIPTION = (
    "Required only on the TCP port. The token in the daemon's file `http.token` has"  # noqa: S105 - not a secret
    " full access. A token from `weaveipam token create` may use the operations that list its scope in"
    " `x-scopes`."
)
REASONS = {
    Reason.EXHAUSTED: "no reachable daemon has a matching free address",
    Reason.IN_USE: "the address is allocated to another key, or the resource to delete is in use",
    Reason.NOT_OWNER: "another daemon owns the address, and is unreachable or will not transfer it",
    Reason.CONFLICT: "the key already has a different allocation, or the daemon cannot leave",
    Reason.NO_SUCH_POOL: "the pool does not exist, or no pool matches the request",
    Reason.NOT_FOUND: "the address is in no pool, the key has no allocation, or the path does not exist",
    Reason.NOT_READY: (
        "the cluster has not formed, the daemon is starting, leaving or stopping, or another daemon did not"
        " respond"
    ),
    Reason.OVERLOADED: "too many requests are pending",
    Reason.INVALID: "the request is malformed, and the message identifies the field",
}
OTHER_ERRORS = {
    401: "`unauthorized`: the token is missing, wrong or revoked.",
    403: "`forbidden`: the request is outside the scope of the token.",
    413: f"`invalid`: the body is larger than {BODY_BYTES_MAX} bytes.",
    500: "`internal`: the daemon hit an unexpected error. See its log.",
}
ERRORS = {
    400: "Invalid",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    409: "Conflict",
    413: "TooLarge",
    500: "Internal",
    503: "Unavailable",
}


def error_response(status: int) -> Schema:
    """Returns the OpenAPI response object for an HTTP error status."""
    types = [f"`{reason}`: {REASONS[reason]}." for reason in Reason if PROBLEMS[reason][0] == status]
    content = {"application/problem+json": {"schema": ref("Refusal")}}
    retry = {
        "description": "Seconds to wait before retrying.",
        "required": True,
        "schema": {"type": "integer"},
    }
    headers = {503: {"headers": {"Retry-After": retry}}}.get(status, {})
    return {"description": " ".join(types) or OTHER_ERRORS[status], **headers, "content": content}


def body_schemas(body: Body) -> dict[str, Schema]:
    """Returns the schemas of a request body and of its nested objects, by name."""
    schemas: dict[str, Schema] = {}
    properties = {}
    for key, field in body.form.items():
        schema, description = field.schema, field.description
        if inner := schema.get("$ref"):
            schemas, schema = schemas | body_schemas(inner), ref(inner.name)
        elif inner := schema.get("items", {}).get("$ref"):
            schemas, schema = schemas | body_schemas(inner), {**schema, "items": ref(inner.name)}
        if key in body.exclusions:
            others = ", ".join(f"`{other}`" for other in body.exclusions[key])
            description += f" Cannot be combined with {others}."
        properties[key] = {
            "description": description,
            **(schema if field.missing_message else nullable(schema)),
        }
    required = [key for key, field in body.form.items() if field.missing_message]
    own = {"type": "object", "required": required, "properties": properties, "additionalProperties": False}
    return schemas | {body.name: own}


def parameter(name: str, field: Field, location: str) -> Schema:
    """Returns an OpenAPI parameter object. `location` is `path` or `query`."""
    required = location == "path" or bool(field.missing_message)
    return {
        "name": name,
        "in": location,
        "required": required,
        "description": field.description,
        "schema": field.schema,
    }


def operation_object(name: str, tag: str, operation: Operation) -> Schema:
    """Returns the OpenAPI operation object for one operation."""
    summary, _, details = operation.description.partition(". ")
    media = "text/plain" if operation.response is str else "application/json"
    schema = schema_of(operation.response)
    statuses = sorted({400, 401, 403, 500, 503, *operation.refusals, *([413] if operation.body else [])})
    fields: Schema = {
        "operationId": name,
        "tags": [tag],
        "summary": summary.removesuffix("."),
        "description": (details + " Available only on the Unix socket." * operation.is_local).strip(),
        "parameters": [
            *(parameter(key, field, "path") for key, field in operation.variables.items()),
            *(parameter(key, field, "query") for key, field in operation.query.items() if field.description),
        ],
        "responses": {
            "200": {"description": "Success.", "content": {media: {"schema": schema}}},
            **{str(status): {"$ref": f"#/components/responses/{ERRORS[status]}"} for status in statuses},
        },
        "x-scopes": ["read", "allocate"]
        if name in READ_OPERATIONS
        else ["allocate"] * (name in ALLOCATION_OPERATIONS),
        "x-internal": operation.is_internal,
    }
    if operation.is_public:
        fields["security"] = [{"token": []}, {}]
        fields["description"] = f"{details} With `--http-public`, no token is required.".strip()
    if body := operation.body:
        content = {"application/json": {"schema": ref(body.name)}}
        fields["requestBody"] = {"required": not body.is_optional, "content": content}
    return {key: value for key, value in fields.items() if value}


def document() -> Schema:
    """Returns the complete OpenAPI document."""
    paths: dict[str, Schema] = {}
    for tag, (_, group) in GROUPS.items():
        for name, operation in group.items():
            # Remove aiohttp's pattern from path variables, as in `{key:.+}`.
            methods = paths.setdefault(operation.path.replace(":.+", ""), {})
            methods[operation.method.lower()] = operation_object(name, tag, operation)
    report = {"description": "The report of `weaveipam routes`. Its format is unstable.", "type": "object"}
    preview = {"description": "The planned pools and addresses. Its format is unstable.", "type": "object"}
    openapi = {"description": "This document.", "type": "object"}
    schemas = records(responses.Refusal, *(operation.response for operation in OPERATIONS.values()))
    schemas |= {**pools.schemas(), "NodeReport": report, "PreviewRequest": preview, "OpenApi": openapi}
    for operation in OPERATIONS.values():
        if operation.body and operation.body.form:
            schemas |= body_schemas(operation.body)
    return {
        "openapi": "3.1.0",
        "info": {"title": "weaveipam", "version": "1", "description": API_DESCRIPTION},
        "security": [{"token": []}],
        "tags": [{"name": tag, "description": about} for tag, (about, _) in GROUPS.items()],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "token": {"type": "http", "scheme": "bearer", "description": TOKEN_DESCRIPTION}
            },
            "responses": {name: error_response(status) for status, name in ERRORS.items()},
            "schemas": dict(sorted(schemas.items())),
        },
    }


if __name__ == "__main__":
    text = json.dumps(document(), indent=2) + "\n"
    if "--check" not in sys.argv[1:]:
        FILE.write_text(text)
    elif FILE.read_text() != text:
        sys.exit(f"{FILE.name} is out of date. Run `make generate`")
