"""Standalone containers get back what an engine takes from them when it leaves Docker Swarm.
``tests/e2e/test_from_docker_swarm.py`` shows the same on a real engine.
"""

import json
from collections.abc import Sequence
from copy import deepcopy
from datetime import UTC, datetime
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from support.takeover_model import Died, Site

from pyswarm.cli.provision.takeover import plan, standalone
from pyswarm.cli.provision.takeover.inventory import HostContents, local_connections, make_inventory
from pyswarm.cli.provision.takeover.obstacles import obstacles
from pyswarm.cli.provision.takeover.record import LocalConnection
from pyswarm.cli.provision.takeover.survey import survey_docker_swarm
from pyswarm.cli.shared.errors import DaemonError

PREFIX = "172.18.0."
IPAM = {"Config": [{"Subnet": f"{PREFIX}0/16"}]}


def endpoint(number: int, **settings: Any) -> dict[str, Any]:
    derived = {"Gateway": f"{PREFIX}1", "MacAddress": f"02:42:ac:12:00:{number:02x}"}
    return {"IPAddress": f"{PREFIX}{number}", **derived, **settings}


def container(name: str, labels: Any = None, **networks: Any) -> dict[str, Any]:
    return {
        "Id": f"id-{name}",
        "Name": f"/{name}",
        "Config": {"Labels": labels},
        "HostConfig": {},
        "State": {"Running": True, "Restarting": False, "Paused": False, "Status": "running"},
        "NetworkSettings": {"Networks": networks},
    }


class LeftEngine:
    """An engine whose network ``old`` is attachable. The client dies when it has made ``changes_left`` changes."""

    def __init__(self, *containers: dict[str, Any]) -> None:
        self.containers = {each["Id"]: deepcopy(each) for each in containers}
        #: The containers that have their DNS records on the network ``new``.
        self.named: set[str] = set()
        self.changes_left: float = float("inf")
        self.starts_placeholders = True
        self._numbers = count()
        for networks in self._networks().values():
            networks.pop("old", None)

    def _networks(self) -> dict[str, Any]:
        return {key: each["NetworkSettings"]["Networks"] for key, each in self.containers.items()}

    def _addrs(self) -> dict[str, str]:
        return {
            key: networks["old"]["IPAddress"] for key, networks in self._networks().items() if "old" in networks
        }

    def get(self, path: str, **query: str) -> Any:
        match path.split("/")[1:]:
            case ["containers", "json"]:
                chosen = (c for c in self.containers.values() if "filters" not in query or c["Config"]["Labels"])
                return [{"Id": c["Id"], "Names": [c["Name"]], "Labels": c["Config"]["Labels"]} for c in chosen]
            case ["containers", key, "json"] if key in self.containers:
                return deepcopy(self.containers[key])
            case ["networks", "old"]:
                return {
                    "IPAM": IPAM,
                    "Containers": {k: {"IPv4Address": f"{a}/16"} for k, a in self._addrs().items()},
                }
            case ["images", *_]:
                return {"Id": "image"}
        raise DaemonError(404, f"{path} is not found")

    def _spend(self) -> None:
        if self.changes_left <= 0:
            raise Died
        self.changes_left -= 1

    def _connect(self, key: str, settings: Any) -> None:
        if "old" in self._networks()[key]:
            raise DaemonError(403, "endpoint already exists")
        lowest = next(number for number in count(2) if f"{PREFIX}{number}" not in self._addrs().values())
        addr = settings.get("IPAMConfig", {}).get("IPv4Address", f"{PREFIX}{lowest}")
        if addr in self._addrs().values():
            raise DaemonError(403, "Address already in use")
        self._networks()[key]["old"] = endpoint(int(addr.removeprefix(PREFIX)), **settings)

    def post(self, path: str, body: Any = None, **query: str) -> Any:
        self._spend()
        match path.split("/")[1:]:
            case ["containers", "create"]:
                created = container(f"new{next(self._numbers)}", body["Labels"])
                self.containers[created["Id"]] = created
                return created
            case ["containers", key, "start"] if key.startswith("id-new"):
                if not self.starts_placeholders:
                    raise DaemonError(500, "no space left on device")
                self._connect(key, {})
            case ["containers", key, "start" | "pause" as verb]:
                state = self.containers[key]["State"]
                if state["Paused"]:
                    raise DaemonError(409, "the container is paused")
                state.update(Running=True, Paused=verb == "pause")
            case ["containers", key, "rename"]:
                self.containers[key]["Name"] = f"/{query['name']}"
                self.named.add(key)
            case ["networks", "old", "connect"]:
                self._connect(body["Container"], body["EndpointConfig"])
            case ["networks", "old", "disconnect"]:
                del self._networks()[body["Container"]]["old"]
        return None

    def delete(self, path: str, **_: str) -> None:
        self._spend()
        del self.containers[path.rpartition("/")[2]]


