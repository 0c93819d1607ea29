"""The requests that public tools send to a swarm, and the fields that each tool reads in the answers.

Each line of the table is a request of a tool, with its parameters, and the paths of the fields that it reads. In a
path, ``[]`` stands for each entry of a list, which must not be empty. Tools that need more than that have tests
below.
"""

import ipaddress
import json
import re
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from msgspec.structs import replace
from support.gateway_fakes import running_gateway
from support.requests import Api

from pyswarm.common.types import ClusterEvent, Endpoint, TaskNetwork, VirtualIP

SERVICE = {
    "Name": "web",
    "Labels": {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "* * * * *"},
    "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, "Networks": [{"Target": "app"}]},
    "Mode": {"Replicated": {"Replicas": 2}},
    "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]},
}
#: The bridge of the network app. Containers show its id.
BRIDGE = "a" * 64


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Api]:
    """A manager with a service on a network, as all these tools need one, and an engine of a new release."""
    async with (
        running_gateway(tmp_path) as rig,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(rig.socket))) as session,
    ):
        rig.engine.oldest_api, rig.engine.newest_api = "1.44", "1.52"
        api = Api(rig, session)
        await api("POST", "/swarm/init", {})
        network_id = (await api("POST", "/networks/create", {"Name": "app", "Driver": "overlay"}))[1]["Id"]
        await api("POST", "/services/create", SERVICE)
        await api("POST", "/secrets/create", {"Name": "key", "Data": "eA=="})
        await api("POST", "/configs/create", {"Name": "caddy", "Labels": {"caddy": ""}, "Data": "eA=="})
        labels = {"com.pyswarm.network.id": network_id}
        rig.engine.networks.append(
            {"Name": "app", "Id": BRIDGE, "Driver": "bridge", "Scope": "local", "Labels": labels}
        )
        allocate(api, network_id)
        yield api


def allocate(api: Api, network_id: str) -> None:
    """Assigns addresses, as the cluster does."""
    control = api.rig.control
    for service in control.services.values():
        endpoint = Endpoint(
            ports=service.spec.endpoint_spec.ports if service.spec.endpoint_spec else (),
            virtual_ips=(VirtualIP(network_id=network_id, addr="10.0.1.2/24"),),
        )
        control.services[service.id] = replace(service, endpoint=endpoint)
    for number, task in enumerate(control.tasks.values(), start=3):
        attached = TaskNetwork(network_id=network_id, addr=f"10.0.1.{number}/24")
        control.tasks[task.id] = replace(task, networks=(attached,))


def read(answer: Any, path: str) -> Iterator[Any]:
    """All values at a path such as ``[].Spec.Name``; KeyError if one is missing."""
    name, _, rest = path.partition(".")
    found = answer if name == "[]" else answer[name.removesuffix("[]")]
    several = found if name.endswith("[]") else [found]
    assert several, f"{name} is empty"
    for value in several:
        yield from read(value, rest) if rest else [value]


def filters(**wanted: Any) -> str:
    return f"filters={quote(json.dumps({name.replace('_', '-'): value for name, value in wanted.items()}))}"


