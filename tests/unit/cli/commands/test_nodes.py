"""``node update`` while the node reports, and the wait for a drained node; the swarm's policy."""

import itertools
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner, Result

from pyswarm.cli.api import client as client_module
from pyswarm.cli.commands.node import promotion
from pyswarm.cli.commands.node.commands import shown_state
from pyswarm.cli.commands.swarm.policy import apply_policy, policy_lines
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.tasks.progress import drain


def node(state: str = "ready", **spec: Any) -> dict[str, Any]:
    return {
        "ID": "n2",
        "CreatedAt": "2026-05-01T12:00:00.5Z",
        "Version": {"Index": 7},
        "Spec": {"Role": "worker", "Availability": "active", "Labels": {"a": "1"}, **spec},
        "Description": {
            "Hostname": "h2",
            "Platform": {"OS": "linux", "Architecture": "x86_64"},
            "Resources": {
                "NanoCPUs": 2 * 10**9,
                "MemoryBytes": 4 << 30,
                "GenericResources": [
                    {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 2}},
                    {"NamedResourceSpec": {"Kind": "gpu", "Value": "g0"}},
                    {"NamedResourceSpec": {"Kind": "gpu", "Value": "g1"}},
                ],
            },
            "Engine": {
                "EngineVersion": "20.10.24",
                "Labels": {"kind": "big"},
                "Plugins": [{"Type": "Log", "Name": "local"}, {"Type": "Log", "Name": "json-file"}],
            },
            "TLSInfo": {"TrustRoot": "CERT\n", "CertIssuerSubject": "S", "CertIssuerPublicKey": "K"},
        },
        "Status": {"State": state, "Addr": "10.0.0.2"},
    }


def task(
    id: str, state: str = "running", desired: str = "running", err: str = "", slot: int = 3
) -> dict[str, Any]:
    return {
        "ID": id, "ServiceID": "s1", "Slot": slot, "NodeID": "n2", "CreatedAt": "2026-05-01T12:00:00Z",
        "DesiredState": desired, "Status": {"State": state, "Err": err},
    }  # fmt: skip


def replacement(state: str, err: str = "", slot: int = 3, second: int = 1) -> dict[str, Any]:
    created = {"NodeID": "" if state == "pending" else "n1", "CreatedAt": f"2026-05-01T12:00:0{second}Z"}
    return {**task(f"r{slot}{second}", state, err=err, slot=slot), **created}


class Daemon:
    """A node with tasks; ``looks`` has its tasks for each request, and ``replacements`` those of the service."""

    def __init__(self, conflicts: int = 0, state: str = "ready", looks: list[list[Any]] | None = None) -> None:
        self.specs: list[Any] = []
        self._conflicts = conflicts
        self._state = state
        self._looks = looks or [[]]
        self.replacements: list[list[Any]] = [[]]
        self.swarm: dict[str, Any] = {}

    def request(
        self,
        method: str,
        path: str,
        query: dict[str, str] | None = None,
        body: Any = None,
        registry_auth: str = "",
    ) -> Any:
        if method == "POST":
            self.specs.append(body)
            if len(self.specs) <= self._conflicts:
                raise DaemonError(
                    500, "rpc error: code = Unknown desc = update out of sequence", "update_out_of_sequence"
                )
            return None
        if path == "/tasks":
            wanted = json.loads((query or {})["filters"])
            if "node" in wanted:
                return self._looks.pop(0) if len(self._looks) > 1 else self._looks[0]
            if "gone" in wanted["service"]:
                raise DaemonError(404, "service gone not found")
            return self.replacements.pop(0) if len(self.replacements) > 1 else self.replacements[0]
        if path == "/swarm":
            return self.swarm
        if path.startswith("/services/"):
            return {"ID": "s1", "Spec": {"Name": "web"}}
        return node(self._state)


@pytest.fixture
def ran(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Result]:
    """Runs a command line with a fake daemon."""
    monkeypatch.setattr("time.sleep", lambda _s: None)

    def run(daemon: Daemon, *argv: str) -> Result:
        monkeypatch.setattr(client_module.Client, "request", lambda _self, *args: daemon.request(*args))
        return CliRunner().invoke(root, ["--host", "unix:///nonexistent", *argv])

    return run


