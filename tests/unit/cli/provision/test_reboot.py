"""What ``node reboot`` does in which order, and what it leaves behind. ``tests/systemd`` has real hosts."""

import signal
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import click
import pytest
from support.fake_ssh_hosts import FakeHost, FakeSwarm
from support.provision import node

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.ssh_host import Output
from pyswarm.cli.provision import members, reboot, reboot_plan
from pyswarm.cli.shared.errors import CliError, Detached


class Swarm(FakeSwarm):
    """Three managers, of which h1 leads. ``events`` is what was done to them."""

    def __init__(self) -> None:
        super().__init__()
        self.spec = {"EncryptionConfig": {"AutoLockManagers": False}}
        self.hosts = [Rebootable(number, self) for number in (1, 2, 3)]
        for number, role in enumerate(("leader", "reachable", "reachable"), 1):
            made = self.nodes[f"id{number}"] = node(number, manager=role)
            made["Spec"] |= {"Availability": "active", "Labels": {"pyswarm.ssh": f"root@h{number}"}}
        self.events: list[str] = []
        self.problems: list[dict[str, str]] = []
        self.volumes: list[dict[str, Any]] = []
        self.zone_error = ""
        self.running: Callable[[], int] = lambda: 1
        self.silence_s = 0
        self.silenced_node_id = ""
        self.after_drain: Callable[[], object] = lambda: None
        self.after_reboot: Callable[[], object] = lambda: None

    def settings(self) -> set[tuple[str, ...]]:
        """The availabilities and labels that the nodes have."""
        return {(each["Spec"]["Availability"], *each["Spec"]["Labels"]) for each in self.nodes.values()}

    def zone(self) -> dict[str, Any]:
        """A provider that fails keeps all records."""
        hosts = [
            {
                "NodeID": node_id,
                "Published": bool(self.zone_error) or "pyswarm.reboot" not in each["Spec"]["Labels"],
                "Last": False,
                "CachedFor": 60,
            }
            for node_id, each in self.nodes.items()
        ]
        return {"Name": "example.org", "Error": self.zone_error, "Hosts": hosts}


class Rebootable(FakeHost):
    """A host that is back at once, unless it ``stays_up``."""

    _swarm: Swarm
    stays_up = False
    is_away = False

    def run(self, script: str, _files: object = None, _on_line: object = None) -> Output:
        if script != "systemctl reboot":
            return Output(int(not self.stays_up), [])
        assert self._swarm.silence_s
        assert self._swarm.silenced_node_id == f"id{self._number}"
        self._swarm.events.append(f"reboot {self.facts.hostname}")
        self.is_locked = self._swarm.spec["EncryptionConfig"]["AutoLockManagers"]
        self._swarm.after_reboot()
        raise CliError("the SSH session ended early")

    def get(self, path: str) -> Any:
        tasks = {"Tasks": {"Running": self._swarm.running(), "Desired": 1}}
        own = {
            "/pyswarm/status": {"Problems": self._swarm.problems, "Summary": tasks, "Stale": False},
            "/pyswarm/volumes": {"Volumes": self._swarm.volumes},
            "/pyswarm/zones": [self._swarm.zone()],
        }
        return own[path] if path in own else super().get(path)

    def listed(self, kind: str, filters: Any = None) -> list[Any]:
        nodes = super().listed(kind) if kind == "nodes" else []
        return [each for each in nodes if not filters or each["ID"] in filters["id"]]

    def post(self, path: str, body: Any, **query: str) -> Any:
        if self.is_away:
            raise CliError("SSH failed")
        if path == "/pyswarm/notify/silence":
            self._swarm.silence_s, self._swarm.silenced_node_id = body["Seconds"], query["reboot"]
        elif path.endswith("/move"):
            self._swarm.events.append(f"move {path.split('/')[3]} to {query['to']}")
            moved = next(each for each in self._swarm.volumes if each["Name"] == path.split("/")[3])
            moved["Pyswarm"]["NodeID"] = "id3"
            return {"ID": "op", "Kind": "move", "Name": "data", "State": "completed", "Warnings": []}
        elif path.startswith("/nodes/"):
            changed = self._swarm.nodes[path.split("/")[2]]
            if changed["Spec"]["Availability"] != body["Availability"]:
                self._swarm.events.append(f"{body['Availability']} {changed['Description']['Hostname']}")
            changed["Spec"] = body
            if body["Availability"] == "drain":
                self._swarm.after_drain()
        else:
            super().post(path, body)
        return None