CONTAINERS = (
    container("api", old=endpoint(10, Aliases=["backend"], MacAddress="6a:00:00:00:00:01")),
    container("front", old=endpoint(2), new={}),
    container("db", new={}),
    container("plain", bridge={}),
)


def repair(engine: LeftEngine, before: Sequence[dict[str, Any]] = CONTAINERS) -> list[str]:
    host = HostContents("h1", {}, standalone=before, attachable_networks=frozenset({"old"}))
    machine: Any = SimpleNamespace(engine=engine, hostname="h1")
    return standalone.repair(machine, local_connections(host))


def test_all_containers_are_as_before_wherever_the_first_client_has_died() -> None:
    for changes in count():
        engine = LeftEngine(*CONTAINERS)
        engine.changes_left = changes
        try:
            repair(engine)
        except Died:
            engine.changes_left = float("inf")
            assert repair(engine) == []
        assert list(engine.containers.values()) == list(CONTAINERS)
        assert engine.named >= {"id-front", "id-db"}
        assert "id-plain" not in engine.named
        if engine.changes_left == 0:
            break
    assert changes > 20


def test_a_container_that_has_restarted_meanwhile_gets_its_aliases_back() -> None:
    engine = LeftEngine(*CONTAINERS)
    engine.containers["id-api"]["NetworkSettings"]["Networks"]["old"] = endpoint(3)
    assert repair(engine) == []
    assert engine.containers["id-api"] == CONTAINERS[0]


def test_a_container_that_has_restarted_meanwhile_gets_its_fixed_address_back_and_frees_another() -> None:
    fixed = {"IPAMConfig": {"IPv4Address": f"{PREFIX}9"}}
    before = [container("first", old=endpoint(2)), container("fixed", old=endpoint(9, **fixed))]
    for number in (2, 9):
        engine = LeftEngine(*before)
        engine.containers["id-fixed"]["NetworkSettings"]["Networks"]["old"] = endpoint(number)
        assert repair(engine, before) == []
        assert list(engine.containers.values()) == before


def test_a_container_is_connected_although_no_placeholder_starts() -> None:
    engine = LeftEngine(*CONTAINERS)
    engine.starts_placeholders = False
    assert repair(engine) == [f"container api on h1 has the address {PREFIX}3 instead of {PREFIX}10 on old"]
    assert len(engine.containers) == len(CONTAINERS)


def test_a_container_that_waits_for_its_restart_is_not_renamed() -> None:
    engine = LeftEngine(*CONTAINERS)
    engine.containers["id-db"]["State"]["Restarting"] = True
    assert repair(engine) == []
    assert "id-db" not in engine.named


def test_an_undo_pauses_a_paused_container_again_and_can_be_repeated() -> None:
    engine = LeftEngine(container("idle"), container("busy"))
    for each in engine.containers.values():
        each["State"]["Running"] = False
    machine: Any = SimpleNamespace(engine=engine, hostname="h1")
    for _ in range(2):
        assert standalone.start_again(machine, ["id-idle", "id-busy"], paused=["id-idle"]) == []
        states = [(c["State"]["Running"], c["State"]["Paused"]) for c in engine.containers.values()]
        assert states == [(True, True), (True, False)]


