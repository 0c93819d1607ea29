"""``up`` has the paths that a project writes to recorded, and pins a service only for the others."""

from pathlib import Path
from typing import Any, cast

import pytest
from support.mounted_project import template_of, translated

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.storage.placement.place import Placed, place_data
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.labels import HOST_LABEL, ONE_OFF_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, decode_paths, is_within

NFS = "nas:/export"


class Swarm:
    """Answers as managers with the hosts h1 to h3 do."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.data: dict[str, set[str]] = {"h1": set(), "h2": set(), "h3": set()}
        self.records: dict[tuple[str, str], set[str]] = {}
        self.outdated: set[tuple[str, str]] = set()
        self.facts: dict[tuple[str, str], dict[str, Any]] = {}
        self.down: set[str] = set()
        self.deployed: dict[str, Any] = {}

    def get(self, _path: str) -> Any:
        def listed(host: str, path: str, users: set[str]) -> Any:
            users = users & self.deployed.keys()
            about = {"NodeID": host, "Hostname": host, "Claims": [{"ServiceName": user} for user in users]}
            return {"Name": path, "Labels": None, "Pyswarm": about}

        return {"Volumes": [listed(*key, users) for key, users in self.records.items()]}

    def post(self, _path: str, query: Any) -> Any:
        paths = query.get("Paths", ())
        return [
            {
                "ID": host,
                "Hostname": host,
                "Fits": [all(c.endswith(host) for c in one["Constraints"]) for one in query.get("Placements", ())],
                "HasRoom": [True],
                "PathDetails": [self._details(host, path) for path in paths],
                **(
                    {"State": "down", "Error": "no answer"}
                    if host in self.down
                    else {"Paths": ["data" if any(is_within(d, p) for d in data) else "missing" for p in paths]}
                ),
            }
            for host, data in self.data.items()
        ]

    def _details(self, host: str, path: str) -> Any:
        record = max((p for at, p in self.records if at == host and is_within(path, p)), key=len, default="")
        near = (
            names for (at, p), names in self.records.items() if at == host and (p == record or is_within(p, path))
        )
        outdated = [p for at, p in self.outdated if at == host]
        return {
            "Record": record,
            "Services": sorted(name for names in near for name in names),
            "IsOutdated": any(is_within(path, p) or (not record and is_within(p, path)) for p in outdated),
            **({} if host in self.down else self.facts.get((host, path), {})),
        }

    def plan(self, **services: Any) -> Placed:
        volumes = {"bound": {"driver_opts": {"type": "none", "o": "bind", "device": "/srv/bound/"}}}
        found = translated(self.directory, volumes=volumes, **services)
        return place_data(cast(Client, self), found.stack, found.storage, self.deployed)

    def up(self, **services: Any) -> Placed:
        placed = self.plan(**services)
        for host, labels, new, _ in placed.recordings:
            for path in new:
                users = {n for n, text in labels.items() if any(is_within(p, path) for p in decode_paths(text))}
                self.records[host.name, path] = users
                self.data[host.name].add(path)
        self.deployed = {spec["Name"]: {"Spec": spec} for spec in placed.stack.services}
        return placed

    def fail_over(self, path: str, source: str, target: str) -> None:
        self.records[target, path] = self.records.pop((source, path))
        self.outdated = self.outdated - {(target, path)} | {(source, path)}
        self.data[target].add(path)


@pytest.fixture
def swarm(tmp_path: Path) -> Swarm:
    return Swarm(tmp_path / "app")


def pin(placed: Placed, name: str = "a") -> str:
    spec = next(spec for spec in placed.stack.services if spec["Name"] == f"p_{name}")
    return str(spec["Labels"].get(HOST_LABEL, "").partition("==")[2])


def uses(placed: Placed, name: str = "a") -> dict[str, PathUse]:
    spec = next(spec for spec in placed.stack.services if spec["Name"] == f"p_{name}")
    return decode_paths(spec["Labels"].get(PATHS_LABEL, "{}"))


def hosts(placed: Placed) -> dict[str, str]:
    return {name[2:]: one.host.name for one in placed.recordings for name in one.services}


def new(placed: Placed) -> list[str]:
    return [ref for one in placed.recordings for ref in one.new_refs]


def labelled(label: str, text: str, *volumes: str) -> Any:
    return {"volumes": list(volumes), "labels": {f"pyswarm.path.{label}": text}}


def on(host: str, *volumes: str) -> Any:
    return {"volumes": list(volumes), "deploy": {"placement": {"constraints": [f"node.hostname=={host}"]}}}


@pytest.mark.parametrize("mount", ["/srv/bound:/d", "/srv//bound/:/d", "bound:/d"])
def test_a_written_path_is_recorded_where_its_data_is_and_needs_no_constraint(swarm: Swarm, mount: str) -> None:
    swarm.data["h2"] = {"/srv/bound"}
    placed = swarm.up(a=[mount])
    assert (new(placed), pin(placed), placed.notices) == (["h2:/srv/bound"], "", [])
    assert uses(placed) == {"/srv/bound": PathUse()}
    again = swarm.plan(a=[mount])
    assert (again.stack, new(again)) == (placed.stack, [])


def test_nested_paths_and_their_readers_belong_to_the_outermost_written_one(swarm: Swarm) -> None:
    placed = swarm.up(a=["/srv/app:/a"], b=["/srv/app/db:/d"], c=["/srv/app/db/x:/x:ro"])
    assert (new(placed), [pin(placed, name) for name in "abc"]) == (["h1:/srv/app"], ["", "", ""])
    assert uses(placed, "c") == {"/srv/app/db/x": PathUse(is_written=False)}


def test_a_pinned_project_whose_path_can_be_recorded_only_loses_its_constraint(swarm: Swarm) -> None:
    swarm.data["h2"], swarm.facts["h2", "/srv/a"] = {"/srv/a"}, {"LeftOut": "cannot be recorded"}
    before = swarm.up(a=["/srv/a:/d"])
    assert (pin(before), uses(before), before.recordings) == ("h2", {}, [])
    swarm.facts, swarm.data["h1"], swarm.down = {}, {"/srv/a"}, {"h2"}
    assert swarm.plan(a=["/srv/a:/d"]).stack == before.stack, "nothing is recorded on a host that is down"
    swarm.down = set()
    after = swarm.up(a=["/srv/a:/d"])
    assert (new(after), after.notices) == (
        ["h2:/srv/a"],
        ["a: no longer pinned to h2, as its paths can now move and fail over"],
    )
    template = template_of(before.stack.services, "a")
    assert template_of(after.stack.services, "a") == {k: v for k, v in template.items() if k != "Placement"}


@pytest.mark.parametrize("is_down", [True, False])
def test_an_outdated_copy_is_not_chosen_after_down(swarm: Swarm, is_down: bool) -> None:
    swarm.up(a=["/srv/a:/d"])
    swarm.fail_over("/srv/a", "h1", "h3")
    swarm.deployed, swarm.down = {}, {"h1"} if is_down else set()
    for name in ("a", "renamed"):
        placed = swarm.plan(**{name: ["/srv/a:/d"]})
        assert (hosts(placed), pin(placed, name), placed.notices) == ({name: "h3"}, "", [])
    swarm.down = {"h3"}
    with pytest.raises(CliError, match="the data belongs on h3, which is down"):
        swarm.plan(a=["/srv/a:/d"])


def test_a_constraint_does_not_lead_to_an_outdated_copy(swarm: Swarm) -> None:
    swarm.up(a=["/srv/a:/d"])
    swarm.fail_over("/srv/a", "h1", "h3")
    for name in ("a", "renamed"):
        with pytest.raises(CliError, match="move it with 'pyswarm volume move h3:/srv/a h1'"):
            swarm.plan(**{name: on("h1", "/srv/a:/d")})


def test_a_constraint_leads_to_a_copy_of_the_user_only_if_that_is_whole(swarm: Swarm) -> None:
    mounts = ("/srv/a:/a", "/srv/b:/b")
    swarm.up(a=on("h1", *mounts))
    swarm.data["h2"] = {"/srv/a"}
    with pytest.raises(CliError, match="constraints allow only h2"):
        swarm.plan(a=on("h2", *mounts))
    swarm.data["h2"].add("/srv/b")
    assert [(one.host.name, one.adopts) for one in swarm.plan(a=on("h2", *mounts)).recordings] == [("h2", True)]
    assert [(one.host.name, one.adopts) for one in swarm.plan(a=list(mounts)).recordings] == [("h1", False)]


def test_a_link_out_of_a_recorded_path_does_not_count_as_backed_up(swarm: Swarm) -> None:
    swarm.data["h2"] = {"/srv/app/db"}
    swarm.facts["h2", "/srv/app/db"] = {"OutsideOf": ["/srv/app", "/srv"]}
    assert new(swarm.plan(a=["/srv/app/db:/db"])) == ["h2:/srv/app/db"]
    for _ in range(2):
        placed = swarm.up(a=["/srv/app/db:/db"], b=["/srv/app:/app"])
        assert (pin(placed), uses(placed), swarm.records.keys()) == ("h2", {}, {("h2", "/srv/app")})
        assert any("leads out of /srv/app by a symbolic link" in notice for notice in placed.notices)


def test_a_record_counts_while_its_disk_is_not_mounted_or_its_host_is_down(swarm: Swarm) -> None:
    first = swarm.up(a=["/srv/a:/d"])
    swarm.data = {"h1": set(), "h2": {"/srv/a"}, "h3": set()}
    assert hosts(swarm.plan(a=["/srv/a:/d"])) == {"a": "h1"}
    swarm.down = {"h1"}
    assert swarm.plan(a=["/srv/a:/d"]).stack == first.stack
    del swarm.data["h1"]
    for deployed in (swarm.deployed, {}):
        swarm.deployed = deployed
        with pytest.raises(CliError, match="/srv/a is on h1, which has left the swarm"):
            swarm.plan(a=["/srv/a:/d"])


def test_the_same_path_on_another_host_is_other_data(swarm: Swarm) -> None:
    swarm.records["h2", "/srv/a"] = {"other_db"}
    assert hosts(swarm.plan(a=["/srv/a/files:/d"])) == {"a": "h2"}
    assert new(swarm.up(a=on("h3", "/srv/a:/d"))) == ["h3:/srv/a"]
    assert hosts(swarm.plan(a=["/srv/a:/d"])) == {"a": "h3"}


def test_the_record_of_a_parent_does_not_hide_data_on_another_host(swarm: Swarm) -> None:
    swarm.records["h1", "/srv/a"], swarm.data["h3"] = {"other_db"}, {"/srv/a/files"}
    assert new(swarm.plan(a=["/srv/a/files:/d"])) == ["h3:/srv/a/files"]


def test_a_parent_that_is_only_read_stays_behind_and_never_starts_empty(swarm: Swarm) -> None:
    services = {"a": ["/srv/media/db:/d"], "b": ["/srv/media:/m:ro"]}
    swarm.data["h2"] = {"/srv/media/film"}
    placed = swarm.up(**services)
    assert (new(placed), pin(placed), pin(placed, "b")) == (["h2:/srv/media/db"], "", "h2")
    swarm.fail_over("/srv/media/db", "h2", "h1")
    later = swarm.plan(**services)
    assert later.stack == placed.stack
    assert "b: a path in /srv/media has moved, and h2 has its outdated copy" in later.notices
    swarm.deployed = {}
    with pytest.raises(CliError, match="/srv/media differs on h1, h2, as a path in it has moved"):
        swarm.plan(**services)
    assert hosts(swarm.plan(a=services["a"], b=on("h2", *services["b"]))) == {"a": "h1"}


def test_a_path_within_a_parent_that_is_too_large_goes_its_own_way(swarm: Swarm) -> None:
    services = {"a": ["/srv/media/db:/d"], "b": ["/srv/media:/m"]}
    first = swarm.up(**services)
    swarm.records = {("h1", "/srv/media"): {"p_b"}, ("h1", "/srv/media/db"): {"p_a"}}
    swarm.fail_over("/srv/media/db", "h1", "h2")
    swarm.deployed = {}
    placed = swarm.plan(**services)
    assert (hosts(placed), placed.stack) == ({"a": "h2", "b": "h1"}, first.stack)


def test_what_is_left_out_is_named_with_the_label_that_frees_the_service(swarm: Swarm) -> None:
    swarm.data["h1"] = {"/srv/conf"}
    mounts = ["/srv/a:/d", "/var/log/a:/log", "/srv/conf:/c:ro", "/var/run/docker.sock:/s"]
    placed = swarm.up(a=mounts)
    assert placed.notices == [
        "a: /var/log/a is left out of backups, as it belongs to the system",
        "a: /var/run/docker.sock is left out of backups, as it is a socket",
        "a: kept on h1, with /var/log/a, /srv/conf; to let it fail over, add the label "
        "'pyswarm.path./log: cache=true' and 'pyswarm.path./c: include'",
    ]
    assert (new(placed), pin(placed)) == (["h1:/srv/a"], "h1")
    labels = {"pyswarm.path./log": "cache=true", "pyswarm.path./c": "include"}
    freed = swarm.up(a={"volumes": mounts, "labels": labels})
    assert (new(freed), pin(freed)) == (["h1:/srv/conf"], "")
    containers = [template_of(each.stack.services, "a")["ContainerSpec"] for each in (placed, freed)]
    assert containers[0] == containers[1], "the labels restart nothing"


def test_what_only_the_host_knows_leaves_a_path_out_too(swarm: Swarm) -> None:
    swarm.facts["h1", "/srv/tty"] = {"LeftOut": "is a device"}
    placed = swarm.plan(a=["/srv/tty:/t"])
    assert (placed.recordings, pin(placed)) == ([], "h1")
    assert "a: /srv/tty is left out of backups, as it is a device" in placed.notices


def test_the_path_of_a_global_service_is_left_out(swarm: Swarm) -> None:
    placed = swarm.plan(a={"volumes": ["/srv/a:/d"], "deploy": {"mode": "global"}})
    assert (uses(placed), placed.notices) == (
        {},
        ["a: /srv/a is left out of backups, as it is mounted on several hosts"],
    )


def test_a_label_of_one_service_counts_for_all_that_mount_the_path(swarm: Swarm) -> None:
    placed = swarm.up(a=labelled("/d", "backup-every=6h backup-keep=7d,4w", "/srv/a:/d"), b=["/srv/a:/b"])
    assert uses(placed, "b") == {"/srv/a": PathUse(options={"backup-every": "6h", "backup-keep": "7d,4w"})}
    placed = swarm.plan(a=labelled("/d", "exclude", "/srv/a:/d"), b=["/srv/a:/b"])
    assert (pin(placed), pin(placed, "b")) == ("h1", "h1")
    assert [one.services for one in placed.recordings] == [{"p_a": "{}", "p_b": "{}"}]
    swarm.records = {}
    assert swarm.plan(a=labelled("/d", "exclude", "/srv/a:/d"), b=["/srv/a:/b"]).stack == placed.stack


def test_a_one_off_job_follows_a_record_and_makes_none(swarm: Swarm) -> None:
    job = {"volumes": ["/srv/a:/d"], "deploy": {"labels": {ONE_OFF_LABEL: "a"}}}
    swarm.data["h2"] = {"/srv/a"}
    placed = swarm.plan(job=job)
    assert (placed.recordings, pin(placed, "job")) == ([], "h2")
    swarm.up(a=["/srv/a:/d"])
    placed = swarm.plan(job=job)
    assert (placed.recordings, uses(placed, "job")) == ([], {"/srv/a": PathUse()})


@pytest.mark.parametrize(
    ("service", "message"),
    [
        (labelled("/srv/a", "exclude", "/srv/a:/d"), r"mounted at /srv/a in the container: write pyswarm.path./d"),
        (labelled("/d", "exclude"), "remove the label"),
        (labelled("/d", "size=1G", "/srv/a:/d"), "write include, exclude, or settings"),
        (labelled("/d", "", "/srv/a:/d"), "write include, exclude, or settings"),
        (labelled("/d", "backup-every=1s", "/srv/a:/d"), "a duration from 1m"),
        (labelled("/d", "include", "/etc/a:/d"), "cannot be backed up, as it belongs to the system"),
        (labelled("/d", "include", "/srv/b:/d"), "says otherwise about /srv/b"),
    ],
)
def test_a_label_that_cannot_be_followed_is_refused(swarm: Swarm, service: Any, message: str) -> None:
    with pytest.raises(CliError, match=rf"labels\.pyswarm\.path\..*{message}"):
        translated(swarm.directory, a=service, b=labelled("/b", "exclude", "/srv/b:/b"))


def test_a_network_file_system_is_not_copied_and_holds_no_service_to_one_host(swarm: Swarm) -> None:
    for host in ("h2", "h3"):
        swarm.facts[host, "/mnt/nas"], swarm.data[host] = {"Share": NFS}, {"/mnt/nas"}
    services = {"a": ["/mnt/nas:/n", "/srv/a:/d"], "b": on("h3", "/mnt/nas:/n")}
    placed = swarm.up(**services)
    assert (new(placed), pin(placed), pin(placed, "b")) == (["h2:/srv/a"], "", "")
    assert uses(placed) == {"/mnt/nas": PathUse(share=NFS), "/srv/a": PathUse()}
    assert f"a, b: /mnt/nas is left out of backups, as it is on the network file system {NFS}" in placed.notices[0]
    swarm.facts = {}
    assert swarm.plan(**services).stack == placed.stack, "it does not become the directory beneath the mount"