def test_an_update_is_repeated_when_the_nodes_own_reports_come_in_between(ran: Callable[..., Result]) -> None:
    daemon = Daemon(conflicts=2)
    result = ran(daemon, "node", "update", "--label-add", "b=2", "--label-rm", "a", "h2")
    assert (result.exit_code, result.output) == (0, "h2\n")
    assert len(daemon.specs) == 3
    assert daemon.specs[-1]["Labels"] == {"b": "2"}
    assert isinstance(ran(Daemon(conflicts=9), "node", "update", "h2").exception, DaemonError)


class Promoting(Daemon):
    """Shows the node as each of ``stages`` in turn, and then stays at the last."""

    def __init__(self, *stages: dict[str, Any]) -> None:
        super().__init__()
        self.stages = list(stages)

    def request(self, method: str, path: str, *rest: Any) -> Any:
        if method != "GET":
            return None
        return self.stages.pop(0) if len(self.stages) > 1 else self.stages[0]


PROMOTED = node(Role="manager")
JOINED = PROMOTED | {"ManagerStatus": {"Reachability": "reachable"}}
BLOCKED = PROMOTED | {"Status": {"State": "ready", "RoleError": "cannot become a manager yet: port 2377"}}


@pytest.mark.parametrize("argv", [("promote", "h2"), ("update", "--role", "manager", "h2")])
def test_a_promotion_succeeds_only_once_the_node_is_a_manager(
    ran: Callable[..., Result], argv: tuple[str, ...]
) -> None:
    daemon = Promoting(node(), PROMOTED, PROMOTED, JOINED, BLOCKED)
    assert (ran(daemon, "node", *argv).exit_code, daemon.stages) == (0, [BLOCKED])
    failed = ran(Promoting(node(), PROMOTED, BLOCKED), "node", *argv)
    assert failed.exit_code == 1
    assert f"{failed.output}{failed.exception}".strip().endswith(
        "node h2 cannot become a manager yet: port 2377. It keeps trying until you run 'pyswarm node demote h2'"
    )


def test_a_repeated_promotion_waits_although_the_earlier_error_is_still_shown(ran: Callable[..., Result]) -> None:
    assert ran(Promoting(BLOCKED, BLOCKED, JOINED), "node", "promote", "h2").exit_code == 0


def test_a_promotion_without_a_reason_fails_after_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_module.Client, "request", lambda *_args: PROMOTED)
    with pytest.raises(CliError, match="node h2 is no manager after 0 s"):
        promotion.wait_until_manager(client_module.Client("unix:///nonexistent"), node(), "h2", 0)


def test_a_node_that_is_down_is_promoted_for_its_return(ran: Callable[..., Result]) -> None:
    result = ran(Promoting(node("down")), "node", "promote", "h2")
    assert result.exit_code == 0
    assert "h2 is down; it becomes a manager when it is back" in result.output


@pytest.mark.parametrize("own", ["h1", "self", "n1", "n1abc"])
def test_the_node_where_several_are_demoted_comes_last(ran: Callable[..., Result], own: str) -> None:
    class Managers(Daemon):
        """Three managers. The one that is asked, ``h1``, answers no more once it is a worker."""

        demoted = False

        def request(self, method: str, path: str, *rest: Any) -> Any:
            if path == "/info":
                return {"Name": "h1", "Swarm": {"NodeID": "n1abc"}}
            if self.demoted:
                raise DaemonError(503, "This node is not a swarm manager.")
            self.demoted = path == "/nodes/n1abc/update"
            node_id = {"h2": "n2abc", "h3": "n3abc"}.get(path.split("/")[2], "n1abc")
            return {**node(Role="manager"), "ID": node_id}

    result = ran(Managers(), "node", "demote", own, "h3", "h2")
    assert result.output.splitlines() == [f"Manager {name} demoted in the swarm." for name in ("h3", "h2", own)]
    assert result.exit_code == 0


