"""If planning for one object raises, the others go on, and the object stays as it is and as closed as it was."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace
from support.bad_objects import failing_objects, plant_bug, with_bug
from support.mesh_plans import desired, endpoint, state

from pyswarm.common.runtime.failures import LONGEST_PAUSE_S, FailureRecord
from pyswarm.common.types import Domain, DomainOptions, NetworkTransport
from pyswarm.common.types.failures import MAX_FAILURES
from pyswarm.overlay.dns import answers
from pyswarm.overlay.dns.index import NameIndex
from pyswarm.overlay.etcd.model import (
    NOBODY,
    NetworkEntry,
    OverlayState,
    PublishedPort,
    RestrictedPort,
    ServiceNetwork,
)
from pyswarm.overlay.mesh import plan as mesh_plan
from pyswarm.overlay.mesh.allow import restricted_ports
from pyswarm.overlay.proxy.shares import RouteSplitter
from pyswarm.overlay.state.containment import PlanContainment
from pyswarm.overlay.state.kept_domains import CLOSED
from pyswarm.overlay.state.shares import StateSplitter
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

pytestmark = pytest.mark.usefixtures("failures")

GOOD, BAD, POISON = (PublishedPort("tcp", number, 80) for number in (8001, 8002, 6666))
OFFICE, STAFF = ("198.51.100.0/24",), DomainOptions(auth="staff")
SHOP, ADMIN = Domain("shop.test"), Domain("shop.test", "/admin")
ONLY_BAD = {("service", "bad")}


def swarm(good_tasks: tuple[int, ...] = (5,), bad_tasks: tuple[int, ...] = (6,)) -> OverlayState:
    """Returns a state with the services ``good`` and ``bad``, whose tasks have these numbers as addresses."""
    tasks = [endpoint(number, 2, service="good") for number in good_tasks]
    tasks += [replace(endpoint(number, 2, service="bad"), endpoint_id=f"b{number}") for number in bad_tasks]
    return state(*tasks, good=(GOOD,), bad=(BAD,))


def changed(before: OverlayState, key: str = "bad", **fields: object) -> OverlayState:
    return replace(before, services=before.services | {key: replace(before.services[key], **fields)})


class Host:
    """Plans a host's mesh with a bug, and has the state from which it was planned."""

    def __init__(self, *earlier: OverlayState) -> None:
        self.containment = PlanContainment("test", StateSplitter())
        for good in earlier:
            self.plan(good, "no such text")

    def plan(self, wanted: OverlayState, poison: str = "6666") -> dict[int, list[int]]:
        """Returns the numbers of the ready tasks behind each published port."""
        self.state, self.mesh = self.containment.plan(wanted, with_bug(lambda s: (s, desired(s)), poison))
        return {p.published: [int(b.addr.split(".")[3]) for b in p.ready] for p in self.mesh.publications}

    def allowlists(self) -> dict[int, tuple[str, ...]]:
        return {port.port: port.allow for port in restricted_ports(self.state, "n1")}

    def domains(self) -> dict[Domain, DomainOptions]:
        return {domain: route.options for route in self.mesh.proxy_routes for domain in route.domains}


def test_a_good_state_is_planned_once() -> None:
    calls: list[OverlayState] = []
    wanted = swarm()
    PlanContainment("test", StateSplitter()).plan(wanted, calls.append)
    assert len(calls) == 1
    assert calls[0] is wanted


def test_a_bad_change_waits_while_the_tasks_of_both_services_are_followed() -> None:
    host = Host(swarm())
    for number in (7, 9):
        wanted = changed(swarm((number,), (number + 1,)), ports=(POISON,))
        assert host.plan(wanted) == {8001: [number], 8002: [number + 1]}
        assert failing_objects() == ONLY_BAD
    assert host.plan(wanted, "the bug is fixed") == {8001: [9], 6666: [10]}
    assert not failing_objects()


