"""A takeover asks the scheduler and the registries beforehand, and afterwards waits only while that can help."""

import json
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.takeover_lab import take_over, undo
from support.takeover_model import Site, service

from pyswarm.cli.provision.takeover import actions, answers, going_back
from pyswarm.cli.provision.takeover.inventory import make_inventory
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Machine, parse_facts
from pyswarm.cli.provision.takeover.obstacles import obstacles
from pyswarm.cli.provision.takeover.readiness import MAX_FAILED_STARTS, UNPLACED_S, Readiness, is_hopeless
from pyswarm.cli.provision.takeover.record import Attachment, Record
from pyswarm.cli.provision.takeover.survey import find_logins, survey_docker_swarm
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.common.causes import TaskCause

DIGEST = f"@sha256:{'0' * 64}"


def obstacles_with(template: dict[str, Any], **info: Any) -> list[str]:
    """Returns the obstacles if db has these fields in its task template, and all engines report ``info``."""
    site = Site()
    site.docker.services["db"]["Spec"]["TaskTemplate"] |= template
    survey = survey_docker_swarm(site.machines)
    survey = survey._replace(hosts=[host._replace(info={**host.info, **info}) for host in survey.hosts])
    return obstacles(survey, make_inventory(survey, encrypted=True), datetime.now(UTC))


@pytest.mark.parametrize(
    ("template", "info", "reason"),
    [
        ({"Resources": {"Limits": {"NanoCPUs": 10**9}}}, {"CpuCfsQuota": False}, "does not support limit-cpu"),
        ({"Resources": {"Reservations": {"MemoryBytes": 2**30}}}, {"MemTotal": 2**29}, "insufficient resources"),
        ({"Placement": {"Constraints": ["node.hostname==h1"]}}, {}, "constraints not satisfied"),
        ({"LogDriver": {"Name": "loki"}}, {"Plugins": {"Log": ["json-file"]}}, "missing plugin"),
    ],
)
def test_a_replica_that_the_scheduler_would_refuse_on_its_host_is_an_obstacle(
    template: dict[str, Any], info: dict[str, Any], reason: str
) -> None:
    (found,) = obstacles_with(template, **info)
    assert found.startswith("service db: its replica on h3 would not start there")
    assert reason in found


def test_a_memory_limit_on_a_host_without_that_cgroup_is_no_obstacle() -> None:
    assert not obstacles_with({"Resources": {"Limits": {"MemoryBytes": 2**30}}}, MemoryLimit=False)


def test_networks_in_the_older_field_of_a_spec_arrive_by_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site()
    site.docker.services["db"]["Spec"]["Networks"] = [{"Target": "n1"}]
    engine = site.machines[0].engine
    get = engine.get
    monkeypatch.setattr(engine, "get", lambda path, **q: {"Name": "back"} if "/n1" in path else get(path, **q))
    spec = make_inventory(survey_docker_swarm(site.machines), encrypted=True).services[0].spec
    assert ("Networks" in spec, spec["TaskTemplate"]["Networks"]) == (False, [{"Target": "back"}])


def test_a_network_with_ipv6_is_an_obstacle_even_if_it_would_get_a_new_subnet() -> None:
    subnets = [{"Subnet": "10.0.1.0/24"}, {"Subnet": "fd00::/64"}]
    survey = survey_docker_swarm(Site().machines)
    survey = survey._replace(
        networks=[{"Id": "n1", "Name": "back", "Driver": "overlay", "IPAM": {"Config": subnets}}],
        hosts=[host._replace(facts=host.facts._replace(routes=("10.0.1.0/25",))) for host in survey.hosts],
    )
    (found,) = obstacles(survey, make_inventory(survey, encrypted=True), datetime.now(UTC))
    assert "no IPv6" in found


def test_a_route_to_a_gateway_for_a_whole_private_range_takes_no_subnet() -> None:
    routes = [{"dst": dst, "gateway": "192.0.2.1", "dev": "eth0"} for dst in ("10.0.0.0/8", "10.0.1.0/24")]
    assert parse_facts([f"routes={json.dumps(routes)}"]).routes == ("10.0.1.0/24",)


