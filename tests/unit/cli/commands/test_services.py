"""Services and tasks in tables and in ``--pretty`` output, in every mode."""

from datetime import UTC, datetime
from typing import Any

import pytest

from pyswarm.cli.commands.service import table as service_table
from pyswarm.cli.commands.service.logs import _number, _width
from pyswarm.cli.commands.service.pretty import pretty_service
from pyswarm.cli.commands.service.update import not_there
from pyswarm.cli.commands.task import pretty_task
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.mode import scaled, updated_mode
from pyswarm.cli.tasks import table as task_table
from pyswarm.cli.tasks.states import slot_of
from pyswarm.cli.tasks.why import why_lines

NOW = datetime(2026, 5, 1, 12, tzinfo=UTC)
JOB = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}


def listed(name: str, mode: dict[str, Any], running: int, desired: int, completed: int = 0, most: int = 0) -> Any:
    template = {"ContainerSpec": {"Image": "busybox:1"}, "Placement": {"MaxReplicas": most}}
    return {
        "ID": name * 20,
        "Spec": {"Name": name, "Mode": mode, "TaskTemplate": template},
        "ServiceStatus": {"RunningTasks": running, "DesiredTasks": desired, "CompletedTasks": completed},
    }


def test_the_table_of_services_shows_the_replicas_of_every_mode(capsys: pytest.CaptureFixture[str]) -> None:
    rows = [
        listed("a", {"Replicated": {"Replicas": 3}}, 2, 3),
        listed("b", {"Replicated": {"Replicas": 3}}, 2, 3, most=1),
        listed("c", {"Global": {}}, 4, 4),
        listed("d", JOB, 2, 2, 3),
        listed("e", {"GlobalJob": {}}, 1, 1, 3),
    ]
    service_table.print_services(rows, quiet=False, form="{{.Name}} {{.Mode}} {{.Replicas}}")
    assert capsys.readouterr().out.splitlines() == [
        "a replicated 2/3",
        "b replicated 2/3 (max 1 per node)",
        "c global 4/4",
        "d replicated job 2/2 (3/5 completed)",
        "e global job 1/1 (3/4 completed)",
    ]


def test_only_replicated_services_and_jobs_can_be_scaled() -> None:
    assert scaled({"Mode": {"Replicated": {"Replicas": 1}}}, 4) == {"Replicated": {"Replicas": 4}}
    assert scaled({"Mode": JOB}, 9) == {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 9}}
    for mode in ({"Global": {}}, {"GlobalJob": {}}):
        with pytest.raises(CliError, match="scale can only be used with replicated or replicated-job mode"):
            scaled({"Mode": mode}, 2)


@pytest.mark.parametrize(
    ("mode", "given", "error"),
    [
        ({"Global": {}}, {"replicas": 2}, "replicas can only be used with replicated mode"),
        (JOB, {"replicas": 2}, "replicas can only be used with replicated mode"),
        (
            {"Global": {}},
            {"replicas_max_per_node": 2},
            "replicas-max-per-node can only be used with replicated or",
        ),
        ({"Replicated": {}}, {"max_concurrent": 2}, "max-concurrent can only be used with replicated-job mode"),
    ],
)
def test_an_update_does_not_change_the_mode(mode: Any, given: dict[str, int], error: str) -> None:
    spec = {"Mode": mode}
    options = {"replicas": None, "replicas_max_per_node": None, "max_concurrent": None, **given}
    with pytest.raises(CliError, match=error):
        updated_mode(spec, options)


def test_an_update_may_change_how_many_run_at_once() -> None:
    mode = updated_mode({"Mode": JOB}, {"replicas": None, "replicas_max_per_node": None, "max_concurrent": 4})
    assert mode == {"ReplicatedJob": {"MaxConcurrent": 4, "TotalCompletions": 5}}


class Cluster:
    """Two nodes and two services."""

    def listed(self, kind: str, filters: Any = None) -> list[Any]:
        if kind == "services":
            names = {"s1": "web", "s2": "job"}
            return [{"ID": service_id, "Spec": {"Name": names[service_id]}} for service_id in filters["id"]]
        status = {"State": "ready"}
        return [
            {"ID": f"n{n}", "Spec": {}, "Description": {"Hostname": f"h{n}"}, "Status": status} for n in (1, 2)
        ]


def task(id: str, service: str, state: str = "running", err: str = "", **more: Any) -> dict[str, Any]:
    return {
        "ID": id,
        "ServiceID": service,
        "CreatedAt": "2026-05-01T11:00:00Z",
        "Spec": {"ContainerSpec": {"Image": "busybox:1"}},
        "DesiredState": "running",
        "Status": {"State": state, "Timestamp": "2026-05-01T11:59:00Z", "Err": err},
        "NodeID": "n2",
        **more,
    }