def test_a_node_is_drained_in_the_given_order(ran: Callable[..., Result]) -> None:
    daemon = Daemon()
    assert ran(daemon, "node", "update", "--availability", "drain", "--drain-order", "start-first", "h2").output
    assert daemon.specs[0]["Availability"] == "drain"
    assert daemon.specs[0]["Pyswarm"] == {"DrainOrder": "start-first"}


def test_a_drain_order_for_a_node_that_is_not_drained_is_stored_with_a_notice(ran: Callable[..., Result]) -> None:
    daemon = Daemon()
    result = ran(daemon, "node", "update", "--drain-order", "start-first", "h2")
    assert result.stdout == "h2\n"
    assert result.stderr == "h2 is not being drained; its drain order is stored for the next drain\n"
    assert daemon.specs[0]["Pyswarm"] == {"DrainOrder": "start-first"}
    draining = ran(Daemon(), "node", "update", "--availability", "drain", "--drain-order", "start-first", "h2")
    assert draining.stderr == ""


def test_the_wait_for_a_drained_node_shows_what_moved_and_what_holds_the_rest(ran: Callable[..., Result]) -> None:
    two = [task("a"), task("b", "running", "shutdown", slot=1)]
    daemon = Daemon(looks=[two, two, [two[0], task("b", "shutdown", "shutdown", slot=1)], []])
    held, moved = replacement("pending", "no suitable node"), replacement("running", slot=1)
    daemon.replacements = [
        [held],
        [held, moved],
        [replacement("starting"), moved],
        [replacement("running"), moved],
    ]
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert result.output.splitlines() == [
        "h2",
        "draining h2: 0 of 2 tasks moved",
        "waiting: web.3: no suitable node",
        "draining h2: 1 of 2 tasks moved",
        "waiting: web.3: its replacement is starting",
        "draining h2: 2 of 2 tasks moved",
    ]


@pytest.mark.parametrize(
    ("replacements", "reason"),
    [
        ([replacement("pending", "the data is on h2, which is drained")], "the data is on h2, which is drained"),
        ([replacement("failed", "non-zero exit (1)"), replacement("ready", second=2)], "non-zero exit (1)"),
        ([replacement("shutdown")], "its task is shutdown"),
    ],
)
def test_a_task_whose_replacement_does_not_run_has_not_moved(
    ran: Callable[..., Result], replacements: list[Any], reason: str
) -> None:
    daemon = Daemon(looks=[[task("a")], []])
    daemon.replacements = [replacements]
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert result.exit_code == 0
    assert result.stdout.splitlines() == ["h2", "draining h2: 0 of 1 tasks moved, 1 not running"]
    assert result.stderr == f"WARNING: web.3 runs nowhere: {reason}\n"


def test_the_wait_for_a_drained_node_goes_on_after_an_election(ran: Callable[..., Result]) -> None:
    class Electing(Daemon):
        absences = 2

        def request(self, method: str, path: str, *rest: Any) -> Any:
            if self.specs and method == "GET" and self.absences:
                self.absences -= 1
                raise DaemonError(503, "the swarm has no leader")
            return super().request(method, path, *rest)

    daemon = Electing(looks=[[task("a")], [task("a")], []])
    daemon.replacements = [[replacement("running")]]
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert (result.exit_code, result.output.splitlines()[1:]) == (
        0,
        [
            "manager: no answer, trying again",
            "manager: answers again",
            "draining h2: 0 of 1 tasks moved",
            "waiting: web.3: its task is stopping",
            "draining h2: 1 of 1 tasks moved",
        ],
    )


def test_the_wait_for_a_drained_node_includes_tasks_of_removed_services(ran: Callable[..., Result]) -> None:
    ending = {**task("a", "running", "remove"), "ServiceID": "gone"}
    daemon = Daemon(looks=[[ending], [ending, task("b")], [task("b")], []])
    daemon.replacements = [[replacement("pending", "no suitable node")], [replacement("running")]]
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert result.exit_code == 0
    assert result.output.splitlines() == [
        "h2",
        "draining h2: 0 of 2 tasks moved",
        "waiting: web.3: no suitable node",
        "draining h2: 0 of 2 tasks moved, 1 stopped",
        "waiting: web.3: its task is stopping",
        "draining h2: 1 of 2 tasks moved, 1 stopped",
    ]


