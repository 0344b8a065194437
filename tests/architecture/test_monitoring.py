"""The files in deploy/monitoring: tested rules, and a section in the manual for each alert."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import Any

import yaml

from support.alerts import needs_promtool

ROOT = Path(__file__).resolve().parents[2]
MONITORING = ROOT / "deploy" / "monitoring"
PAGE = ROOT / "docs" / "monitoring.md"


def groups() -> list[dict[str, Any]]:
    """The groups of rules."""
    found: list[dict[str, Any]] = yaml.safe_load((MONITORING / "rules.yaml").read_text())["groups"]
    return found


def alerts() -> dict[str, dict[str, Any]]:
    """All alerts by name."""
    return {rule["alert"]: rule for group in groups() for rule in group["rules"] if "alert" in rule}


@needs_promtool
def test_rules_do_what_their_tests_say() -> None:
    """Prometheus's own test program finds the expected sums and alerts."""
    command = ["promtool", "test", "rules", str(MONITORING / "rules_test.yaml")]
    outcome = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert outcome.returncode == 0, outcome.stdout + outcome.stderr


def test_every_alert_has_a_test() -> None:
    """Each alert has a test in which it fires."""
    tests = yaml.safe_load((MONITORING / "rules_test.yaml").read_text())["tests"]
    cases = [case for test in tests for case in test.get("alert_rule_test", ())]

    assert alerts().keys() == {case["alertname"] for case in cases if case["exp_alerts"]}


def test_every_alert_has_a_runbook() -> None:
    """Each alert links to its section in the manual, and each section belongs to an alert."""
    sections = re.findall(r"^### (Weaveipam\w+)$", PAGE.read_text(), re.MULTILINE)
    named = {name: rule["annotations"]["runbook"] for name, rule in alerts().items()}

    assert named == {name: f"docs/{PAGE.name}#{name.lower()}" for name in sections}


def test_the_operator_gets_the_same_rules() -> None:
    """The object for the Prometheus Operator has the same rules as the file for Prometheus."""
    rule = yaml.safe_load((MONITORING / "prometheusrule.yaml").read_text())

    assert rule["spec"] == {"groups": groups()}