HISTORY = [
    {"At": "2026-05-01T11:00:00.123Z", "Event": "made", "Why": "update", "Detail": "image busybox:0 -> busybox:1"},
    {"At": "2026-05-01T11:00:01Z", "Event": "placed", "Detail": "2 of 2 nodes fit"},
    {"At": "2026-05-01T11:00:02Z", "Event": "stopped", "Why": "scaled down"},
]


def table(capsys: pytest.CaptureFixture[str], found: list[Any], **options: Any) -> list[str]:
    given: dict[str, Any] = {"no_trunc": False, "quiet": False, "no_resolve": False, "form": None, **options}
    client: Any = Cluster()
    task_table.print_tasks(client, found, **given)
    return capsys.readouterr().out.splitlines()


def test_the_table_of_tasks_shows_the_names_of_every_mode(capsys: pytest.CaptureFixture[str]) -> None:
    found = [
        task("a", "s1"),
        task("b", "s2", JobIteration={"Index": 1}, Slot=2, NodeID="n1"),
        task("c", "s2", JobIteration={}, Pyswarm={"Name": "job.1"}),
    ]
    assert table(capsys, found, form="{{.ID}} {{.Name}}") == ["c job.1", "b job.2", "a web.h2"]
    assert table(capsys, found, form="{{.Name}}", no_resolve=True) == ["s1.n2", "s2.1", "s2.2"]


def test_the_error_column_shows_what_a_held_task_waits_for(capsys: pytest.CaptureFixture[str]) -> None:
    held = task("a", "s1", "ready", Slot=1, Pyswarm={"WaitingFor": "waiting for db"})
    failed = task("b", "s1", "failed", "boom", Slot=2, Pyswarm={"WaitingFor": "waiting for db"})
    assert table(capsys, [held, failed], form="{{.Error}}") == ['"waiting for db"', '"boom"']


def test_the_table_of_tasks_shows_their_history_only_with_no_trunc(capsys: pytest.CaptureFixture[str]) -> None:
    found = [task("a", "s1", Slot=1, Pyswarm={"History": HISTORY})]
    assert "WHY" not in table(capsys, found)[0]
    head, row = table(capsys, found, no_trunc=True)
    assert head.endswith("WHY")
    assert row.endswith(
        "made: update (image busybox:0 -> busybox:1); placed: 2 of 2 nodes fit; stopped: scaled down"
    )


def test_inspect_pretty_describes_a_task() -> None:
    found = task("a" * 25, "s1", "failed", "boom", Slot=3, Pyswarm={"History": HISTORY, "SpecVersion": 7})
    assert pretty_task(found, {"s1": "web"}, {"n2": "h2"}, NOW) == [
        f"ID:             {'a' * 25}",
        "Name:           web.3",
        "Image:          busybox:1",
        "Node:           h2",
        "Desired State:  Running",
        "Current State:  Failed about a minute ago",
        "Error:          boom",
        "Spec Version:   7",
        "History:",
        " 2026-05-01T11:00:00  made: update (image busybox:0 -> busybox:1)",
        " 2026-05-01T11:00:01  placed: 2 of 2 nodes fit",
        " 2026-05-01T11:00:02  stopped: scaled down",
    ]


def test_log_lines_are_padded_for_the_slots_of_jobs() -> None:
    spec = {"Mode": {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 100}}}
    assert _width("services", {"Spec": spec}) == 2
    assert _width("services", {"Spec": {"Mode": {"Global": {}}}}) == 1
    assert _number(slot_of(task("a", "s1"))) == "0"
    assert _number(slot_of(task("a", "s1", JobIteration={}, Slot=9))) == "9"
    assert _number(slot_of(task("a", "s1", JobIteration={}, Pyswarm={"Name": "fill.0"}))) == "0"


def test_why_lists_waiting_tasks_with_their_obstacles() -> None:
    waiting = {
        "Name": "web.3",
        "Since": "2026-05-01T11:57:50Z",
        "Text": "no suitable node (insufficient resources on 3 nodes)",
        "Rejections": [
            {"Filter": "resources", "Nodes": 7, "Names": ["h1", "h2"], "Hint": "free 0.8GiB on h1"},
            {"Filter": "ready", "Nodes": 1, "Names": ["h4"]},
        ],
    }
    held = {"Name": "web.4", "Text": "waiting for db to be healthy"}
    assert why_lines({"Tasks": [waiting, held], "More": 5}, "web", NOW) == [
        "web.3: waits for 2m10s: no suitable node (insufficient resources on 3 nodes)",
        "  resources  7 nodes: h1, h2, ...   -> free 0.8GiB on h1",
        "  ready      1 node: h4",
        "web.4: waits: waiting for db to be healthy",
        "and 5 more tasks",
    ]
    assert why_lines({}, "web.3", NOW) == ["web.3: no task waits"]