RUNNING = filters(service={"web": True}, desired_state={"running": True})
CALLS = [
    # Traefik, swarm provider
    ("traefik", "GET /version", "ApiVersion"),
    (
        "traefik",
        "GET /v1.24/services",
        "[].Spec.Name [].Spec.Labels [].Spec.EndpointSpec.Mode [].Endpoint.VirtualIPs[].NetworkID"
        " [].Endpoint.VirtualIPs[].Addr",
    ),
    ("traefik", f"GET /v1.24/networks?{filters(scope={'swarm': True})}", "[].Id [].Name"),
    (
        "traefik",
        f"GET /v1.24/tasks?{RUNNING}",
        "[].Slot [].NodeID [].Status.State [].NetworksAttachments[].Network.ID"
        " [].NetworksAttachments[].Addresses[]",
    ),
    ("traefik", "GET /v1.24/nodes/{node}", "Status.Addr"),
    # Portainer's agent and server
    ("portainer", "GET /info", "Name Swarm.NodeID Swarm.ControlAvailable ServerVersion"),
    ("portainer", "GET /nodes/{node}", "ManagerStatus.Leader"),
    ("portainer", f"GET /networks/{BRIDGE}", "Ingress Scope Id"),
    ("portainer", "GET /services", "[].ID [].Version.Index [].Spec [].Endpoint.Ports[].PublishedPort"),
    ("portainer", "GET /secrets", "[].ID [].Spec.Name"),
    ("portainer", "GET /configs", "[].ID [].Spec.Name"),
    ("portainer", "GET /swarm", "ID JoinTokens.Worker Spec.Orchestration"),
    ("portainer", "GET /volumes", "Volumes Warnings"),
    # Swarmpit names 1.44 in every path
    (
        "swarmpit",
        "GET /v1.44/services",
        "[].ID [].Version.Index [].Spec.Mode [].Spec.TaskTemplate.ContainerSpec.Image",
    ),
    ("swarmpit", "GET /v1.44/services/web", "ID Spec.Labels CreatedAt UpdatedAt"),
    (
        "swarmpit",
        f"GET /v1.44/tasks?{filters(service=['web'])}",
        "[].ID [].NodeID [].Status.State [].Status.Timestamp [].DesiredState",
    ),
    ("swarmpit", f"GET /v1.44/tasks?{filters(node=['{node}'], desired_state=['running'])}", "[].ServiceID"),
    ("swarmpit", "GET /v1.44/networks", "[].Id [].Name [].Driver [].Created [].IPAM"),
    (
        "swarmpit",
        "GET /v1.44/nodes",
        "[].Description.Hostname [].Description.Resources.NanoCPUs [].Description.Engine.EngineVersion"
        " [].Status.Addr",
    ),
    ("swarmpit", "GET /v1.44/version", "ApiVersion Version"),
    # swarm-cronjob
    (
        "swarm-cronjob",
        f"GET /services?{filters(label={'swarm.cronjob.enable': True, 'swarm.cronjob.schedule': True})}",
        "[].Spec.Name [].Spec.Labels [].Spec.Mode.Replicated.Replicas [].Version.Index",
    ),
    ("swarm-cronjob", f"GET /services?{filters(name={'web': True})}", "[].Spec.TaskTemplate.ForceUpdate"),
    # docker-flow's swarm listener
    ("docker-flow", f"GET /tasks?{RUNNING}", "[].NetworksAttachments[].Network.Spec.Name"),
    ("docker-flow", "GET /nodes", "[].ID [].Description.Hostname"),
    # Shepherd, by the stock client
    ("shepherd", "GET /services/web?insertDefaults=false", "Spec.TaskTemplate.ContainerSpec.Image"),
    # cAdvisor
    ("cadvisor", "GET /info", "ServerVersion"),
    # Prometheus
    (
        "prometheus",
        "GET /services",
        "[].Endpoint.VirtualIPs[].Addr [].Endpoint.Ports[].PublishMode [].Spec.TaskTemplate.ContainerSpec.Image",
    ),
    ("prometheus", "GET /networks", "[].Id [].Name [].Scope [].Labels [].Internal [].Ingress"),
    (
        "prometheus",
        "GET /tasks",
        "[].NodeID [].ServiceID [].NetworksAttachments[].Addresses[] [].Status.PortStatus",
    ),
    ("prometheus", "GET /nodes", "[].Spec.Role [].Spec.Availability [].Description.Platform.OS [].Status.Addr"),
    # caddy-docker-proxy
    ("caddy", "GET /info", "Swarm.LocalNodeState Swarm.ControlAvailable"),
    ("caddy", "GET /configs", "[].ID [].Spec.Labels"),
    ("caddy", "GET /configs/caddy", "Spec.Data"),
    ("caddy", f"GET /networks/{BRIDGE}", "Id Name Scope Ingress"),
    # Ansible's modules, by docker-py
    ("ansible", "GET /swarm", "Version.Index Spec JoinTokens.Manager"),
    ("ansible", "GET /swarm/unlockkey", "UnlockKey"),
    (
        "ansible",
        f"GET /secrets?{filters(name='key').replace('%22key%22', '%5B%22key%22%5D')}",
        "[].ID [].Spec.Name",
    ),
    ("ansible", f"GET /networks?{filters(name=['app'])}", "[].Id [].Name"),
    # Terraform
    ("terraform", "GET /services/web", "Endpoint.Spec.Mode Spec.Mode"),
    ("terraform", "GET /tasks/{task}", "Status.State"),
]


@pytest.mark.parametrize(("tool", "call", "fields"), CALLS, ids=[f"{tool}-{call[:40]}" for tool, call, _ in CALLS])
async def test_answers_have_the_fields_that_public_tools_read(
    swarm: Api, tool: str, call: str, fields: str
) -> None:
    assert tool
    method, path = call.split(" ")
    path = path.replace("{node}", swarm.rig.node.state.node_id).replace("%7Bnode%7D", swarm.rig.node.state.node_id)
    path = path.replace("{task}", next(iter(swarm.rig.control.tasks)))
    status, answer = await swarm(method, path)
    assert status == 200, answer
    for field in fields.split():
        assert list(read(answer, field))


