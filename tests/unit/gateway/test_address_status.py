"""How many addresses of a network are taken, as ``network inspect`` counts them."""

from msgspec.structs import replace

from pyswarm.common.types import Endpoint, Network, NetworkSpec, Service, Task, TaskNetwork, TaskState, VirtualIP
from pyswarm.common.types.network import IPAMConfig
from pyswarm.gateway.docker_json.network_inspect import address_status

NET = Network(id="n", subnet="10.0.1.0/24", gateway="10.0.1.1")


def task(addr: str, network_id: str = "n", state: TaskState = TaskState.RUNNING) -> Task:
    made = Task(id=addr, networks=(TaskNetwork(network_id=network_id, addr=addr),))
    return replace(made, status=replace(made.status, state=state))


def counted(network: Network, *tasks: Task) -> tuple[int, int]:
    """The numbers of used and of free addresses."""
    vips = (VirtualIP(network_id="n", addr="10.0.1.2/24"), VirtualIP(network_id="other", addr="10.0.2.2/24"))
    service = Service(id="s", endpoint=Endpoint(virtual_ips=vips))
    ((subnet, found),) = address_status(network, [service], tasks)["IPAM"]["Subnets"].items()
    assert subnet == network.subnet
    return found["IPsInUse"], found["DynamicIPsAvailable"]


def test_used_addresses_include_reserved_ones_virtual_ips_and_tasks() -> None:
    ended = task("10.0.1.9/24", state=TaskState.COMPLETE)
    assert counted(NET, task("10.0.1.3/24"), task("10.0.1.4/24"), task("10.0.2.5/24", "other"), ended) == (6, 250)


def test_only_addresses_within_the_ip_range_count_as_available() -> None:
    asked = IPAMConfig(ip_range="10.0.1.128/25", auxiliary_addresses={"router": "10.0.1.254"})
    network = replace(NET, spec=NetworkSpec(name="n", ipam=(asked,)))
    # The broadcast address, the router's and the task's are in the range.
    assert counted(network, task("10.0.1.200/24")) == (6, 125)


def test_a_network_without_a_subnet_has_no_address_status() -> None:
    assert address_status(Network(id="n"), [], []) == {"IPAM": {"Subnets": {}}}