@pytest.fixture
def swarm(monkeypatch: pytest.MonkeyPatch) -> Swarm:
    swarm = Swarm()
    swarm.hosts[0].host = DaemonHost(DaemonEndpoint("ssh://root@h1"), swarm.hosts[0])
    monkeypatch.setenv("PATH", "")  # so that no ssh can run
    monkeypatch.setattr("pyswarm.cli.provision.hosts.SshHost", {each.name: each for each in swarm.hosts}.get)
    monkeypatch.setattr("pyswarm.cli.provision.hosts.examine", FakeHost.examine)
    monkeypatch.setattr("pyswarm.cli.api.client.Client", lambda _host: swarm.hosts[0])
    monkeypatch.setattr("time.sleep", lambda seconds: swarm.events.append(f"wait {seconds}"))
    monkeypatch.setattr(members, "read_unlock_key", lambda: "key")
    return swarm


def run(*args: str) -> None:
    reboot.reboot.main(["--timeout", "0s", *args], standalone_mode=False)


def volume(name: str, **standby: object) -> dict[str, Any]:
    return {"Name": name, "Pyswarm": {"NodeID": "id2", "UsedBy": ["db"], "Standby": standby}}


UNCHANGED = {("active", "pyswarm.ssh")}


def test_records_and_volumes_with_a_complete_standby_leave_before_the_reboot(swarm: Swarm) -> None:
    swarm.volumes = [
        volume("data", Hostname="h3", Age=0),
        volume("new", Hostname="h3"),
        volume("behind", Hostname="h3", State="resynchronizing"),
    ]
    run("h2")
    assert swarm.events == ["wait 60", "move data to h3", "drain h2", "reboot h2", "active h2", "wait 2"]
    assert (swarm.settings(), swarm.silence_s) == (UNCHANGED, 5)


def test_a_hostname_that_two_hosts_have_reboots_neither(swarm: Swarm) -> None:
    swarm.nodes["id3"]["Description"]["Hostname"] = "h2"
    with pytest.raises(CliError, match=r"several nodes are called h2: name one by its ID \(id2, id3\)"):
        run("h2")
    assert not swarm.events
    swarm.volumes = [volume("data", Hostname="h2", NodeRef="id3", Age=0)]
    run("id2")
    assert "move data to id3" in swarm.events


def test_a_node_that_is_down_is_taken_for_its_namesake_only_at_the_same_address(swarm: Swarm) -> None:
    former = swarm.nodes["former"] = node(4)
    former |= {"ID": "former", "Spec": {"Availability": "active", "Labels": {}}}
    former |= {"Status": {"State": "down", "Addr": "203.0.113.9"}}
    former["Description"]["Hostname"] = "h2"
    with pytest.raises(CliError, match="several nodes are called h2"):
        run("h2")
    assert not swarm.events
    former["Status"]["Addr"] = swarm.nodes["id2"]["Status"]["Addr"]
    run("h2")
    assert "reboot h2" in swarm.events


def test_the_id_of_a_node_without_an_ssh_address_is_not_given_to_ssh(swarm: Swarm) -> None:
    swarm.nodes["id2"]["Spec"]["Labels"] = {}
    with pytest.raises(CliError, match="the SSH address of h2 is not known"):
        run("id2")


