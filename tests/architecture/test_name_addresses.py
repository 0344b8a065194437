"""Few files outside the core know the addresses that stand for names."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
KNOWS = re.compile(r"\bname_address\b|\b100::|protocol\.values import (?:\([^)]*|.*)\bNAMES\b")
MAY_KNOW = {
    "weaveipam/client/names.py": "finds names for all others",
    "weaveipam/config/gateways.py": "gives an operator's pool for names no gateway",
    "weaveipam/daemon/documents.py": "leaves names out of rings and transfers",
    "weaveipam/daemon/ui/model.js": "hides an operator's pool for names, which the API lists",
    "weaveipam/integrations/nephio/names.py": "each network instance has a pool for names of its own",
    "weaveipam/integrations/netbox/entries.py": "keeps addresses that only number entries out of NetBox",
    "weaveipam/integrations/netbox/staging.py": "stages records in the same prefix, unrelated to names",
    "weaveipam/routing/services/driver/multicast.py": "has unrelated proxy entries in the same prefix",
}

pytestmark = pytest.mark.sources


def test_names_stay_inside_the_core() -> None:
    """Outside the core, only listed files know the name addresses. Others use `weaveipam.client.names`."""
    sources = (path for package in ("weaveipam", "cni") for path in (ROOT / package).rglob("*"))
    found = {
        path.relative_to(ROOT).as_posix()
        for path in sources
        if path.suffix in {".py", ".js"} and not path.is_relative_to(ROOT / "weaveipam" / "core")
        if KNOWS.search(path.read_text())
    }

    assert set(MAY_KNOW) == found
