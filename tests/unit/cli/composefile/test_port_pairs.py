"""One port on an IPv4 and an IPv6 address, from the file to the leader, and the warning about port 25."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.translated import specs_of, translated

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES
from pyswarm.cli.composefile.cluster.ports import smtp_notices, withheld_smtp_notices
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    Cluster,
    PortConfig,
    Service,
    ServiceSpec,
)
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.control.validate.ports import check_ports
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint

PAIR = ["192.0.2.10:25:25", "[2001:db8::10]:25:25"]


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def with_ports(ports: list[str]) -> Translation:
    return translated(json.dumps({"services": {"mail": {"image": "mail", "ports": ports}}}))


def spec_with(ports: list[str]) -> ServiceSpec:
    return specs_of(with_ports(ports))["app_mail"]


@pytest.mark.parametrize(
    ("ports", "targets"),
    [
        (PAIR, {"192.0.2.10": 25, "2001:db8::10": 25}),
        (["0.0.0.0:25:25", "[2001:db8::10]:25:26"], {"0.0.0.0": 25, "2001:db8::10": 26}),
        (["192.0.2.10:25:25", "[::]:25:25"], {"192.0.2.10": 25, "::": 25}),
    ],
)
def test_each_address_gets_its_own_port(ports: list[str], targets: dict[str, int]) -> None:
    endpoint = spec_with(ports).endpoint_spec
    assert endpoint is not None
    assert {port.host_ip: port.target_port for port in endpoint.ports} == targets
    assert {(port.published_port, port.publish_mode) for port in endpoint.ports} == {(25, "host")}
    check_ports(endpoint.ports, "vip")


@pytest.mark.parametrize("other", [["25:25"], ["192.0.2.11:25:25"], [PAIR[1], "[2001:db8::11]:25:25"]])
def test_any_other_repetition_is_refused_with_the_rule(other: list[str]) -> None:
    with pytest.raises(CliError, match="only once, or on one IPv4 address and one IPv6 address"):
        with_ports([PAIR[0], *other])


@pytest.mark.parametrize("addresses", [("::1", ""), ("::1", "::2"), ("::1", "127.0.0.1", "::2")])
def test_the_leader_refuses_any_other_repetition(addresses: tuple[str, ...]) -> None:
    port = PortConfig(protocol="tcp", target_port=25, published_port=25, publish_mode="host")
    with pytest.raises(InvalidArgument, match="duplicate published ports"):
        check_ports([replace(port, host_ip=address) for address in addresses], "vip")


def test_a_pair_gets_both_ports() -> None:
    spec = spec_with(PAIR)
    spec = replace(spec, task_template=replace(spec.task_template, networks=()))
    view = LiveView()
    view.clusters.put(Cluster(id="c"))
    assert len(allocate_endpoint(view, Service(id="s", spec=spec)).endpoint.ports) == 2


@pytest.mark.parametrize(
    ("ports", "has_ipv6_ports", "is_relayed"),
    [
        (["25:25"], True, False),
        (["25:25", "[::]:25:25"], True, True),
        (["25:25"], False, False),
        (PAIR, False, True),
        (["0.0.0.0:25:25"], True, False),
        (["[::1]:25:25"], True, False),
        (["587:587", "25:25/udp"], True, False),
    ],
)
def test_a_relayed_port_25_gets_a_warning(ports: list[str], has_ipv6_ports: bool, is_relayed: bool) -> None:
    warning = f"mail: {DIFFERENCES['smtp-over-ipv6'].notice(port=25, target=25)}"
    assert smtp_notices(with_ports(ports).stack, has_ipv6_ports=has_ipv6_ports) == (
        [warning] if is_relayed else []
    )


@pytest.mark.parametrize("ports", [["25:25"], ["0.0.0.0:25:25"], ["[::]:25:25"], ["25:25", "[::]:25:25"]])
def test_a_port_25_without_an_address_gets_a_notice(ports: list[str]) -> None:
    notice = f"mail: {DIFFERENCES['smtp-without-ipv6'].notice(port=25, target=25)}"
    lines = withheld_smtp_notices(with_ports(ports).stack, has_ipv6_ports=True).lines()
    assert lines == ([notice] if ports == ["25:25"] else [])
