"""Writes `weaveipam/daemon/http/openapi.json`, the description of the HTTP API."""