#: Requests of tools to the engine behind the same socket, some in versions that it does not support any more.
FORWARDED = [
    ("watchtower", "GET /v1.25/containers/json"),
    ("watchtower", "GET /v1.25/images/json"),
    ("watchtower", "GET /v1.25/system/df"),
    ("watchtower", "POST /v1.25/containers/c/stop?t=10"),
    ("watchtower", "POST /v1.25/containers/c/rename?name=old"),
    ("watchtower", "DELETE /v1.25/containers/c?v=1&force=1"),
    ("traefik", "GET /v1.24/containers/json?limit=0"),
    ("portainer", "GET /containers/json?all=1"),
    ("portainer", "GET /containers/hostname/json"),
    ("cadvisor", "GET /containers/c/json"),
    ("swarmpit", "GET /v1.44/images/busybox:latest/json"),
    ("swarmpit", "POST /v1.44/auth"),
    ("swarmpit", "GET /v1.44/containers/c/stats?stream=0"),
    ("terraform", "POST /containers/c/wait?condition=removed"),
    ("loki", "GET /plugins"),
]


@pytest.mark.parametrize(("tool", "call"), FORWARDED, ids=[f"{tool}-{call}" for tool, call in FORWARDED])
async def test_requests_of_tools_to_the_engine_reach_it_in_a_supported_version(
    swarm: Api, tool: str, call: str
) -> None:
    assert tool
    method, path = call.split(" ")
    assert (await swarm(method, path))[0] in (200, 201)
    ((asked, sent, _),) = swarm.rig.engine.seen
    assert (asked, sent) == (
        method,
        re.sub(r"^(/v1\.[0-9]+)?(?=/)", "/v1.44" if "/v1." in path else "/v1.52", path),
    )


#: The events that each tool asks for, and which of these it gets: of a service, a node, a config and a container.
EVENTS = [
    ("swarm-cronjob", {"type": {"service": True}}, ["service"]),
    ("docker-flow", {"type": {"node": True}}, ["node"]),
    ("swarmpit", {}, ["service", "node", "config", "container"]),
    (
        "caddy",
        {"scope": ["swarm", "local"], "type": ["service", "container", "config"]},
        ["service", "config", "container"],
    ),
    ("traefik", {"type": ["container"]}, ["container"]),
]


@pytest.mark.parametrize(("tool", "wanted", "kinds"), EVENTS, ids=[tool for tool, _, _ in EVENTS])
async def test_a_tool_gets_the_events_it_asks_for(
    swarm: Api, tool: str, wanted: dict[str, Any], kinds: list[str]
) -> None:
    assert tool
    now_s = 1_700_000_000
    for tick, kind in enumerate(("service", "node", "config"), start=1):
        attributes = {"name": "web", "updatestate.new": "completed"}
        happened = ClusterEvent(
            type=kind, action="update", id="x", time_ns=(now_s + tick) * 10**9, attributes=attributes
        )
        swarm.rig.control.happen(happened)
    if "container" in kinds:
        swarm.rig.engine.events = [{"Type": "container", "timeNano": (now_s + 4) * 10**9}]
    span = f"since={now_s}&until={now_s + 9}"
    body = (await swarm.raw("GET", f"/events?{span}&filters={quote(json.dumps(wanted))}"))[2]
    events = [json.loads(line) for line in body.splitlines()]
    assert [event["Type"] for event in events] == kinds
    assert all(event["Actor"]["Attributes"]["name"] == "web" for event in events if event["Type"] != "container")


async def test_peers_are_found_by_the_network_id_that_a_container_shows(swarm: Api) -> None:
    network = (await swarm("GET", "/networks/app"))[1]
    by_name = {k: network[k] for k in ("Id", "Name", "Scope", "Ingress")}
    assert (by_name["Scope"], by_name["Ingress"], by_name["Id"] != BRIDGE) == ("swarm", False, True)
    for ref in (BRIDGE, BRIDGE[:12]):
        found = (await swarm("GET", f"/networks/{ref}"))[1]
        assert {k: found[k] for k in by_name} == by_name
    listed = (await swarm("GET", f"/networks?{filters(id=[BRIDGE])}"))[1]
    assert [n["Id"] for n in listed if n["Scope"] == "swarm"] == [network["Id"]]
    (service,), tasks = (await swarm("GET", "/services"))[1], (await swarm("GET", "/tasks"))[1]
    assert service["Endpoint"]["VirtualIPs"][0]["NetworkID"] == network["Id"]
    assert {t["NetworksAttachments"][0]["Network"]["ID"] for t in tasks} == {network["Id"]}


