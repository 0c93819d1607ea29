"""What a takeover finds in its way, and what its undo decides."""

import base64
import json
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.takeover_model import HOSTS, Site, node, service

from pyswarm.cli.provision.takeover import plan, way_back
from pyswarm.cli.provision.takeover.inventory import HostContents, HostFacts, Survey, make_inventory
from pyswarm.cli.provision.takeover.machine import parse_facts
from pyswarm.cli.provision.takeover.obstacles import obstacles
from pyswarm.cli.provision.takeover.record import Record, Step
from pyswarm.cli.provision.takeover.survey import find_logins, survey_docker_swarm

NOW = datetime.now(UTC)


def surveyed(**changes: Any) -> Survey:
    return survey_docker_swarm(Site().machines)._replace(**changes)


def with_hosts(survey: Survey, *names: str, **changes: Any) -> Survey:
    return survey._replace(hosts=[h._replace(**changes) if h.hostname in names else h for h in survey.hosts])


def obstacles_of(survey: Survey) -> str:
    return "\n".join(obstacles(survey, make_inventory(survey, encrypted=True), NOW))


def taken_over() -> Record:
    return Record(inventory=make_inventory(surveyed(), encrypted=True)).at(Step.MOVED)


def test_a_sound_swarm_has_no_obstacle_and_its_plan_shows_the_data() -> None:
    inventory = taken_over().inventory
    assert not obstacles_of(surveyed())
    assert list(plan.rows(inventory))[1:3] == [
        ["db.1", "h3", "data"],
        ["shards.1", "h2", "s1"],
    ]
    assert "wait for it, instead of starting empty on another: db, shards" in next(
        plan.differences(surveyed(), inventory, encrypted=True)
    )


def test_all_obstacles_are_named_at_once() -> None:
    down, odd, updating = node("h4"), service("odd"), service("updating")
    down["Status"]["State"] = "down"
    odd["Spec"]["TaskTemplate"]["Placement"] = {"Constraints": ["node.colour==red"]}
    updating["UpdateStatus"] = {"State": "updating"}
    survey = surveyed(nodes=[*map(node, HOSTS), down, node("h5")], services=[odd, updating])
    facts = HostFacts(listening=frozenset({"2379/tcp"}), expires_at=NOW + timedelta(hours=1))
    found = obstacles_of(with_hosts(survey, "h2", facts=facts))
    for text in (
        "node h4 is down, and may still write to its data",
        "node h5 (192.0.2.5) is not among the hosts",
        "host h2: pyswarm needs 2379/tcp",
        "host h2: its certificate in Docker Swarm expires too soon",
        "service odd: invalid constraint",
        "service updating ",
    ):
        assert text in found


def test_a_service_without_a_task_needs_its_volume_on_one_host_only() -> None:
    idle = surveyed(services=[service("db", "data", 0)], tasks=[])
    single = with_hosts(idle, "h2", volumes=frozenset({"data"}))
    assert not obstacles_of(single)
    assert [replica.node_id for replica in make_inventory(single, encrypted=True).services[0].replicas] == ["h2"]
    assert "each have a volume data" in obstacles_of(with_hosts(single, "h3", volumes=frozenset({"data"})))


def test_a_running_task_shows_which_of_two_volumes_has_the_data() -> None:
    assert not obstacles_of(with_hosts(surveyed(), *HOSTS, volumes=frozenset({"data"})))


def test_data_in_a_system_directory_needs_a_constraint() -> None:
    db = service("db")
    db["Spec"]["TaskTemplate"]["ContainerSpec"]["Mounts"] = [{"Type": "bind", "Source": "/etc", "Target": "/data"}]
    assert "--constraint-add node.id==h3" in obstacles_of(surveyed(services=[db]))
    db["Spec"]["TaskTemplate"]["Placement"] = {"Constraints": ["node.id==h3"]}
    assert not obstacles_of(surveyed(services=[db]))


def mounting(mount: dict[str, Any], count: int = 1, **container: Any) -> dict[str, Any]:
    return service("db", count=count, Mounts=[{"Target": "/data", **mount}], **container)


def notes_of(survey: Survey) -> str:
    return "\n".join(plan.differences(survey, make_inventory(survey, encrypted=True), encrypted=True))


def test_a_network_moves_in_without_the_options_that_had_no_effect() -> None:
    mtu = {"com.docker.network.driver.mtu": "1200"}
    options = {**mtu, "com.docker.network.driver.overlay.vxlanid_list": "4097", "isolate": "on", "secure": ""}
    survey = surveyed(networks=[{"Id": "n1", "Name": "back", "Driver": "overlay", "Options": options}])
    assert not obstacles_of(survey)
    assert make_inventory(survey, encrypted=True).networks[0]["Options"] == mtu
    assert "Network back moves in without these options: isolate, secure." in notes_of(survey)


