"""Prometheus accepts the alert rules, and they fire when they should."""

import subprocess

import pytest
from support.env import require_binary
from support.repository import ROOT


@pytest.mark.parametrize(
    ("command", "file"), [("check", "deploy/monitoring/alerts.yml"), ("test", "tests/integration/alert_cases.yml")]
)
def test_promtool_passes_the_alert_rules(command: str, file: str) -> None:
    require_binary("promtool")
    result = subprocess.run(
        ["promtool", command, "rules", ROOT / file], text=True, capture_output=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    assert "SUCCESS" in result.stdout