def test_the_leader_is_last_and_each_manager_is_unlocked(swarm: Swarm) -> None:
    swarm.spec["EncryptionConfig"]["AutoLockManagers"] = True
    run("--all")
    assert [each for each in swarm.events if "reboot" in each] == ["reboot h2", "reboot h3", "reboot h1"]
    assert not any(host.is_locked for host in swarm.hosts)


def test_a_new_problem_stops_the_reboots_and_an_old_one_does_not(swarm: Swarm) -> None:
    swarm.problems = [{"ID": "service/a", "Severity": "error", "Title": "a is down"}]
    swarm.after_reboot = lambda: swarm.problems.append(
        {"ID": "service/b", "Severity": "error", "Title": "b is down"}
    )
    with pytest.raises(CliError, match=r"b is down. To continue, run 'pyswarm node reboot root@h1 root@h3'$"):
        run("--all")
    assert (swarm.settings(), swarm.silence_s) == (UNCHANGED, 5)


def test_a_host_that_does_not_return_is_not_left_drained(swarm: Swarm) -> None:
    swarm.hosts[1].stays_up = True
    with pytest.raises(CliError, match=r"it has not shut down$"):
        run("h2")
    assert (swarm.settings(), swarm.silence_s) == (UNCHANGED, 5)


def test_nothing_is_drained_while_the_zone_keeps_the_address(swarm: Swarm) -> None:
    swarm.zone_error = "the key was refused"
    with pytest.raises(CliError, match="the key was refused"):
        run("h2")
    assert (swarm.events, swarm.settings()) == ([], UNCHANGED)


def test_ctrl_c_during_the_drain_reboots_nothing(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_args: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("pyswarm.cli.tasks.progress.drain._progress", interrupt)
    with pytest.raises(Detached):
        run("h2")
    assert (swarm.events, swarm.settings()) == (["wait 60", "drain h2", "active h2"], UNCHANGED)


def test_a_run_after_a_killed_one_restores_the_settings_from_before_that(swarm: Swarm) -> None:
    spec = swarm.nodes["id2"]["Spec"]
    spec["Availability"] = "pause"
    reboot_plan.mark(spec)
    reboot_plan.drain(spec)
    run("h2")
    after = swarm.nodes["id2"]["Spec"]
    assert (after["Availability"], after["Pyswarm"]) == ("pause", {"DrainOrder": "stop-first"})


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM])
def test_a_closed_terminal_leaves_no_node_drained(swarm: Swarm, number: int) -> None:
    swarm.after_drain = lambda: signal.raise_signal(number)
    earlier = signal.signal(number, lambda *_: pytest.fail("the command would have died"))
    try:
        with pytest.raises(Detached):
            run("h2")
    finally:
        signal.signal(number, earlier)
    assert (swarm.events, swarm.settings()) == (["wait 60", "drain h2", "active h2"], UNCHANGED)


def test_another_manager_restores_the_commands_own_if_that_stays_away(swarm: Swarm) -> None:
    def lose() -> None:
        swarm.hosts[0].is_away = swarm.hosts[0].stays_up = "reboot h1" in swarm.events

    swarm.after_reboot = lose
    with pytest.raises(CliError, match="until it is back"):
        run("--all")
    assert swarm.settings() == UNCHANGED


def test_a_mark_that_cannot_be_removed_is_a_failure_with_a_remedy(
    swarm: Swarm, capsys: pytest.CaptureFixture[str]
) -> None:
    def running() -> int:
        swarm.hosts[0].is_away = "active h2" in swarm.events
        return 1

    swarm.running, swarm.zone = running, lambda: {"Name": "example.org", "Hosts": []}
    with pytest.raises(CliError, match="SSH failed"):
        run("h2")
    assert "'pyswarm node update --availability active --label-rm pyswarm.reboot id2'" in capsys.readouterr().err


def test_a_shell_that_the_shutdown_kills_is_no_sign_of_a_boot(swarm: Swarm) -> None:
    swarm.hosts[1].run = lambda _script: Output(143, [])
    with pytest.raises(CliError, match="it has not shut down"):
        run("h2")