def test_the_plan_says_that_the_addresses_of_a_stacks_ports_will_count() -> None:
    db = service("db")
    db["Spec"] |= {
        "Labels": {"com.docker.stack.namespace": "shop"},
        "EndpointSpec": {"Ports": [{"TargetPort": 80}]},
    }
    assert "drop the address or close the port" in notes_of(surveyed(services=[db], tasks=[]))
    assert "127.0.0.1" not in notes_of(surveyed())


def test_a_service_without_a_task_needs_files_in_its_path_on_one_host_only() -> None:
    idle = surveyed(services=[mounting({"Type": "bind", "Source": "/srv/pg"}, 0)], tasks=[])
    assert "wait for it" not in notes_of(idle)
    single = with_hosts(idle, "h2", filled_paths=frozenset({"/srv/pg"}))
    assert [replica.node_id for replica in make_inventory(single, encrypted=True).services[0].replicas] == ["h2"]
    assert not obstacles_of(single)
    both = with_hosts(single, "h3", filled_paths=frozenset({"/srv/pg"}))
    assert "each have files in /srv/pg" in obstacles_of(both)


def test_replicas_that_an_undo_would_renumber_are_an_obstacle() -> None:
    tasks = [task for task in surveyed().tasks if task["Slot"] > 1]
    survey = surveyed(services=[service("shards", "s{{.Task.Slot}}", 2)], tasks=tasks)
    assert "docker service scale shards=3" in obstacles_of(survey)


def test_a_host_that_is_left_out_makes_no_obstacle_of_its_replicas() -> None:
    survey = surveyed()
    found = obstacles_of(survey._replace(hosts=[host for host in survey.hosts if host.hostname != "h2"]))
    assert found == "node h2 (192.0.2.2) is not among the hosts: name all nodes of the swarm"


def test_a_service_with_data_must_run_the_image_that_the_swarm_would_take() -> None:
    survey = surveyed()
    containers = [{**container, "ImageID": "sha256:15"} for container in survey.by_node["h3"].tasks]
    survey = with_hosts(survey, "h3", tasks=containers, layers={"db": ("15",), "sha256:15": ("15",)})
    assert not obstacles_of(survey)
    assert not obstacles_of(with_hosts(survey, "h1", layers={"db": ("15",)}))
    assert "on h3 it uses another image than db is on h1" in obstacles_of(
        with_hosts(survey, "h1", layers={"db": ("16",)})
    )
    pulled = with_hosts(survey, "h3", layers={"db": ("16",), "sha256:15": ("15",)})
    assert "on h3 it uses another image than db is on h3" in obstacles_of(pulled)


def test_the_plan_names_the_socket_and_what_would_block_an_undo() -> None:
    tool = {"Name": "/tool", "State": {"Running": True}, "HostConfig": {"AutoRemove": True}, "NetworkSettings": {}}
    tool["Id"] = "c1"
    survey = surveyed(services=[mounting({"Type": "bind", "Source": "/var/run/docker.sock"})])
    notes = notes_of(with_hosts(survey, "h2", standalone=[tool]))
    assert "In db, the mounted docker.sock leads to pyswarm. The label pyswarm.engine-socket=true" in notes
    assert "An undo is refused while tool on h2 runs" in notes


def test_a_missing_login_is_noted_and_an_unreadable_one_is_an_obstacle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    engine, images = Site().machines[0].engine, ["registry.example.org/app", "registry.example.org/db"]
    assert "has none for registry.example.org/app" in find_logins(engine, images).notes[0]
    (tmp_path / "config.json").write_text('{"credsStore": "that-is-not-installed"}')
    (obstacle,) = find_logins(engine, images).obstacles
    assert obstacle.startswith("cannot read the login for registry.example.org")


def test_any_writable_mount_makes_a_change_risky_and_all_settings_are_compared() -> None:
    def changes(before: Any, now: Any) -> list[way_back.Change]:
        first, second = (way_back.summary(way_back.NewSwarm(services=[each])) for each in (before, now))
        inventory = make_inventory(surveyed(services=[before]), encrypted=True)
        return list(way_back.changes(Record(inventory=inventory, baseline=first), second))

    driver = {"Name": "local", "Options": {"type": "nfs", "o": "addr=192.0.2.9", "device": ":/db"}}
    nfs = {"Type": "volume", "Source": "data", "VolumeOptions": {"DriverConfig": driver}}
    assert changes(mounting(nfs), mounting(nfs, Image="db:2")) == [("service db gets its former image back", True)]
    assert changes(service("db"), service("db", "data")) == [("service db gets its former mounts back", True)]
    assert changes(service("db"), service("db", User="9")) == [
        ("service db gets its former other settings back", False)
    ]