def test_beside_a_bad_task_only_the_tasks_that_still_exist_are_kept() -> None:
    host = Host(swarm(bad_tasks=(6, 7, 8)))
    wanted = swarm(good_tasks=(7,), bad_tasks=(6, 8, 66))
    wanted.endpoints["ing", "b8"] = replace(wanted.endpoints["ing", "b8"], ready=False)
    assert host.plan(wanted, "10.0.0.66") == {8001: [7], 8002: [6]}


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_port_outlasts_a_bug_that_the_name_of_its_service_meets(has_restarted: bool) -> None:
    wanted = changed(swarm(), name="odd-name", ports_allow=OFFICE)
    host = Host() if has_restarted else Host(wanted)
    assert host.plan(wanted, "odd-name") == {8001: [5], 8002: [6]}
    assert (host.allowlists(), failing_objects()) == ({8002: OFFICE}, ONLY_BAD)


def test_a_kept_port_keeps_its_allowlist() -> None:
    host = Host(changed(swarm(), ports_allow=OFFICE))
    assert host.plan(changed(swarm(), ports=(BAD, POISON))) == {8001: [5], 8002: [6]}
    assert host.allowlists() == {8002: OFFICE}


@pytest.mark.parametrize("earlier", [(), (swarm(),)], ids=["restarted", "was open"])
def test_a_port_whose_first_allowlist_cannot_be_planned_is_closed(earlier: tuple[OverlayState, ...]) -> None:
    assert Host(*earlier).plan(changed(swarm(), ports_allow=OFFICE), OFFICE[0]) == {8001: [5]}


def test_a_kept_entry_loses_what_another_service_has_by_now() -> None:
    place = ServiceNetwork("ing", "10.0.0.250")
    host = Host(changed(swarm(), domains=(SHOP,), networks=(place,)))
    wanted = changed(changed(swarm(), ports=(POISON,)), "good", ports=(BAD,), domains=(SHOP,), networks=(place,))
    assert host.plan(wanted) == {8002: [5]}
    kept = host.state.services["bad"]
    assert (kept.ports, kept.domains, kept.networks) == ((), (), ())


def test_the_port_of_a_task_in_host_mode_never_loses_its_allowlist() -> None:
    def restricted(*allow: str) -> OverlayState:
        wanted = swarm()
        wanted.nodes["n1"] = replace(wanted.nodes["n1"], restricted=(RestrictedPort("tcp", 22, allow, "t"),))
        return wanted

    for host, expected in ((Host(restricted(*OFFICE)), OFFICE), (Host(restricted()), NOBODY), (Host(), NOBODY)):
        assert host.plan(restricted("10.66.0.0/16"), "10.66.") == {8001: [5], 8002: [6]}
        assert (host.allowlists(), failing_objects()) == ({22: expected}, {("task", "t")})


@pytest.mark.parametrize(
    ("former", "expected"), [(None, CLOSED), (DomainOptions(), CLOSED), (STAFF, STAFF)], ids=str
)
@pytest.mark.parametrize("neighbour", [SHOP, Domain("*.test")], ids=str)
def test_a_protected_path_is_neither_opened_nor_left_to_another_service(
    former: DomainOptions | None, expected: DomainOptions, neighbour: Domain
) -> None:
    beside = changed(swarm(), "good", domains=(neighbour,))
    host = Host() if former is None else Host(changed(beside, domains=(ADMIN,), domain_options=former))
    host.plan(changed(beside, domains=(ADMIN,), domain_options=DomainOptions(auth="6666")))
    assert host.domains() == {neighbour: DomainOptions(), ADMIN: expected}

    def routes(options: DomainOptions, task_id: str) -> tuple[ProxyRoute, ...]:
        servers = (ProxyServer(task_id, "10.0.0.6", 80),)
        return ProxyRoute("bad", "bad", (ADMIN,), servers, options=options), ProxyRoute("good", "g", (neighbour,))

    proxy = PlanContainment("test", RouteSplitter())
    if former is not None:
        proxy.plan(routes(former, "old"), tuple)
    kept, _ = proxy.plan(routes(DomainOptions(auth="6666"), "new"), with_bug(tuple, "6666"))
    assert (kept.domains, kept.options) == ((ADMIN,), expected)
    assert [server.task_id for server in kept.servers] == ([] if former is None else ["new"])