def test_why_lists_the_copies_of_a_volume_even_if_no_task_waits() -> None:
    current = {"Slot": "db.1", "Name": "data", "Hostname": "h2", "Text": "current"}
    other = {**current, "Hostname": "h3", "Text": "not in use", "Hint": "pyswarm volume adopt h3/data db.1"}
    assert why_lines({"Copies": [current, other]}, "db", NOW) == [
        "db: no task waits",
        "db.1: copies of volume data",
        "  h2  current",
        "  h3  not in use   -> pyswarm volume adopt h3/data db.1",
    ]


def test_why_lists_failed_tasks_with_the_time_of_the_next_try() -> None:
    tasks = [
        {"Name": "web.1", "What": "", "Text": "rejected 3 times: no", "Due": "2026-05-01T12:00:03.5Z"},
        {"Name": "web.2", "What": "", "Text": "failed: x; not restarted: it completed"},
        {"Name": "web.3", "What": "preparing on h1", "Text": "pulling", "Since": "2026-05-01T11:59:53Z"},
        {"Name": "web.4", "What": "ready on h2"},
        {"Name": "web.5", "What": "", "Text": "failed: x", "Due": "2026-05-01T11:59:59Z"},
    ]
    found = {"ServiceName": "web", "Text": "its update is paused: x", "Tasks": tasks}
    assert why_lines(found, "web", NOW) == [
        "web: its update is paused: x",
        "web.1: rejected 3 times: no; next try in 3s",
        "web.2: failed: x; not restarted: it completed",
        "web.3: preparing on h1 for 7s: pulling",
        "web.4: ready on h2",
        "web.5: failed: x; next try in 0s",
    ]
    assert why_lines({"ServiceName": "web", "Text": "paused"}, "web", NOW) == ["web: paused"]


UPDATE = {
    "Parallelism": 1, "Delay": 0, "FailureAction": "pause", "Monitor": 5 * 10**9, "MaxFailureRatio": 0.5,
    "Order": "stop-first",
}  # fmt: skip


def test_inspect_pretty_describes_a_service() -> None:
    service = {
        "ID": "s1",
        "Spec": {
            "Name": "web",
            "Labels": {"tier": "front", "plain": ""},
            "Mode": JOB,
            "UpdateConfig": {**UPDATE, "Delay": 2 * 10**9},
            "RollbackConfig": UPDATE,
            "EndpointSpec": {"Mode": "dnsrr"},
            "Pyswarm": {
                "DependsOn": [{"Service": "db", "Condition": "healthy"}, {"Service": "cache"}],
                "ProgressDeadline": 0,
                "VolumePlacement": "free",
            },
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "busybox:1",
                    "Args": ["a", "b"],
                    "Dir": "/tmp",
                    "Init": False,
                    "User": "nobody",
                    "CapabilityAdd": ["CAP_CHOWN", "CAP_KILL"],
                    "CapabilityDrop": ["ALL"],
                    "Sysctls": {"b": "2", "a": "1"},
                    "Ulimits": [{"Name": "core", "Hard": -1}],
                    "Mounts": [{"Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": True}],
                    "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 10**9, "Retries": 3},
                },
                "Resources": {
                    "Limits": {"MemoryBytes": 1 << 26, "Pids": 9},
                    "Reservations": {"GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}]},
                    "SwapBytes": -1,
                },
                "Placement": {
                    "Constraints": ["node.role==worker", "node.id!=x"],
                    "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
                    "MaxReplicas": 2,
                },
                "LogDriver": {"Name": "local", "Options": {"max-size": "1m"}},
                "Networks": [{"Target": "n1"}],
                "Pyswarm": {
                    "Devices": [{"PathOnHost": "/dev/fuse"}],
                    "Privileged": True,
                    "ShmSizeBytes": 1 << 20,
                    "SecurityOpt": ["no-new-privileges"],
                    "DeviceReadBps": [{"Path": "/dev/sda", "Rate": 9}],
                },
            },
        },
    }
    assert pretty_service(service, {"n1": "app"})[:-1] == [
        "",
        "ID:\t\ts1",
        "Name:\t\tweb",
        "Labels:",
        " plain",
        " tier=front",
        "Service Mode:\tReplicatedJob",
        " Max Concurrent:\t2",
        " Total Completions:\t5",
        "Placement:",
        " Constraints:\t[node.role==worker node.id!=x]",
        " Preferences:   [spread=node.labels.zone]",
        " Max Replicas Per Node:   2",
        "UpdateConfig:",
        " Parallelism:\t1",
        " Delay:\t\t2s",
        " On failure:\tpause",
        " Monitoring Period: 5s",
        " Max failure ratio: 0.5",
        " Update order:      stop-first",
        "RollbackConfig:",
        " Parallelism:\t1",
        " On failure:\tpause",
        " Monitoring Period: 5s",
        " Max failure ratio: 0.5",
        " Rollback order:    stop-first",
        "ContainerSpec:",
        " Image:\t\tbusybox:1",
        " Args:\t\ta b",
        " Dir:\t\t/tmp",
        " Init:\t\tfalse",
        " User: nobody",
        "Capabilities:",
        " Add: CAP_CHOWN, CAP_KILL",
        " Drop: ALL",
        "SysCtls:",
        " a: 1",
        " b: 2",
        "Ulimits:",
        " core: 0:-1",
        "Mounts:",
        " Target:\t/data",
        "  Source:\tdata",
        "  ReadOnly:\ttrue",
        "  Type:\t\tvolume",
        "Log Driver:",
        " Name:\t\tlocal",
        " LogOpts:",
        "  max-size:       1m",
        "Resources:",
        " Reservations:",
        "  gpu:\t\t2",
        " Limits:",
        "  Memory:\t64MiB",
        "  PIDs:\t\t9",
        " Swap:\t\tunlimited",
        "Networks: app",
        "Endpoint Mode:\tdnsrr",
        " Healthcheck:",
        "  Interval = 1s",
        "  Retries = 3",
        "  StartPeriod =\t0s",
        "  Timeout =\t0s",
        "  Tests:",
        "\t Test = CMD-SHELL",
        "\t Test = true",
        "Depends On:\tdb:healthy cache:started",
        "Update Progress Deadline: none",
        "Volume Placement: free",
        "Host Options:",
        " Device:\t/dev/fuse:/dev/fuse:rwm",
        " Privileged:\ttrue",
        " Shm Size:\t1MiB",
        " Security Option:\tno-new-privileges",
        " Read Bytes Per Second:\t/dev/sda:9",
    ]