def volume(host: str, **about: Any) -> Any:
    claims = [{"ServiceName": "db", "Slot": 1}]
    return {"Name": "data", "Pyswarm": {"NodeID": host, "Hostname": host, "Claims": claims, **about}}


def way_back_with(**parts: Any) -> tuple[list[str], str]:
    """Returns the pins of the service ``db``, and the obstacles."""
    inventory, swarm = taken_over().inventory, way_back.NewSwarm(**parts)
    services = way_back.returning_services(inventory, swarm, {})
    return way_back.pins(services[0], inventory), "\n".join(way_back.swarm_obstacles(inventory, swarm, services))


def test_a_service_returns_to_where_its_data_has_moved() -> None:
    assert way_back_with(volumes=[volume("h1")]) == (["node.id!=h2", "node.id!=h3"], "")


@pytest.mark.parametrize(
    ("parts", "text"),
    [
        ({"volumes": [volume("h3", Settings={"SizeBytes": 1})]}, "Docker Swarm cannot mount it"),
        ({"volumes": [volume("h3", State="missing")]}, "lacks the data of db"),
        ({"nodes": [node("h4")]}, "node h4 was not in Docker Swarm"),
        ({"nodes": [node("h2") | {"Status": {"State": "down"}}]}, "node h2 is down"),
        ({"operations": ["moving data"]}, "moving data: wait"),
    ],
)
def test_an_undo_is_refused(parts: dict[str, Any], text: str) -> None:
    assert text in way_back_with(**parts)[1]


def test_an_undo_needs_valid_certificates_and_the_saved_state() -> None:
    record = taken_over()
    found = "\n".join(way_back.host_obstacles(record, surveyed().by_node, record.inventory.expires_at))
    assert "certificates have expired" in found
    assert "host h1 no longer has its copy" in found


@pytest.mark.parametrize(
    ("settings", "info", "expected"),
    [
        ("", {"FirewallBackend": None}, ""),
        ('{"live-restore": false}', {"FirewallBackend": {"Driver": "iptables+firewalld"}}, ""),
        ('{"firewall-backend": "nftables", "iptables": false}', {}, ""),
        ('{"firewall-backend": "nftables"}', {}, "has the firewall backend nftables"),
        ("{}", {"FirewallBackend": {"Driver": "nftables+firewalld"}}, "has the firewall backend nftables"),
        ('{"live-restore":\n true}', {}, "has live-restore"),
        ("{}", {"LiveRestoreEnabled": True}, "has live-restore"),
        ('{"debug": true,}', {}, "it is no valid JSON"),
    ],
)
def test_an_engine_must_be_able_to_start_in_swarm_mode(settings: str, info: dict[str, Any], expected: str) -> None:
    facts = parse_facts([f"settings={base64.b64encode(settings.encode()).decode()}"])
    found = "".join(way_back.engine_obstacles(HostContents("h1", info, facts)))
    assert expected in found if expected else not found


def test_an_undo_needs_the_former_address_and_data_directory() -> None:
    survey = with_hosts(surveyed(), "h2", facts=HostFacts(mtus={"192.0.2.99": 1500}))
    survey.by_node["h3"].info["DockerRootDir"] = "/srv/docker"  # type: ignore[index]
    found = "\n".join(way_back.host_obstacles(taken_over(), survey.by_node, NOW))
    assert "host h2 no longer has 192.0.2.2" in found
    assert "host h3 has its engine's data in /srv/docker" in found


def test_a_takeover_is_refused_if_its_undo_could_not_lead_a_replica_to_its_data() -> None:
    shards = service("shards", "s{{.Task.Slot}}", 3)
    shards["Spec"]["TaskTemplate"]["Placement"] = {"Constraints": ["node.id!=h2"]}
    (text,) = way_back.foreseen_obstacles(make_inventory(surveyed(services=[shards]), encrypted=True), {})
    assert "keep a replica away from its data on h2" in text


def test_only_a_risky_change_of_a_service_with_data_needs_force() -> None:
    def summary(*services: Any) -> way_back.Summary:
        return way_back.summary(way_back.NewSwarm(services=services))

    record = replace(taken_over(), baseline=summary(service("db", "data"), service("shards"), service("web")))
    now = summary(
        service("db", "data", Image="db:2"), service("shards", Env=["A=1"]), service("web", Image="web:2")
    )
    assert list(way_back.changes(record, now)) == [
        ("service db gets its former image back", True),
        ("service shards gets its former environment back", False),
        ("service web gets its former image back", False),
    ]


def test_the_record_has_no_join_token() -> None:
    assert "SWMTKN" not in json.dumps(taken_over().inventory.swarm)


