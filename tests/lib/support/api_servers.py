"""API servers for fixtures."""

from __future__ import annotations

import os

import pytest

from simulations.apiserver import PROGRAMS, ApiServer, find_programs


def new_api_server(folders: pytest.TempPathFactory) -> ApiServer:
    """An API server to use in `with`. The test is skipped if a program is missing."""
    missing = [name for name in PROGRAMS if name not in find_programs(os.environ)]
    if missing:
        pytest.skip(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(missing)}; see `make kubernetes`")
    return ApiServer(folders.mktemp("kubernetes"))