def test_a_standby_that_becomes_current_during_the_drain_gets_the_volume(swarm: Swarm) -> None:
    swarm.volumes = [data := volume("data", Hostname="h3", State="resynchronizing")]
    swarm.after_drain = lambda: data["Pyswarm"].update(UsedBy=[], Standby={"Hostname": "h3", "State": "current"})
    run("h2")
    assert swarm.events[1:4] == ["drain h2", "move data to h3", "reboot h2"]


def test_the_silence_of_a_reboot_ends_soon_after_it(swarm: Swarm) -> None:
    run("h2")
    assert swarm.silence_s == 5


def test_the_node_of_a_killed_run_is_first_and_its_tasks_are_awaited(swarm: Swarm) -> None:
    reboot_plan.mark(swarm.nodes["id3"]["Spec"])
    reboot_plan.drain(swarm.nodes["id3"]["Spec"])
    swarm.running = lambda: 0
    with pytest.raises(CliError, match="not all tasks run"):
        run("--all")
    assert [each for each in swarm.events if "reboot" in each] == ["reboot h3"]


def test_it_asks_before_it_loses_the_quorum(swarm: Swarm, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(click, "confirm", lambda _text: False)
    swarm.nodes["id3"]["ManagerStatus"]["Reachability"] = "unreachable"
    with pytest.raises(CliError, match="nothing was rebooted"):
        run("h2")
    assert swarm.events == []
    run("--force", "h2")
    assert "reboot h2" in swarm.events


def lose_manager(swarm: Swarm) -> None:
    swarm.nodes["id3"]["ManagerStatus"]["Reachability"] = "unreachable"


def remove_manager(swarm: Swarm) -> None:
    del swarm.nodes["id3"]


def turn_on_autolock(swarm: Swarm) -> None:
    swarm.spec["EncryptionConfig"]["AutoLockManagers"] = True


def replace_host(swarm: Swarm) -> None:
    swarm.hosts[1]._info = swarm.hosts[2]._info


@pytest.mark.parametrize("options", [[], ["--force"]])
@pytest.mark.parametrize(
    ("event", "reason"),
    [
        (lose_manager, "its restart would lose the quorum: bring back or remove h3 first"),
        (remove_manager, "its restart would lose the quorum, as there are fewer managers now"),
        (turn_on_autolock, "the swarm has got a new unlock key"),
        (replace_host, "it is no longer the same node of this swarm"),
    ],
)
def test_what_happens_during_the_drain_is_checked_before_the_reboot(
    swarm: Swarm, event: Callable[[Swarm], None], reason: str, options: list[str]
) -> None:
    swarm.after_drain = lambda: event(swarm)
    with pytest.raises(CliError, match=f"root@h2 was not rebooted: {reason}. To continue, run .* root@h2'$"):
        run(*options, "h2")
    assert (swarm.events, swarm.settings()) == (["wait 60", "drain h2", "active h2"], UNCHANGED)


def test_the_next_host_is_not_drained_after_a_manager_was_lost(swarm: Swarm) -> None:
    swarm.after_reboot = lambda: lose_manager(swarm)
    with pytest.raises(CliError, match="root@h1 was not rebooted: its restart would lose the quorum"):
        run("h1", "h2")
    assert [event for event in swarm.events if "h1" in event] == []


def test_hosts_without_systemd_and_the_own_one_are_refused(
    swarm: Swarm, capsys: pytest.CaptureFixture[str]
) -> None:
    swarm.hosts[0].host = DaemonHost(DaemonEndpoint("unix:///nonexistent"))
    swarm.hosts[2].facts = replace(swarm.hosts[2].facts, has_systemd=False)
    with pytest.raises(CliError, match="nothing was changed, because of root@h1, root@h3"):
        run("--all")
    assert "root@h1: error: this command runs there" in capsys.readouterr().err
    assert swarm.events == []