def test_a_bad_network_is_left_out_unless_it_protects_containers() -> None:
    wanted = swarm()
    encrypted = NetworkTransport.ENCRYPTED
    wanted.networks["odd"] = NetworkEntry("odd", "odd", 4097, "no subnet", "", 1450, transport=encrypted)
    assert Host().plan(wanted) == {8001: [5], 8002: [6]}
    assert failing_objects() == {("network", "odd")}
    wanted.endpoints["odd", "t5"] = replace(wanted.endpoints["ing", "t5"], network_id="odd")
    with pytest.raises(ValueError, match="no subnet"):
        Host().plan(wanted)


@pytest.mark.parametrize("function", ["mesh_table", "proxy_routes", "MeshBackend"])
def test_a_bug_that_every_service_meets_closes_no_port(monkeypatch: pytest.MonkeyPatch, function: str) -> None:
    host = Host(swarm())
    plant_bug(monkeypatch, mesh_plan, function, "")
    with pytest.raises(ValueError, match="planted"):
        host.plan(swarm())


def test_an_error_that_no_few_objects_explain_fails_the_whole_plan() -> None:
    many = {f"s{number}": (PublishedPort("tcp", number, 6666),) for number in range(1, MAX_FAILURES + 2)}
    for wanted, poison in ((swarm(), "NodeEntry"), (state(**many), "6666")):
        with pytest.raises(ValueError, match="planted"):
            Host().plan(wanted, poison)

    def short_of_memory(planned: OverlayState) -> None:
        if planned.services:
            raise MemoryError

    with pytest.raises(MemoryError):
        PlanContainment("test", StateSplitter()).plan(swarm(), short_of_memory)
    assert not failing_objects()


@pytest.fixture
def now_s(failures: FailureRecord) -> Iterator[list[float]]:
    """The time by which failures are retried, as the only item of a list."""
    times, real = [0.0], failures.monotonic
    failures.monotonic = lambda: times[0]
    yield times
    failures.monotonic = real


def test_the_names_of_a_bad_service_stay_until_it_can_be_indexed(
    monkeypatch: pytest.MonkeyPatch, now_s: list[float]
) -> None:
    index = NameIndex()
    wanted = changed(swarm(), networks=(ServiceNetwork("ing", "10.0.0.250"),))

    def lookup(name: str) -> tuple[str, ...] | None:
        answer = index.of(wanted).answer(name.split("."), answers.A, frozenset({"ing"}))
        return answer and answer.addrs

    assert lookup("bad") == ("10.0.0.250",)
    plant_bug(monkeypatch, answers, "_reverse_name", "10.0.0.251")
    wanted = changed(swarm((7,)), networks=(ServiceNetwork("ing", "10.0.0.251"),))
    assert (lookup("bad"), lookup("good"), failing_objects()) == (("10.0.0.250",), ("10.0.0.7",), ONLY_BAD)
    monkeypatch.undo()
    now_s[0] += LONGEST_PAUSE_S
    assert (lookup("bad"), failing_objects()) == (("10.0.0.251",), set())


def test_the_last_names_stay_if_no_object_explains_the_error(monkeypatch: pytest.MonkeyPatch) -> None:
    index, wanted = NameIndex(), swarm((7,))
    index.of(swarm())
    wanted.nodes["n1"] = replace(wanted.nodes["n1"], hostname="poison")
    plant_bug(monkeypatch, answers.ClusterNames, "follow", "poison")
    assert index.of(wanted).answer(["good"], answers.A, frozenset({"ing"})) == answers.Answer(("10.0.0.5",))
    assert failing_objects() == {None}
