"""Containers that users attach to networks: which are allowed, and their addresses."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as

from pyswarm.common.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    PyswarmError,
)
from pyswarm.common.types import (
    ContainerStatus,
    EndpointSpec,
    IPAMConfig,
    Network,
    NetworkAttachmentConfig,
    NetworkAttachmentSpec,
    NetworkSpec,
    PortConfig,
    Service,
    ServiceSpec,
    TaskSpec,
    TaskState,
)
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.allocator.addresses import AddressPlanner
from pyswarm.manager.resources.allocator.attachments import AttachmentRequest, attachment
from pyswarm.manager.resources.allocator.names import ContainerConflict, require_no_container

GOLDEN = Path(__file__).parents[4] / "golden" / "state"
NOW = datetime(2026, 1, 1, tzinfo=UTC)


def network(name: str, subnet: str, *, attachable: bool = True, **auxiliary: str) -> Network:
    config = IPAMConfig(subnet=subnet, auxiliary_addresses=auxiliary)
    spec = NetworkSpec(name=name, attachable=attachable, ipam=(config,))
    gateway = subnet.rpartition(".")[0] + ".1"
    return Network(id=f"net-{name}", spec=spec, subnet=subnet, gateway=gateway, vni=4097)


@pytest.fixture
def view() -> LiveView:
    """A network with three free addresses and a reserved one, and a network that is not attachable."""
    view = LiveView()
    view.networks.put(network("open", "10.9.0.0/29", printer="10.9.0.3", scanner="10.9.0.6"))
    view.networks.put(network("shut", "10.8.0.0/24", attachable=False))
    view.services.put(Service(id="s1", spec=service("web", "front")))
    return view


def service(name: str, *aliases: str, network: str = "net-open") -> ServiceSpec:
    attached = NetworkAttachmentConfig(target=network, aliases=aliases)
    return ServiceSpec(name=name, task_template=TaskSpec(networks=(attached,)))


def request_for(network: str = "open", addr: str = "", *names: str) -> AttachmentRequest:
    return AttachmentRequest(network=network, addr=addr, spec=NetworkAttachmentSpec(names=names))


def test_each_attached_container_gets_an_address_until_none_is_left(view: LiveView) -> None:
    planner = AddressPlanner()
    planner.observe_network("net-open", view.networks.get("net-open"))
    given = []
    for number in range(3):
        task = attachment(view, "n1", f"t{number}", request_for(), NOW)
        assert (task.node_id, task.status.state, task.is_attachment) == ("n1", TaskState.ASSIGNED, True)
        view.tasks.put(task)
        planner.observe_task(task.id, task)
        given.append(task.networks[0].addr)
    assert sorted(given) == ["10.9.0.2/29", "10.9.0.4/29", "10.9.0.5/29"]
    with pytest.raises(FailedPrecondition, match=r"no address left in network open \(10\.9\.0\.0/29\)"):
        attachment(view, "n1", "t9", request_for(), NOW)
    view.tasks.remove("t1")
    assert attachment(view, "n2", "t9", request_for(), NOW).networks[0].addr == given[1]


@pytest.mark.parametrize(
    ("asked", "error", "text"),
    [
        (request_for("none"), NotFound, "network none not found"),
        (request_for("shut"), PermissionDenied, "network shut not manually attachable"),
        *(
            (
                request_for("open", "", "mine", name),
                AlreadyExists,
                f"the name {name} is that of service web on network open",
            )
            for name in ("web", "Front", "tasks.web", "web.3")
        ),
        (request_for("open", "10.8.0.3"), InvalidArgument, "does not belong to the subnet 10.9.0.0/29"),
        (request_for("open", "10.9.0.1"), InvalidArgument, "keeps it for itself"),
        (request_for("open", "10.9.0.3"), InvalidArgument, "keeps it for itself"),
        (request_for("open", "10.9.0.7"), InvalidArgument, "keeps it for itself"),
        (request_for("open", "printer"), InvalidArgument, "expected an IPv4 address"),
        (request_for("open", "10.9.0.2"), ContainerConflict, "Address already in use: 10.9.0.2 is that of mine"),
    ],
)
def test_invalid_attachments_are_refused(
    view: LiveView, asked: AttachmentRequest, error: type[PyswarmError], text: str
) -> None:
    view.tasks.put(attachment(view, "n1", "t1", request_for("open", "10.9.0.2", "mine"), NOW))
    with pytest.raises(error) as caught:
        attachment(view, "n1", "t2", asked, NOW)
    assert text in str(caught.value)


def test_a_service_cannot_take_a_name_from_a_container(view: LiveView) -> None:
    mine = attachment(view, "n1", "t1", request_for("open", "", "mine", "db"), NOW)
    view.tasks.put(mine)
    for spec in (service("mine"), service("web", "db"), service("DB")):
        with pytest.raises(ContainerConflict, match="is that of container mine on n1, on network open"):
            require_no_container(view, spec)
    with pytest.raises(ContainerConflict, match=r"^the name db is taken on network open: choose another name$"):
        require_no_container(view, service("web", "db"), visible=LiveView())
    require_no_container(view, service("web", "db"), before=service("web", "db"))
    require_no_container(view, service("db", network="net-shut"))
    require_no_container(view, service("d"))
    view.tasks.put(replace(mine, status=replace(mine.status, state=TaskState.COMPLETE)))
    require_no_container(view, service("mine"))


@pytest.mark.parametrize(
    ("asked", "called", "names"),
    [
        (("mine", "db"), "", ("mine", "db")),
        (("mine", "db"), "renamed", ("renamed", "db")),
        (("", "db"), "", ("db",)),
        (("", "db"), "the_engines_choice", ("the_engines_choice", "db")),
        (("",), "", ()),
    ],
)
def test_an_attached_container_has_its_present_name(
    view: LiveView, asked: tuple[str, ...], called: str, names: tuple[str, ...]
) -> None:
    place = attachment(view, "n1", "t1", request_for("open", "", *asked), NOW)
    seen = ContainerStatus(container_id="c", name=called)
    place = replace(place, status=replace(place.status, container_status=seen))
    assert place.own_names == names
    assert place.name == (names[0] if names else "t1")


def golden_objects(view: LiveView) -> list[entry.Stored]:
    """One object of each kind that got new fields for attachments, reserved addresses and ports on one address."""
    port = PortConfig(target_port=80, published_port=8080, publish_mode="host", host_ip="127.0.0.1")
    network = view.networks.get("net-open")
    assert network is not None
    spec = NetworkAttachmentSpec(names=("mine", "db"), nameservers=("192.0.2.53",))
    asked = AttachmentRequest(network="open", addr="10.9.0.2", spec=spec)
    return [
        network,
        Service(id="s1", spec=ServiceSpec(name="web", endpoint_spec=EndpointSpec(ports=(port,)))),
        attachment(view, "n1", "t1", asked, NOW),
    ]


def test_objects_in_their_first_written_form_can_be_read(view: LiveView) -> None:
    lines = (GOLDEN / "attachments_v1.hex").read_text().split()
    for obj, line in zip(golden_objects(view), lines, strict=True):
        kind = entry.kind_of(obj)
        assert entry.decode_object(kind, msgspec.Raw(bytes.fromhex(line))) == obj
        assert is_encoded_as(entry.encode_object(obj), line), f"the written form of {kind} changed"
