"""The notices about dependencies that have a health check, but only have to be started."""

import pytest

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.start_order import declare_waits
from pyswarm.cli.composefile.syntax.merge import Config

CHECKED = {"healthcheck": {"test": ["CMD", "true"]}}
WITHOUT_VIP = {**CHECKED, "deploy": {"endpoint_mode": "dnsrr"}}


@pytest.mark.parametrize(
    ("db", "condition", "owner", "rows"),
    [
        ({}, "service_started", "", []),
        (CHECKED, "service_healthy", "", []),
        (CHECKED, "service_started", "", ["started-dependency"]),
        (CHECKED, "service_started", "db", ["started-sidecar-owner"]),
        ({**CHECKED, "cap_add": ["NET_ADMIN"]}, "service_started", "db", ["checked-sidecar-owner"]),
        (WITHOUT_VIP, "service_started", "", ["started-dependency"]),
    ],
)
def test_only_a_wait_for_more_than_the_file_asks_is_declared(
    db: Config, condition: str, owner: str, rows: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    declared: list[str] = []
    monkeypatch.setattr(Notices, "declare", lambda _self, row, _name, **_fields: declared.append(row))
    declare_waits("web", {"db": {"condition": condition}}, owner, {"db": db}, Notices())
    assert declared == rows


def test_the_notice_has_the_real_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    limits: list[str] = []
    monkeypatch.setattr(Notices, "declare", lambda _self, _row, _name, **fields: limits.append(fields["seconds"]))
    db = {"healthcheck": {"test": ["CMD", "true"], "interval": "2s", "retries": 5}}
    declare_waits("web", {"db": {}}, "", {"db": db}, Notices())
    assert limits == ["5"]