def test_a_node_that_is_down_is_drained_once_nothing_is_wanted_on_it(ran: Callable[..., Result]) -> None:
    daemon = Daemon(state="down", looks=[[task("a", "running", "shutdown")]])
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert result.output.splitlines() == ["h2", "draining h2: 0 of 0 tasks moved"]


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (("--wait",), "--wait goes with --availability drain"),
        (("--label-rm", "z"), "key z doesn't exist in node's labels"),
        (("--label-add", "=x"), "invalid label '=x': empty name"),
        (("--label-add", "a b"), "label 'a b' contains whitespaces"),
    ],
)
def test_invalid_updates_of_nodes_are_refused(
    ran: Callable[..., Result], argv: tuple[str, ...], error: str
) -> None:
    daemon = Daemon()
    result = ran(daemon, "node", "update", *argv, "h2")
    assert isinstance(result.exception, CliError)
    assert error in str(result.exception)
    assert not daemon.specs


def test_inspect_pretty_describes_a_node(ran: Callable[..., Result]) -> None:
    lines = ran(Daemon(), "node", "inspect", "--pretty", "h2").output.splitlines()
    assert "Joined at:\t\t2026-05-01 12:00:00.500000 +0000 utc" in lines
    at = lines.index("Resources:")
    assert lines[at:] == [
        "Resources:",
        " CPUs:\t\t\t2",
        " Memory:\t\t4GiB",
        " gpu:\t\t\tg0, g1",
        " ssd:\t\t\t2",
        "Plugins:",
        " Log:\t\tjson-file, local",
        "Engine Version:\t\t20.10.24",
        "Engine Labels:",
        " - kind=big",
        "TLS Info:",
        " TrustRoot:",
        "CERT",
        "",
        " Issuer Subject:\tS",
        " Issuer Public Key:\tK",
    ]


def changed(present: dict[str, Any] | None, **given: Any) -> dict[str, Any]:
    """The policy after an update with these options."""
    spec = {} if present is None else {"Pyswarm": {"Policy": present}}
    apply_policy(spec, {"allow": (), "disallow": (), "allow_on": (), **given})
    return spec["Pyswarm"]["Policy"]


def test_permissions_are_added_to_and_removed_from_a_policy() -> None:
    policy = changed({"Allowed": ["bind"]}, allow=("privileged",), allow_on=(("device", "node.labels.gpu==1"),))
    assert policy == {"Allowed": ["bind", "device", "privileged"], "Nodes": {"device": ["node.labels.gpu==1"]}}
    again = changed(policy, allow_on=(("device", "node.role==worker"), ("device", "node.labels.gpu==1")))
    assert again["Nodes"] == {"device": ["node.labels.gpu==1", "node.role==worker"]}
    assert changed(again, allow=("device",))["Nodes"] == {}
    assert changed(again, disallow=("device", "bind")) == {"Allowed": ["privileged"], "Nodes": {}}
    assert policy_lines({"Pyswarm": {"Policy": policy}}) == [
        " Policy:",
        "  bind",
        "  device on nodes with node.labels.gpu==1",
        "  privileged",
    ]


def test_a_new_swarm_begins_with_the_default_policy() -> None:
    allowed = changed(None, allow=("device",))["Allowed"]
    assert "device" in allowed
    assert "bind" in allowed
    assert "privileged" not in allowed


