"""The files in deploy/gitops are those of the manual, and agree with the chart."""

from __future__ import annotations

import re
import textwrap

import yaml

from support.chart import CHART, ROOT
from weaveipam import __version__

FLUX, ARGO_CD = (ROOT / "deploy" / "gitops" / name for name in ("flux.yaml", "argo-cd.yaml"))


def test_the_manual_shows_the_files() -> None:
    """The YAML blocks of the guide equal the files."""
    page = (ROOT / "docs" / "kubernetes" / "gitops.md").read_text()
    blocks = re.findall(r"^ *```yaml\n(.*?)^ *```", page, flags=re.MULTILINE | re.DOTALL)

    assert [FLUX.read_text(), ARGO_CD.read_text()] == list(map(textwrap.dedent, blocks))


def test_both_tools_get_the_chart_of_this_release() -> None:
    """The sources name the tag of this version, and the directory of the chart."""
    repository, release = (item["spec"] for item in yaml.safe_load_all(FLUX.read_text()))
    source = yaml.safe_load(ARGO_CD.read_text())["spec"]["source"]

    assert f"v{__version__}" == repository["ref"]["tag"] == source["targetRevision"]
    assert CHART == ROOT / release["chart"]["spec"]["chart"] == ROOT / source["path"]


def test_neither_tool_waits_for_a_node_that_is_down() -> None:
    """Flux does not wait for the DaemonSet, and Argo CD has no sync option that would."""
    _, release = (item["spec"] for item in yaml.safe_load_all(FLUX.read_text()))

    assert (True, True) == (release["install"]["disableWait"], release["upgrade"]["disableWait"])
    assert "PruneLast" not in ARGO_CD.read_text()