@pytest.mark.parametrize(("mode", "shown"), [("Global", "Global"), ("GlobalJob", "GlobalJob")])
def test_inspect_pretty_shows_the_state_of_the_last_update(mode: str, shown: str) -> None:
    template = {"ContainerSpec": {"Image": "busybox:1"}}
    status = {"State": "completed", "StartedAt": "2001-01-01T00:00:00Z", "CompletedAt": "2001-01-01T00:00:01Z"}
    service = {
        "ID": "s1",
        "Spec": {"Name": "web", "Mode": {mode: {}}, "TaskTemplate": template},
        "UpdateStatus": {**status, "Message": "update completed"},
    }
    lines = pretty_service(service, {})
    assert lines[3] == f"Service Mode:\t{shown}"
    assert lines[4:6] == ["UpdateStatus:", " State:\t\tcompleted"]
    assert lines[6].startswith(" Started:\t")
    assert lines[6].endswith(" years ago")
    assert lines[7].startswith(" Completed:\t")
    assert lines[8] == " Message:\tupdate completed"


def test_an_update_names_items_to_remove_that_the_service_lacks() -> None:
    container = {
        "Secrets": [{"SecretName": "token"}],
        "Env": ["A=1", "B"],
        "Mounts": [{"Target": "/data"}],
        "Groups": ["7"],
    }
    spec = {"Labels": {"tier": "web"}, "TaskTemplate": {"ContainerSpec": container}}
    options = ("secret", "config", "env", "mount", "group", "container_label", "label", "publish", "domain")
    nothing: dict[str, Any] = {f"{option}_rm": () for option in options}
    there = {"secret_rm": ("token",), "env_rm": ("A", "B"), "mount_rm": ("/data",), "label_rm": ("tier",)}
    assert not_there(spec, nothing | there | {"group_rm": ("7",)}) == []
    typos = {
        "secret_rm": ("tokn", "token"),
        "config_rm": ("site",),
        "mount_rm": ("data",),
        "container_label_rm": ("x",),
    }
    assert not_there(spec, nothing | typos) == ["secret tokn", "config site", "mount data", "container-label x"]
    spec["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    assert not_there(spec, nothing | {"publish_rm": ([{"TargetPort": 80, "PublishMode": "ingress"}],)}) == []
    by_published = [{"TargetPort": 8080, "Protocol": "tcp", "PublishMode": "ingress"}]
    assert not_there(spec, nothing | {"publish_rm": (by_published,)}) == [
        "port of mode ingress with target 8080/tcp"
    ]