class Registry:
    """An engine whose registry gives the repository ``open`` to everybody, and the others only for a login."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    def look_up(self, image: str, auth: str, timeout_s: float) -> None:
        self.asked.append(image)
        if not auth and "/open" not in image:
            raise DaemonError(401, "unauthorized: authentication required")


def test_each_repository_is_looked_up_once_and_each_registry_gets_one_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    engine: Any = Registry()
    images = [f"registry.example.org/{name}{DIGEST}" for name in ("app:1", "app:2", "db:1", "open:1")]
    (found,) = find_logins(engine, images).obstacles
    assert ("example.org/app, registry.example.org/db:" in found, len(engine.asked)) == (True, 3)

    (tmp_path / "config.json").write_text(json.dumps({"auths": {"registry.example.org": {"auth": "YTpi"}}}))
    logins = find_logins(engine, images)
    assert (list(logins.auths), logins.obstacles) == (images[:3], [])
    stored, public = logins.notes
    assert "login for registry.example.org is stored" in stored
    assert "'pyswarm login registry.example.org'" in public


def task(number: int, state: str, *causes: TaskCause) -> Any:
    return {
        "ID": f"task{number}",
        "ServiceID": "db",
        "Slot": 1,
        "DesiredState": "running",
        "CreatedAt": f"2026-01-01T00:00:0{number}Z",
        "Status": {"State": state, "Err": f"error {number}", "Pyswarm": {"Causes": list(causes)}},
    }


@pytest.mark.parametrize(
    ("tasks", "gives_up"),
    [
        ([task(1, "preparing")], False),
        ([task(number, "failed", TaskCause.NON_ZERO_EXIT) for number in range(5)], False),
        ([task(1, "rejected")], False),
        ([task(number, "rejected") for number in range(MAX_FAILED_STARTS)], True),
        ([task(1, "rejected", TaskCause.NO_ACCESS)], True),
        ([task(1, "pending", TaskCause.NO_SUITABLE_NODE)], True),
    ],
)
def test_the_wait_ends_only_for_a_cause_that_cannot_pass(tasks: list[Any], gives_up: bool) -> None:
    services = make_inventory(survey_docker_swarm(Site().machines), encrypted=True).services
    readiness, present = Readiness(services), [service("db")]
    for shown, now_s in (([], 0.0), (tasks, 1.0), (tasks, 1.0 + UNPLACED_S)):
        lacks = readiness.lacks(present, shown, [], now_s)
    assert [lack.reason for lack in lacks] == [tasks[-1]["Status"]["Err"]]
    assert is_hopeless(lacks) == gives_up


def test_a_stall_of_the_client_does_not_count_as_time_in_which_a_task_ran(monkeypatch: pytest.MonkeyPatch) -> None:
    services = make_inventory(survey_docker_swarm(Site().machines), encrypted=True).services
    # The client stalls after the second answer, and the task ends meanwhile.
    rounds = iter([("running", 0.0), ("running", 60.0), ("rejected", 60.0)])
    clock = SimpleNamespace(now_s=1.0)

    def get(path: str) -> Any:
        if path != "/tasks":
            return [service("db")] if path == "/services" else []
        state, stall_s = next(rounds)
        clock.now_s += stall_s
        return [task(1, "running") if state == "running" else task(2, state, TaskCause.NO_ACCESS)]

    api: Any = SimpleNamespace(get=get)
    monkeypatch.setattr(actions, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    monkeypatch.setattr("pyswarm.cli.provision.health._POLL_S", 0.0)
    with pytest.raises(CliError, match=r"do not come up: db \(error 2\)"):
        actions.wait_until_up(api, services)


@pytest.mark.parametrize(
    ("mesh", "is_open", "error"),
    [
        ("6 . 8080 : goto port", True, ""),
        ("", True, "the routing mesh does not work, as 8080/tcp is not loaded on h1, h2, h3"),
        ("6 . 8080 : goto port", False, r"answered before the switch, and do not answer now: db \(h\d:8080"),
    ],
)
def test_a_takeover_succeeds_only_if_the_mesh_is_loaded_and_the_ports_answer(
    monkeypatch: pytest.MonkeyPatch, mesh: str, is_open: bool, error: str
) -> None:
    for module, name in ((actions, "_STEADY_S"), (actions, "UP_TIMEOUT_S"), (answers, "MESH_TIMEOUT_S")):
        monkeypatch.setattr(module, name, 0.0)
    site = Site()
    endpoint = {"Ports": [{"Protocol": "tcp", "PublishedPort": 8080, "TargetPort": 80}]}
    site.docker.services["db"]["Endpoint"] = endpoint

    def run(machine: Machine, script: str, files: Any = None) -> list[str]:
        if "nft" in script:
            return [mesh]
        if "ports" in (files or {}) and (is_open or machine.name in site.docker.hosts):
            return str(files["ports"].decode()).splitlines()
        return []

    schedule = site.schedule

    def publish_and_schedule() -> None:
        site.pyswarm.services.get("db", {})["Endpoint"] = endpoint
        schedule()

    monkeypatch.setattr(site, "schedule", publish_and_schedule)
    monkeypatch.setattr(type(site.machines[0]), "run", run)
    if error:
        with pytest.raises(CliError, match=error):
            take_over(site.machines)
    else:
        take_over(site.machines)
    assert ("db", 1) in site.pyswarm.running()


class ReturningHosts:
    """Hosts that have moved in with a TCP and a UDP port, and whose scripts show the state of these ports."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        for module, name in (
            *((actions, "_STEADY_S"), (actions, "UP_TIMEOUT_S"), (going_back, "_HEAD_START_S")),
            *((answers, "MESH_TIMEOUT_S"), (answers, "DOCKER_MESH_TIMEOUT_S")),
        ):
            monkeypatch.setattr(module, name, 0.0)
        self.site, self.is_open = Site(), True
        #: How often h2 is asked before it has loaded the ports in Docker Swarm.
        self.lag = 0
        #: The lag that was left at each deletion of a host's UDP flows.
        self.lags_at_deletions: list[int] = []
        ports = [{"Protocol": protocol, "PublishedPort": 53, "TargetPort": 53} for protocol in ("tcp", "udp")]
        self.site.docker.services["db"]["Endpoint"] = {"Ports": ports}
        kind = type(self.site.machines[0])
        monkeypatch.setattr(kind, "run", lambda machine, script, files=None: self._run(machine, script, files))
        monkeypatch.setattr(kind, "delete_udp_flows", lambda *_: self.lags_at_deletions.append(self.lag))
        take_over(self.site.machines)

    def _run(self, machine: Machine, script: str, files: Any) -> list[str]:
        if "DOCKER-INGRESS" not in script:
            return files["ports"].decode().splitlines() if files and self.is_open else []
        if machine.name == "h2" and self.lag:
            self.lag -= 1
            return []
        rule = "-A DOCKER-INGRESS -p {0} -m {0} --dport 53 -j DNAT --to-destination 172.18.0.2:53"
        return [rule.format(protocol) for protocol in ("tcp", "udp")]


