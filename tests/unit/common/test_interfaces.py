"""Which device a route uses, read from the output of a stand-in for ``ip``."""

from pathlib import Path

import pytest

from pyswarm.common.system.interfaces import policy_route_device, route_device


@pytest.mark.parametrize(
    ("script", "device", "policy_device"),
    [
        ("""echo '[{"dev": "eth0"}]'""", "eth0", ""),
        ("""echo '[{"dev": "wg0", "table": "51820"}]'""", "wg0", "wg0"),
        ("""echo '[{"type": "local", "dev": "lo", "table": "local"}]'""", "lo", ""),
        ("exit 2", "", ""),
        ("echo not JSON", "", ""),
    ],
)
def test_only_a_route_of_another_table_than_the_main_one_comes_from_a_rule(
    script: str, device: str, policy_device: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "ip"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert (route_device("192.0.2.1"), policy_route_device("192.0.2.1")) == (device, policy_device)