async def test_a_container_can_be_connected_by_the_network_id_that_another_container_shows(swarm: Api) -> None:
    await swarm("POST", "/networks/create", {"Name": "open", "Driver": "overlay", "Attachable": True})
    opened = (await swarm("GET", "/networks/open"))[1]["Id"]
    labels = {"com.pyswarm.network.id": opened}
    swarm.rig.engine.networks.append({"Name": "open", "Id": "c" * 64, "Driver": "bridge", "Labels": labels})
    assert (await swarm("POST", f"/networks/{'c' * 64}/connect", {"Container": "x"}))[0] == 200
    assert swarm.rig.node.attached[-1].network == opened


async def test_swarm_cronjob_can_run_a_service_again(swarm: Api) -> None:
    service = (await swarm("GET", "/services/web"))[1]
    version, spec = service["Version"]["Index"], service["Spec"]
    spec["TaskTemplate"]["ForceUpdate"] = version
    path = f"/services/{service['ID']}/update?version={version}&registryAuthFrom=spec"
    assert (await swarm("POST", path, spec))[0] == 200
    assert (await swarm("GET", "/services/web"))[1]["Spec"]["TaskTemplate"]["ForceUpdate"] == version


#: The fields that Go's newest client parses as ``netip.Addr`` or ``netip.Prefix``. An invalid one fails the whole
#: answer; an empty text is accepted.
ADDRESSES = frozenset({"Gateway", "IP", "VIP", "EndpointIP"})
PREFIXES = frozenset({"Subnet", "Range", "IPRange", "IPv4Address", "IPv6Address"})
LISTS = {"Nameservers": ADDRESSES, "Addresses": PREFIXES, "DefaultAddrPool": PREFIXES}


def unreadable(value: Any, name: str = "", parent: str = "") -> Iterator[str]:
    if isinstance(value, dict):
        for key, item in value.items():
            yield from unreadable(item, key, name)
    elif isinstance(value, list):
        for item in value:
            yield from unreadable(item, name, parent)
    elif isinstance(value, str) and value:
        is_prefix = name in PREFIXES or LISTS.get(name) is PREFIXES or (name, parent) == ("Addr", "VirtualIPs")
        is_address = name in ADDRESSES or LISTS.get(name) is ADDRESSES or parent == "AuxiliaryAddresses"
        try:
            if is_prefix:
                ipaddress.ip_interface(value)
                assert "/" in value
            elif is_address:
                ipaddress.ip_address(value)
        except (ValueError, AssertionError):
            yield f"{parent}.{name}: {value!r}"


async def test_the_newest_client_can_read_all_addresses(swarm: Api) -> None:
    body = {
        "Name": "ranged",
        "Driver": "overlay",
        "IPAM": {
            "Config": [
                {
                    "Subnet": "10.9.0.0/24",
                    "IPRange": "10.9.0.128/25",
                    "Gateway": "10.9.0.1",
                    "AuxiliaryAddresses": {"router": "10.9.0.2"},
                }
            ]
        },
    }
    network_id = (await swarm("POST", "/networks/create", body))[1]["Id"]
    spec = {
        **SERVICE,
        "Name": "ranged",
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox", "DNSConfig": {"Nameservers": ["10.0.0.53"]}},
            "Networks": [{"Target": "ranged"}],
        },
        "EndpointSpec": {},
    }
    assert (await swarm("POST", "/services/create", spec))[0] == 201
    allocate(swarm, network_id)
    for path in (
        "/info", "/swarm", "/nodes", "/services", "/services?status=1", "/tasks", "/networks",
        "/networks/app?verbose=1", "/networks/ranged?verbose=1",
    ):  # fmt: skip
        status, answer = await swarm("GET", path)
        assert status == 200
        assert list(unreadable(answer)) == [], path
    (config,) = (await swarm("GET", f"/tasks?{filters(service=['ranged'])}"))[1][0]["NetworksAttachments"][0][
        "Network"
    ]["IPAMOptions"]["Configs"]
    assert (config["Range"], "IPRange" in config) == ("10.9.0.128/25", False)
