"""``up`` finds a project's data on the hosts, and never starts a service without it."""

import json
import shutil
from pathlib import Path
from typing import Any, cast
from unittest import mock

import pytest
from support.mounted_project import files, template_of, translated

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.storage import INNER_LABEL
from pyswarm.cli.deploy.storage.placement.place import Placed, place_data
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.labels import HOST_LABEL, SOURCE_LABEL, STACK_LABEL


class Swarm:
    """Answers as managers with the hosts h1 and h2 do, for paths that cannot be recorded."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.paths: dict[str, dict[str, str]] = {"h1": {}, "h2": {}}
        self.down: set[str] = set()
        self.full: set[str] = set()
        self.volumes: list[Any] = []
        self.deployed: dict[str, Any] = {}

    def get(self, _path: str) -> Any:
        return {"Volumes": self.volumes}

    def post(self, _path: str, query: Any) -> Any:
        return [
            {
                "ID": f"id-{name}",
                "Hostname": name,
                "Fits": [all(c.endswith(name) for c in one["Constraints"]) for one in query.get("Placements", ())],
                "HasRoom": [name not in self.full for _ in query.get("Groups", ())],
                "PathDetails": [{"LeftOut": "cannot be recorded"} for _ in query.get("Paths", ())],
                **(
                    {"State": "down", "Error": "no answer"}
                    if name in self.down
                    else {"Paths": [paths.get(path, "missing") for path in query.get("Paths", ())]}
                ),
            }
            for name, paths in self.paths.items()
        ]

    def has(self, host: str, name: str, labels: Any = None, *users: str, **about: Any) -> None:
        about |= {"NodeID": f"id-{host}", "Hostname": host, "Claims": [{"ServiceName": user} for user in users]}
        self.volumes.append({"Name": name, "Labels": labels, "Pyswarm": about})

    def plan(self, *skipped: str, **services: Any) -> Placed:
        volumes = {"vv": {}, "ww": {}, "ram": {"driver_opts": {"type": "tmpfs", "device": "tmpfs"}}}
        found = translated(self.directory, volumes=volumes, **services)
        return place_data(cast(Client, self), found.stack, found.storage, self.deployed, skipped)

    def up(self, **services: Any) -> Placed:
        placed = self.plan(**services)
        for directory, host in placed.seeds:
            labels = {STACK_LABEL: "p", SOURCE_LABEL: directory.portable, INNER_LABEL: json.dumps(directory.inner)}
            self.has(host.name, directory.volume, labels)
        self.deployed = {spec["Name"]: {"Spec": spec} for spec in placed.stack.services}
        return placed


@pytest.fixture
def swarm(tmp_path: Path) -> Swarm:
    return Swarm(tmp_path / "app")


def constraints(placed: Placed, name: str = "a") -> list[str]:
    return list(template_of(placed.stack.services, name).get("Placement", {}).get("Constraints", ()))


def partners(placed: Placed) -> list[list[str]]:
    return [spec.get("Pyswarm", {}).get("PlacedWith", []) for spec in placed.stack.services]


def seeds(placed: Placed) -> list[tuple[str, str]]:
    return [(seed.directory.portable, seed.host.name) for seed in placed.seeds]


def on(host: str, *volumes: str) -> Any:
    return {"volumes": list(volumes), "deploy": {"placement": {"constraints": [f"node.hostname=={host}"]}}}


def test_a_directory_is_seeded_once_also_after_down(swarm: Swarm) -> None:
    placed = swarm.up(a=["./one:/1", "./two:/2"], b=["./three:/3"])
    assert seeds(placed) == [("./one", "h1"), ("./two", "h1"), ("./three", "h2")]
    assert constraints(placed) == [], "the volume holds the task, and can be moved"
    swarm.deployed = {}
    assert seeds(swarm.up(a=["./one:/1", "./two:/2"], b=["./three:/3", "./four:/4"])) == [("./four", "h2")]


@pytest.mark.parametrize("state", ["running", "failed"])
def test_a_volume_whose_seeding_was_interrupted_is_seeded_again(swarm: Swarm, state: str) -> None:
    swarm.has("h1", swarm.plan(a=["./data:/d"]).seeds[0].directory.volume, Restore=state)
    assert seeds(swarm.plan(a=["./data:/d"])) == [("./data", "h1")]


def test_services_that_share_new_volumes_name_each_other_and_get_no_constraint(swarm: Swarm) -> None:
    services = {"a": ["vv:/v"], "b": ["vv:/v", "ww:/w"], "c": ["ww:/w"]}
    assert partners(swarm.plan("p_c", **services)) == [["p_b"], ["p_a"], []]
    first = swarm.up(**services)
    assert partners(first) == [["p_b"], ["p_a", "p_c"], ["p_b"]]
    assert (constraints(first), first.notices) == ([], [])
    swarm.has("h1", "p_vv", None, "p_a")
    swarm.has("h1", "p_ww", None, "p_c")
    assert swarm.plan(**services).stack == first.stack


def test_a_service_does_not_wait_for_one_that_has_left_the_file(swarm: Swarm) -> None:
    swarm.up(a=["vv:/v"], b=["vv:/v"])
    swarm.has("h1", "p_vv", None, "p_a")
    assert partners(swarm.plan(a=["ww:/v"])) == [[]]
    assert partners(swarm.plan(a=["vv:/v"], renamed=["vv:/v"])) == [[], []]
    assert partners(swarm.plan(a=["ww:/v"], c=["ww:/v"])) == [["p_c"], ["p_a"]]


def test_a_new_volume_waits_for_the_service_that_has_data_already(swarm: Swarm) -> None:
    swarm.has("h2", "p_vv", Settings={})
    assert partners(swarm.plan(a=["ww:/w"], b=["vv:/v", "ww:/w"])) == [["p_b"], ["p_a"]]


@pytest.mark.parametrize("more", [[], ["/srv:/s:ro"]])
def test_the_constraint_of_an_earlier_release_is_removed(swarm: Swarm, more: list[str]) -> None:
    swarm.paths = {"h1": {"/srv": "data"}, "h2": {"/srv": "data"}}
    swarm.up(a=["vv:/v", *more], b=["vv:/v"])
    for service in swarm.deployed.values():
        service["Spec"]["Labels"][HOST_LABEL] = "node.hostname==h1"
        service["Spec"]["TaskTemplate"]["Placement"] = {"Constraints": ["node.hostname==h1"]}
        del service["Spec"]["Pyswarm"]["PlacedWith"]
    swarm.has("h1", "p_vv", None, "p_a", "p_b")
    placed = swarm.plan(a=["vv:/v", *more], b=["vv:/v"])
    assert (constraints(placed), constraints(placed, "b"), partners(placed)) == ([], [], [[], []])
    assert HOST_LABEL not in placed.stack.services[0]["Labels"]


@pytest.mark.parametrize("mount", ["/srv:/s", "ram:/r"])
def test_data_that_the_managers_do_not_know_needs_a_constraint(swarm: Swarm, mount: str) -> None:
    placed = swarm.plan(a=[mount], b=[mount])
    assert constraints(placed) == constraints(placed, "b") == ["node.hostname==h1"]


def test_a_shared_directory_is_seeded_where_the_group_has_room(swarm: Swarm) -> None:
    swarm.full = {"h1"}
    placed = swarm.plan(a=["./data:/d"], b=["./data:/d"])
    assert (seeds(placed), constraints(placed)) == ([("./data", "h2")], [])


def test_the_question_for_room_has_the_platforms_that_only_the_client_knows(swarm: Swarm) -> None:
    found, platforms = translated(swarm.directory, a=["./data:/d"]), [{"Architecture": "arm64"}]
    client = mock.Mock(wraps=swarm)
    assert place_data(client, found.stack, found.storage, {}, platforms_of=lambda _spec: platforms).had_choice
    ((asked,),) = client.post.call_args.args[1]["Groups"]
    assert asked["TaskTemplate"]["Placement"]["Platforms"] == platforms
    assert asked["TaskTemplate"]["Networks"] == [{"Target": f"{found.stack.name}_default"}]


@pytest.mark.parametrize("mount", ["/srv:/s", "/srv:/s:ro"])
def test_a_service_goes_to_the_host_that_has_its_path_and_waits_for_it(swarm: Swarm, mount: str) -> None:
    swarm.paths = {"h1": {"/srv": "empty"}, "h2": {"/srv": "data"}}
    assert constraints(swarm.up(a=[mount])) == ["node.hostname==h2"]
    swarm.down = {"h2"}
    assert constraints(swarm.up(a=[mount])) == ["node.hostname==h2"]


def test_a_read_only_path_that_all_hosts_have_holds_nothing(swarm: Swarm) -> None:
    swarm.paths = {"h1": {"/srv": "data"}, "h2": {"/srv": "data"}}
    assert constraints(swarm.plan(a=["/srv:/s:ro"])) == []


@pytest.mark.parametrize(
    ("mount", "message"),
    [("./data:/d", "on h1, which is down"), ("vv:/v", "on h1, which is down"), ("/srv:/s", "h1 may have /srv")],
)
def test_nothing_starts_while_the_host_with_the_data_is_down(swarm: Swarm, mount: str, message: str) -> None:
    swarm.up(a=[mount])
    swarm.has("h1", "p_vv")
    swarm.deployed, swarm.down = {}, {"h1"}
    with pytest.raises(CliError, match=message):
        swarm.plan(a=[mount])


def test_data_that_a_service_could_not_reach_is_named(swarm: Swarm) -> None:
    swarm.up(a=["./data:/d"], b=on("h2", "/srv:/s"))
    with pytest.raises(CliError, match=r"is on h1, but .* allow only h2: move it with 'pyswarm volume move h1/"):
        swarm.plan(a=on("h2", "./data:/d", "./new:/n"))
    swarm.paths["h2"]["/srv"] = "data"
    with pytest.raises(CliError, match="/srv is on h2, but other data is on h1"):
        swarm.plan(a=["./data:/d", "/srv:/s"])
    del swarm.paths["h2"]
    with pytest.raises(CliError, match="the data is on h2, which has left the swarm"):
        swarm.plan(b=["/srv:/s"])


def test_a_new_constraint_waits_until_the_written_path_is_copied(swarm: Swarm) -> None:
    swarm.up(a=on("h2", "/srv:/s"))
    swarm.paths["h2"]["/srv"] = "data"
    with pytest.raises(CliError, match="/srv is on h2, but constraints allow only h1: copy it"):
        swarm.plan(a=on("h1", "/srv:/s"))
    swarm.paths["h1"]["/srv"] = "data"
    assert constraints(swarm.plan(a=on("h1", "/srv:/s"))) == ["node.hostname==h1"]


def test_another_copy_of_a_written_path_is_named_and_does_not_stand_in(swarm: Swarm) -> None:
    swarm.paths = {"h1": {"/srv": "data"}, "h2": {"/srv": "data"}}
    assert "/srv has data on h1, h2, and that on h1 is used" in swarm.up(a=["/srv:/s"]).notices[0]
    assert swarm.plan(a=["/srv:/s"]).notices[0] == "a: kept on h1, with /srv"
    swarm.deployed, swarm.down = {}, {"h1"}
    with pytest.raises(CliError, match="h1 may have /srv"):
        swarm.plan(a=["/srv:/s"])


@pytest.mark.parametrize("mount", ["./keys/tls.key:/k", "./keys/tls.key:/k:ro", "./keys:/k:ro"])
def test_a_clone_without_a_sent_path_does_not_empty_it(swarm: Swarm, mount: str) -> None:
    files(swarm.directory, {"keys/tls.key": "key"})
    swarm.up(a=[mount])
    shutil.rmtree(swarm.directory / "keys")
    with pytest.raises(CliError, match="does not exist, and an empty directory would replace what p_a has at /k"):
        swarm.plan(a=[mount])
    swarm.deployed = {}
    first = swarm.up(a=[mount]).stack
    assert swarm.plan(a=[mount]).stack == first, "a path that never existed stays empty"


def test_another_name_for_a_written_directory_does_not_replace_its_volume(swarm: Swarm) -> None:
    swarm.up(a=["./data:/d"])
    for source in ("./db", f"{swarm.directory}/data"):
        with pytest.raises(CliError, match=rf"p_a keeps the data of \./data in the volume .* on {source}: "):
            swarm.plan(a=[f"{source}:/d"])
    assert seeds(swarm.plan(a=["./data:/old", "./db:/d"])) == [("./db", "h1")]


def test_two_copies_of_a_shared_volume_are_not_chosen_from(swarm: Swarm) -> None:
    swarm.has("h1", "p_vv")
    swarm.has("h2", "p_vv")
    with pytest.raises(CliError, match="there is a volume p_vv on each of h1, h2"):
        swarm.plan(a=["vv:/v"], b=["vv:/v"])


def test_a_change_of_nested_directories_hides_no_data(swarm: Swarm) -> None:
    swarm.up(a=["./data:/d", "./data/db:/db"])
    with pytest.raises(CliError, match=r"\./data/logs would become a new volume, but its data is in that of"):
        swarm.plan(a=["./data:/d", "./data/db:/db", "./data/logs:/l"])
    with pytest.raises(CliError, match=r"\./data would lack \./data/db"):
        swarm.plan(a=["./data:/d"])
    assert "./data is no longer written to" in swarm.plan(a=["./data:/d:ro"]).notices[0]
    del swarm.volumes[1]
    assert seeds(swarm.plan(a=["./data:/d", "./data/db:/db"])) == [("./data/db", "h1")]


def test_a_stack_that_is_taken_over_keeps_the_directory_on_its_host(swarm: Swarm) -> None:
    swarm.up(a=[f"{swarm.directory}/data:/d"])
    with pytest.raises(CliError, match=r"p_a keeps data in .*/data on its host"):
        swarm.plan(a=["./data:/d"])


@pytest.mark.parametrize("read_only", [True, False])
def test_a_path_that_must_exist_fails_up_and_not_config(swarm: Swarm, read_only: bool) -> None:
    mount = {"type": "bind", "source": "./x", "target": "/x", "read_only": read_only}
    service = [{**mount, "bind": {"create_host_path": False}}]
    translated(swarm.directory, a=service)
    with pytest.raises(CliError, match=r"services\.a\.volumes\.0: bind source path does not exist"):
        swarm.plan(a=service)


def test_a_new_service_needs_a_choice_among_volumes_that_the_swarm_does_not_know(swarm: Swarm) -> None:
    swarm.has("h1", "p_vv")
    swarm.has("h2", "p_vv")
    with pytest.raises(CliError, match=r"p_vv on each of h1, h2: .* 'pyswarm volume adopt HOST/p_vv'"):
        swarm.plan(a={"volumes": ["vv:/data"]})
    swarm.volumes[1]["Pyswarm"]["Settings"] = {}
    assert constraints(swarm.plan(a={"volumes": ["vv:/data"]})) == []
