"""Generates `weaveipam/daemon/http/openapi.json`, the OpenAPI description of the HTTP API."""
