"""Which hosts use the UDP forwarder."""

import pytest

from pyswarm.overlay.host import datapath


@pytest.mark.parametrize(
    ("setting", "has_vxlan", "expected"),
    [("auto", True, False), ("auto", False, True), ("udp", True, True), ("vxlan", False, False)],
)
def test_the_forwarder_is_used_on_request_or_for_lack_of_vxlan(
    monkeypatch: pytest.MonkeyPatch, setting: str, has_vxlan: bool, expected: bool
) -> None:
    monkeypatch.setattr(datapath, "kernel_has", lambda _kind: has_vxlan)
    assert datapath.uses_forwarder(setting) is expected