def test_a_lost_address_is_named() -> None:
    engine = LeftEngine(*CONTAINERS, container("other"))
    engine.containers["id-other"]["NetworkSettings"]["Networks"]["old"] = endpoint(2)
    assert repair(engine) == [f"container front on h1 has the address {PREFIX}3 instead of {PREFIX}2 on old"]


def test_a_mac_address_that_follows_the_ip_address_is_not_fixed() -> None:
    host = HostContents("h1", {}, standalone=CONTAINERS, attachable_networks=frozenset({"old"}))
    assert [json.loads(connection.settings_json) for connection in local_connections(host)] == [
        {},
        {"Aliases": ["backend"], "MacAddress": "6a:00:00:00:00:01"},
    ]


@pytest.mark.parametrize(
    ("config", "free"),
    [
        ({}, [2, 3, 5]),
        ({"IPRange": f"{PREFIX}4/30"}, [5]),
        ({"AuxiliaryAddresses": {"router": f"{PREFIX}3"}}, [2, 5]),
    ],
)
def test_only_the_addresses_that_the_engine_would_assign_are_occupied(config: Any, free: list[int]) -> None:
    connection = LocalConnection(
        container_id="", container_name="", network="", addr=f"{PREFIX}6", gateway=f"{PREFIX}1"
    )
    configs = [{"Subnet": "fd00::/64"}, {"Subnet": f"{PREFIX}0/16", **config}]
    network = {"IPAM": {"Config": configs}, "Containers": {"c": {"IPv4Address": f"{PREFIX}4/16"}}}
    assert list(map(str, standalone.free_addrs_below(connection, network))) == [f"{PREFIX}{n}" for n in free]


def checked(*containers: dict[str, Any]) -> tuple[list[str], str]:
    """Returns the obstacles and the plan's notes if h1 has these containers."""
    survey = survey_docker_swarm(Site().machines)
    first = survey.hosts[0]._replace(standalone=containers, attachable_networks=frozenset({"old"}))
    survey = survey._replace(hosts=[first, *survey.hosts[1:]])
    inventory = make_inventory(survey, encrypted=True)
    notes = plan.differences(survey, inventory, encrypted=True)
    return obstacles(survey, inventory, datetime.now(UTC)), "\n".join(notes)


def test_the_plan_names_the_containers_that_notice_the_switch_or_an_undo() -> None:
    api, front, db, stopped = deepcopy(CONTAINERS)
    stopped["State"]["Running"] = False
    for each, asked in ((api, ""), (front, "8080"), (db, "")):
        each["HostConfig"]["PortBindings"] = {"80/tcp": [{"HostPort": asked}]}
        each["NetworkSettings"]["Ports"] = {"80/tcp": [{"HostPort": asked or "32768"}], "81/tcp": None}
    found, notes = checked(api, front, db, stopped)
    assert not found
    assert "their interfaces may get other names and MAC addresses: api, front." in notes
    assert "new numbers for the random ports of api." in notes
    assert "An undo restarts the engine of h1, and with it api, db, front." in notes


def test_a_container_that_the_engine_would_delete_is_an_obstacle() -> None:
    copies = [container(f"copy-{host}", {"com.docker.swarm.node.id": host}) for host in ("h1", "h2")]
    (found,), _ = checked(*copies)
    assert found.startswith("container copy-h1 on h1 has the label com.docker.swarm.node.id")
    copies[0]["State"]["Running"] = False
    assert not checked(*copies)[0]


def test_a_fixed_mac_address_is_an_obstacle_only_on_an_attachable_network() -> None:
    cut, kept = container("cut", old=endpoint(2)), container("kept", new=endpoint(2))
    for each in (cut, kept):
        each["Config"]["MacAddress"] = endpoint(2)["MacAddress"].upper()
    (found,), _ = checked(cut, kept)
    assert found.startswith("container cut on h1 would lose its fixed MAC address")
