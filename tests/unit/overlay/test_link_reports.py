"""Which of the kernel's reports make anti-spoofing read the host's devices."""

import pytest

from pyswarm.overlay.antispoof.plan import Bridge, BridgePort, LinkReport, is_news

BRIDGES = {
    index: Bridge(name, "02:00:00:00:00:01", frozenset(), frozenset())
    for index, name in ((3, "pswgw"), (4, "docker0"))
}
PORTS = {"veth1": BridgePort("veth1", "pswgw", "02:00:00:00:00:02", frozenset({"172.18.0.2"}))}


def test_an_ordinary_start_is_no_news() -> None:
    joins, other_end_moves = LinkReport("veth1", 3), LinkReport("veth2")
    assert not is_news(joins, BRIDGES, {})
    assert not is_news(other_end_moves, BRIDGES, {})
    assert not is_news(LinkReport("veth1", 3, has_carrier=True), BRIDGES, PORTS)


@pytest.mark.parametrize(
    "report",
    [
        pytest.param(LinkReport("veth2", 3, has_carrier=True), id="a missed port can send"),
        pytest.param(LinkReport("veth1"), id="a port is gone"),
        pytest.param(LinkReport("pswgw"), id="a bridge is gone"),
        pytest.param(LinkReport("veth1", 4), id="a port is on another bridge"),
        pytest.param(LinkReport("veth2", 5), id="a bridge is new"),
    ],
)
def test_what_is_not_known_is_news(report: LinkReport) -> None:
    assert is_news(report, BRIDGES, PORTS)