@pytest.mark.parametrize(
    ("options", "after"),
    [
        (("--log-driver", "local", "--log-opt", "max-size=1m"), {"Name": "local", "Options": {"max-size": "1m"}}),
        (("--log-driver", "none"), {"Name": "none", "Options": {}}),
        (("--log-driver", ""), None),
        (("--task-history-limit", "3"), {"Name": "json-file", "Options": {"max-file": "2"}}),
    ],
)
def test_swarm_update_replaces_removes_or_keeps_the_log_driver(
    ran: Callable[..., Result], options: tuple[str, ...], after: dict[str, Any] | None
) -> None:
    present = {"LogDriver": {"Name": "json-file", "Options": {"max-file": "2"}}}
    daemon = Daemon()
    daemon.swarm = {"Version": {"Index": 7}, "Spec": {"TaskDefaults": present}}
    assert ran(daemon, "swarm", "update", *options).exception is None
    [sent] = daemon.specs
    assert sent["TaskDefaults"].get("LogDriver") == after


def test_log_options_of_a_swarm_need_a_driver(ran: Callable[..., Result]) -> None:
    for verb in ("init", "update"):
        daemon = Daemon()
        daemon.swarm = {"Version": {"Index": 7}, "Spec": {}}
        result = ran(daemon, "swarm", verb, "--log-opt", "max-size=1m")
        assert daemon.specs == []
        assert "--log-opt needs --log-driver" in str(result.exception)


@pytest.mark.parametrize(
    ("option", "error"),
    [
        (("--allow", "root"), "there is no permission root; there are bind, blkio, "),
        (("--allow-on", "device"), "expected NAME:CONSTRAINT"),
        (("--disallow", "root"), "there is no permission root"),
        (("--allow", "bind", "--disallow", "bind"), "--allow bind and --disallow bind cannot be combined"),
        (
            ("--allow-on", "device:a==b", "--disallow", "device"),
            "--allow-on device and --disallow device cannot be combined",
        ),
    ],
)
def test_unknown_and_contradictory_permissions_are_refused(
    ran: Callable[..., Result], option: tuple[str, ...], error: str
) -> None:
    daemon = Daemon()
    daemon.swarm = {"Version": {"Index": 7}, "Spec": {}}
    result = ran(daemon, "swarm", "update", *option)
    assert error in str(result.exception)
    assert daemon.specs == []


def test_the_table_of_nodes_marks_managers_whose_role_or_address_did_not_change() -> None:
    found = node()
    assert shown_state(found, in_table=True) == "Ready"
    found["Status"] |= {"Message": "why", "RoleError": "why"}
    found["ManagerStatus"] = {"Addr": "10.0.0.2:2377"}
    assert shown_state(found, in_table=True) == "Ready (role not changed)"
    found["ManagerStatus"] = {"Addr": "10.0.0.1:2377"}
    assert shown_state(found, in_table=True) == "Ready (address changed)"
    assert shown_state(found, in_table=False) == "Ready"


@pytest.mark.parametrize(
    ("deadline_s", "grace_s", "is_stuck"), [(0, 0, True), (3600, 0, False), (0, 3600, False), (60, 60, True)]
)
def test_a_drain_is_not_stuck_within_the_limits_of_its_service(
    ran: Callable[..., Result], monkeypatch: pytest.MonkeyPatch, deadline_s: int, grace_s: int, is_stuck: bool
) -> None:
    class WithDeadline(Daemon):
        def request(self, method: str, path: str, *rest: Any) -> Any:
            if path.startswith("/services/"):
                return {"ID": "s1", "Spec": {"Name": "web", "Pyswarm": {"ProgressDeadline": deadline_s * 10**9}}}
            return super().request(method, path, *rest)

    # Each poll takes ten minutes, and the task stays for about 50 minutes.
    clock = SimpleNamespace(monotonic=itertools.count(step=600).__next__)
    monkeypatch.setattr(drain, "time", clock)
    slow = {**task("t1"), "Spec": {"ContainerSpec": {"StopGracePeriod": grace_s * 10**9}}}
    daemon = WithDeadline(looks=[*[[slow]] * 6, []])
    result = ran(daemon, "node", "update", "--availability", "drain", "--wait", "h2")
    assert result.exit_code == int(is_stuck)
    assert ("is stuck" in f"{result.output}{result.exception}") == is_stuck
