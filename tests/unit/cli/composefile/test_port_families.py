"""``0.0.0.0`` and ``[::]`` in a Compose file, from the file to the entry that hosts read."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.translated import specs_of, translated

from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.types import Endpoint, Service
from pyswarm.manager.cluster.overlaymap.entries import service_entry

CHOSEN_PORT = 30000


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def with_ports(ports: list[str], network_options: dict[str, str] | None = None, **keys: str) -> Translation:
    networks = {"default": {"driver_opts": network_options}} if network_options else {}
    return translated(
        json.dumps({"services": {"web": {"image": "web", "ports": ports, **keys}}, "networks": networks})
    )


def open_ports(translation: Translation, *, has_ipv6: bool = True) -> tuple[list[int], list[int]]:
    """Returns the ports of the mesh that answer over IPv4, and those that answer over IPv6."""
    spec = specs_of(translation)["app_web"]
    assert spec.endpoint_spec is not None
    ports = tuple(
        replace(port, published_port=port.published_port or CHOSEN_PORT) for port in spec.endpoint_spec.ports
    )
    entry = service_entry(Service(id="s", spec=spec, endpoint=Endpoint(ports=ports)), has_ipv6=has_ipv6)
    over_ipv4 = [port.published for port in entry.ports if port not in (entry.ipv6_only_ports or ())]
    return over_ipv4, [port.published for port in entry.ipv6_ports or ()]


@pytest.mark.parametrize(
    ("ports", "over_ipv4", "over_ipv6"),
    [
        (["8080:80"], [8080], [8080]),
        (["0.0.0.0:8080:80"], [8080], []),
        (["[::]:8080:80"], [], [8080]),
        (["[0:0::0]:8080:80"], [], [8080]),
        (["0.0.0.0:8080:80", "[::]:8080:80"], [8080], [8080]),
        (["[::]:8080:80", "8080:80"], [8080], [8080]),
        (["0.0.0.0:8080-8081:80-81", "8082:80"], [8080, 8081, 8082], [8082]),
        (["0.0.0.0::80", "8080:80"], [CHOSEN_PORT, 8080], [8080]),
        (["0.0.0.0:53:53/udp", "53:53"], [53, 53], [53]),
        (["[::1]:8080:80"], [], []),
        (["25:2525", "2525:25", "587:587", "25:25/udp"], [25, 25, 587, 2525], [25, 587]),
        (["[::]:25:25"], [], [25]),
        (["25:25", "[::]:25:25"], [25], [25]),
        (["0.0.0.0:25:25", "[::]:25:25"], [25], [25]),
    ],
)
def test_the_address_chooses_the_ip_versions(ports: list[str], over_ipv4: list[int], over_ipv6: list[int]) -> None:
    assert open_ports(with_ports(ports)) == (over_ipv4, over_ipv6)


@pytest.mark.parametrize("port", ["8080:80", "0.0.0.0:8080:80", "[::]:8080:80"])
def test_without_the_setting_every_port_answers_over_ipv4_alone(port: str) -> None:
    translation = with_ports([port])
    assert open_ports(translation, has_ipv6=False) == ([8080], [])
    assert translation.ipv6_services == (("web",) if "[" in port else ())


def test_a_default_binding_on_all_of_ipv4_means_both_versions() -> None:
    options = {"com.docker.network.bridge.host_binding_ipv4": "0.0.0.0"}
    assert open_ports(with_ports(["8080:80"], options)) == ([8080], [8080])


@pytest.mark.parametrize(
    ("ports", "host_ip"),
    [
        (["8080:80"], ""),
        (["0.0.0.0:8080:80"], "0.0.0.0"),
        (["[::]:8080:80"], "::"),
        (["[::1]:8080:80"], "::1"),
        (["0.0.0.0:8080:80", "[::]:8080:80"], ""),
    ],
)
def test_in_mode_host_the_engine_gets_the_address(ports: list[str], host_ip: str) -> None:
    (spec,) = with_ports(ports, network_mode="bridge").stack.services
    (port,) = spec["EndpointSpec"]["Ports"]
    assert (port["PublishMode"], port.get("HostIP", "")) == ("host", host_ip)


def test_the_versions_of_one_port_cannot_have_different_targets() -> None:
    with pytest.raises(CliError, match="publishes port 8080/tcp only once"):
        with_ports(["0.0.0.0:8080:80", "[::]:8080:81"])
