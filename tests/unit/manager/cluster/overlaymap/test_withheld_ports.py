"""Ports that trust local addresses get no IPv6 clients unless the user asks for them."""

from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.types import (
    Cluster,
    ClusterExtras,
    ClusterSpec,
    Domain,
    DomainTarget,
    Endpoint,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.cluster.overlaymap.entries import restricted_ports, service_entry
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Event, Store
from pyswarm.manager.consensus.state.view import LiveView

PORTS = tuple(
    PortConfig(protocol="tcp", published_port=published, target_port=target)
    for published, target in ((25, 25), (8080, 80), (8081, 81))
)
HOST_PORTS = tuple(replace(port, publish_mode="host") for port in PORTS)
WITH_DOMAIN = Endpoint(ports=PORTS, domains=(Domain("shop.test"),))


def over_ipv6(endpoint: Endpoint, labels: dict[str, str], *tasks: Task) -> list[int]:
    service = Service(id="s", spec=ServiceSpec(labels=labels), endpoint=endpoint)
    return [port.published for port in service_entry(service, has_ipv6=True, tasks=tasks).ipv6_ports or ()]


@pytest.mark.parametrize(
    ("endpoint", "labels", "expected"),
    [
        (Endpoint(ports=PORTS), {}, [8080, 8081]),
        (replace(WITH_DOMAIN, domain_port=80), {}, [8081]),
        (replace(WITH_DOMAIN, domain_target=DomainTarget(ports={"shop.test": 81})), {}, [8080]),
        (WITH_DOMAIN, {}, []),
        (WITH_DOMAIN, {DUAL_STACK_LABEL: "25,8080"}, [25, 8080]),
        (WITH_DOMAIN, {IPV6_ONLY_LABEL: "25"}, [25]),
        (WITH_DOMAIN, {DUAL_STACK_LABEL: "25", IPV4_ONLY_LABEL: "25"}, []),
        (WITH_DOMAIN, {DUAL_STACK_LABEL: "all"}, []),
        (replace(WITH_DOMAIN, ports_allow=("2001:db8::/32",)), {}, []),
    ],
)
def test_port_25_and_the_target_of_a_domain_are_relayed_only_on_request(
    endpoint: Endpoint, labels: dict[str, str], expected: list[int]
) -> None:
    assert over_ipv6(endpoint, labels) == expected


def test_the_domain_port_of_an_old_task_is_withheld_until_the_task_has_ended() -> None:
    endpoint, old = replace(WITH_DOMAIN, domain_port=81), Task(id="t", domain_port=80)
    assert over_ipv6(endpoint, {}, old) == []
    assert over_ipv6(endpoint, {}, replace(old, status=TaskStatus(state=TaskState.SHUTDOWN))) == [8080]


def test_the_other_ports_open_once_a_task_reports_its_images_port() -> None:
    view, task = LiveView(), Task(id="t", service_id="s", domain_port=0)
    view.clusters.put(Cluster(id="c", spec=ClusterSpec(pyswarm=ClusterExtras(ipv6_ports=True))))
    view.services.put(Service(id="s", endpoint=WITH_DOMAIN))
    view.tasks.put(task)
    overlay_map = OverlayMap(cast("Store", SimpleNamespace(view=view)))
    list(overlay_map.scan_all())
    assert not overlay_map.state.services["s"].ipv6_ports

    reported = replace(task, status=TaskStatus(image_port=80))
    view.tasks.put(reported)
    overlay_map.follow([Event("update", task, reported)])
    assert [port.published for port in overlay_map.state.services["s"].ipv6_ports or ()] == [8081]


@pytest.mark.parametrize(
    ("labels", "host_ip", "expected"),
    [({}, "", [25, 8080]), ({DUAL_STACK_LABEL: "25"}, "", [8080]), ({}, "::", [])],
)
def test_in_mode_host_such_a_port_admits_only_ipv4_clients(
    labels: dict[str, str], host_ip: str, expected: list[int]
) -> None:
    ports = tuple(replace(port, host_ip=host_ip) for port in HOST_PORTS)
    service = Service(id="s", spec=ServiceSpec(labels=labels), endpoint=replace(WITH_DOMAIN, ports=ports))
    task = Task(id="t", ports=ports, domain_port=80)
    found = restricted_ports(task, service, ())
    assert {port.port: port.allow for port in found} == dict.fromkeys(expected, ("0.0.0.0/0",))
    assert restricted_ports(task, None, found) == found