def test_an_undo_deletes_the_udp_flows_only_after_all_hosts_have_loaded_the_mesh(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    hosts = ReturningHosts(monkeypatch)
    monkeypatch.setattr(answers, "DOCKER_MESH_TIMEOUT_S", 30.0)
    hosts.lag = 2
    undo(hosts.site.machines)
    assert hosts.lags_at_deletions == [0, 0, 0]


@pytest.mark.parametrize(
    ("lag", "is_open", "text"),
    [(100, True, "53/tcp, 53/udp is not loaded on h2"), (0, False, "do not answer now: db")],
)
def test_closed_ports_fail_an_undo_and_are_a_warning_with_force(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], lag: int, is_open: bool, text: str
) -> None:
    hosts = ReturningHosts(monkeypatch)
    hosts.lag, hosts.is_open = lag, is_open
    with pytest.raises(CliError, match=f"{text}.*add --force"):
        undo(hosts.site.machines)
    undo(hosts.site.machines, force=True)
    assert (text in capsys.readouterr().err, hosts.site.records) == (True, {})


class EngineWithProxy:
    """An engine with one standalone container, whose starts have the ``outcomes`` in turn."""

    def __init__(self, state: str, outcomes: list[str]) -> None:
        self.state, self.outcomes = state, outcomes

    def get(self, path: str) -> Any:
        flags = {"Running": self.state in ("runs", "restarts"), "Restarting": self.state == "restarts"}
        return {"State": {**flags, "ExitCode": int(self.state in ("fails", "restarts")), "Error": ""}}

    def post(self, path: str, body: object = None) -> None:
        if path.endswith("/start"):
            if (outcome := self.outcomes.pop(0)) == "refused":
                raise DaemonError(500, "attaching to network failed")
            self.state = outcome


@pytest.mark.parametrize(
    ("was_running", "state", "outcomes", "warning"),
    [
        (True, "runs", [], ""),
        (True, "complete", [], ""),
        (False, "fails", [], ""),
        (True, "restarts", ["runs"], ""),
        (True, "fails", ["fails", "refused", "runs"], ""),
        (True, "fails", ["refused", "refused", "runs"], "has another address on front"),
        (True, "fails", ["fails"] * 3, "keeps failing: 'docker logs proxy' there says why"),
        (True, "fails", ["refused"] * 9, "does not start: attaching to network failed"),
    ],
)
def test_a_standalone_container_that_has_failed_in_the_switch_is_started_again(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    was_running: bool,
    state: str,
    outcomes: list[str],
    warning: str,
) -> None:
    monkeypatch.setattr(actions, "_STEADY_S", 0.0)
    machines, engine = Site().machines, EngineWithProxy(state, list(outcomes))
    journal = Journal(machines, Record(inventory=make_inventory(survey_docker_swarm(machines), encrypted=True)))
    monkeypatch.setattr(machines[0], "engine", engine)
    attached = Attachment(
        node_id="h1", container_id="c1", container_name="proxy", network="front", was_running=was_running
    )
    actions.restart_failed(journal, [attached], in_pyswarm=False)
    assert not engine.outcomes
    assert capsys.readouterr().err == (warning and f"WARNING: container proxy on h1 {warning}\n")