@pytest.mark.slow
def test_the_managers_rules_need_none_of_the_servers_libraries() -> None:
    code = "import sys, pyswarm.cli.provision.takeover.commands; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert not {"grpc", "aiohttp", "pyroute2", "pysyncobj", "google", "aiodocker"} & set(loaded.split())


_READ_IN_THREADS = """
import base64, sys, types
from pyswarm.cli.provision.takeover.journal import read_record
from pyswarm.cli.provision.takeover.machine import Machine

sys.setswitchinterval(1e-5)
host = types.SimpleNamespace(directory="", run=lambda _: [base64.b64encode(sys.argv[1].encode()).decode()])
host.read_record = lambda: Machine.read_record(host)
print(read_record([host] * 4).step.name)
"""


@pytest.mark.slow
def test_a_new_process_reads_the_records_of_several_hosts_at_once() -> None:
    argv = [sys.executable, "-c", _READ_IN_THREADS, msgspec.json.encode(taken_over()).decode()]
    assert subprocess.run(argv, capture_output=True, text=True, check=True).stdout == "MOVED\n"


def test_the_inventory_has_the_virtual_ips_by_network() -> None:
    web = service("web")
    # An engine lists the network ``host`` without an address.
    web["Endpoint"] = {"VirtualIPs": [{"NetworkID": "n1", "Addr": "10.0.1.5/24"}, {"NetworkID": "n2"}]}
    survey = surveyed(services=[web], network_names={"n1": "front", "n2": "host"})
    assert make_inventory(survey, encrypted=True).services[0].virtual_ips == {"front": "10.0.1.5"}


def paused_update(template: dict[str, Any], created_at: str = "2026-01-01T00:00:00Z", **spec: Any) -> str:
    """Returns the obstacles if an update of db to these settings is paused, and a task has the former template."""
    db, survey = service("db"), surveyed()
    former = service("db")["Spec"]
    db["Spec"] |= {"TaskTemplate": former["TaskTemplate"] | template, **spec}
    db |= {"PreviousSpec": former, "UpdateStatus": {"State": "paused", "StartedAt": "2026-01-02T00:00:00Z"}}
    tasks: Any = [{**task, "Spec": former["TaskTemplate"], "CreatedAt": created_at} for task in survey.tasks]
    return obstacles_of(surveyed(services=[db], tasks=tasks))


@pytest.mark.parametrize(
    "template",
    [
        {"ContainerSpec": {"Image": "newer"}},
        {"LogDriver": {"Name": "syslog"}},
        {"Resources": {"Limits": {"MemoryBytes": 2**23}}},
        {"Networks": [{"Target": "back"}]},
        {"RestartPolicy": {"Condition": "none"}},
        {"Placement": {"Constraints": ["node.hostname==h1"]}},
        {"ForceUpdate": 1},
    ],
)
def test_a_paused_update_is_an_obstacle_whatever_it_has_changed(template: dict[str, Any]) -> None:
    assert "service db has a paused update" in paused_update(template)


def test_a_paused_update_of_ports_is_an_obstacle_while_an_older_task_runs() -> None:
    ports = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080, "PublishMode": "host"}]}
    assert "service db has a paused update" in paused_update({}, EndpointSpec=ports)
    assert not paused_update({}, "2026-01-03T00:00:00Z", EndpointSpec=ports)


def test_a_paused_update_that_would_replace_no_task_is_no_obstacle() -> None:
    assert not paused_update({"Placement": {"Constraints": ["node.hostname==h3"]}}, Labels={"new": "label"})


def test_the_plan_names_real_addresses_and_lost_rollback_targets() -> None:
    web, direct = service("web"), service("direct")
    web["Endpoint"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 80}]}
    direct["Endpoint"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 81, "PublishMode": "host"}]}
    direct["PreviousSpec"] = direct["Spec"]
    notes = notes_of(surveyed(services=[web, direct]))
    assert "The tasks of web will see their clients' real addresses" in notes
    assert "'service rollback' has no target until their next update: direct." in notes


@pytest.mark.parametrize(
    ("options", "encrypted", "change"),
    [
        ({}, True, "1450 to 1370"),
        ({}, False, ""),
        ({"encrypted": ""}, False, "1424 to 1370"),
        ({"com.docker.network.driver.mtu": "1200"}, True, ""),
        ({"com.docker.network.driver.mtu": "9000"}, False, "8950 to 1450"),
    ],
)
def test_the_plan_says_how_far_the_mtu_falls(options: dict[str, str], encrypted: bool, change: str) -> None:
    survey = surveyed(networks=[{"Id": "n1", "Name": "back", "Driver": "overlay", "Options": options}])
    notes = plan.differences(survey, make_inventory(survey, encrypted=encrypted), encrypted=encrypted)
    said = [note.partition(",")[0] for note in notes if "MTU" in note]
    assert said == ([f"The MTU falls from {change}"] if change else [])
