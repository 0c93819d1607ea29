"""The client dies before each change of a takeover and of its undo in turn, and another client goes on.

The model fails as soon as a replica starts without its data, or runs in both swarms.
"""

import json
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from itertools import count
from pathlib import Path
from subprocess import run
from types import SimpleNamespace
from typing import Any

import pytest
from support.takeover_lab import take_over, undo
from support.takeover_model import HOMES, HOSTS, Died, Site

from pyswarm.cli.provision.takeover import actions, commands, going_back, journal, taking_over
from pyswarm.cli.provision.takeover.journal import Journal, read_record
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import WAY_IN, Record, Step
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.compatibility.previous_release import FORMAT

pytestmark = pytest.mark.slow
Command = Callable[[Sequence[Machine]], object]
#: A line for each step: its name, and the record that release 0.9 has written in that step on the model's hosts.
GOLDEN = Path(__file__).parents[3] / "golden" / "takeover_0.9.txt"
RECORDS_OF_0_9 = dict(line.split(" ", 1) for line in GOLDEN.read_text().splitlines())


@pytest.fixture(autouse=True)
def _one_change_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "_MAX_PARALLEL", 1)
    monkeypatch.setattr(going_back, "_HEAD_START_S", 0.0)
    for name in ("_STEADY_S", "RETRY_S", "UP_TIMEOUT_S"):
        monkeypatch.setattr(actions, name, 0.0)


def interrupted(command: Command, *before: Command) -> Iterator[Site]:
    """Yields a site for each change of the command, on which the client has died before that change."""
    for changes in count():
        site = Site()
        for earlier in before:
            earlier(site.machines)
        site.changes_left = changes
        try:
            command(site.machines)
        except Died:
            site.changes_left = float("inf")
            yield site
        else:
            return


def stopped_in(step: Step) -> Site:
    sites = interrupted(take_over) if step in WAY_IN else interrupted(undo, take_over)
    return next(site for site in sites if record_of(site) and record_of(site).step is step)


def left_by_0_9_in(step: Step) -> Site:
    """Returns a site that was interrupted in the step, and whose hosts have the record of release 0.9."""
    site, record = stopped_in(step), json.loads(RECORDS_OF_0_9[step.name])
    record["inventory"]["expires_at"] = (datetime.now(UTC) + timedelta(days=90)).isoformat()
    site.records = dict.fromkeys(HOSTS, json.dumps(record).encode())
    return site


def record_of(site: Site) -> Record:
    return read_record(site.machines)  # type: ignore[return-value]


def check_taken_over(site: Site) -> None:
    assert (site.pyswarm.running(), site.docker.hosts) == (HOMES, set())
    assert record_of(site).step is Step.MOVED


def check_back(site: Site) -> None:
    assert (site.docker.running(), site.pyswarm.hosts, site.records, site.saved) == (HOMES, set(), {}, {})
    assert site.docker.nodes == Site().docker.nodes
    for name, service in site.docker.services.items():
        template = service["Spec"]["TaskTemplate"]
        assert not template.pop("Placement", {}).get("Constraints")
        assert service == Site().docker.services[name]


def test_an_interrupted_takeover_is_completed() -> None:
    for site in interrupted(take_over):
        take_over(site.machines)
        check_taken_over(site)


def test_an_interrupted_takeover_is_undone() -> None:
    for site in interrupted(take_over):
        if site.records:
            undo(site.machines)
        check_back(site)


def test_an_interrupted_undo_is_completed() -> None:
    for site in interrupted(undo, take_over):
        undo(site.machines)
        check_back(site)


def test_the_steps_are_stored_as_release_0_9_stores_them() -> None:
    stored = {name: json.loads(record)["step"] for name, record in RECORDS_OF_0_9.items()}
    assert stored.items() <= {step.name: step.value for step in Step}.items()


@pytest.mark.parametrize("step", WAY_IN, ids=lambda step: step.name)
def test_a_takeover_that_release_0_9_has_begun_is_completed(step: Step) -> None:
    site = left_by_0_9_in(step)
    take_over(site.machines)
    check_taken_over(site)


@pytest.mark.parametrize("name", RECORDS_OF_0_9)
def test_a_takeover_or_an_undo_that_release_0_9_has_begun_is_undone(name: str) -> None:
    site = left_by_0_9_in(Step[name])
    undo(site.machines)
    check_back(site)


def test_a_record_that_an_undo_could_not_read_is_refused_before_anything_changes() -> None:
    site = Site()
    site.docker.about["SubnetSize"] = "24 bits"
    with pytest.raises(CliError, match=r"an undo could not read .*SubnetSize"):
        taking_over.check(site.machines, None, encrypted=True)


def check_of_undo(site: Site) -> going_back.Check:
    return going_back.GoingBack(Journal(site.machines, record_of(site)), "").check()


def update_image(site: Site, name: str) -> None:
    service = site.pyswarm.services[name]
    service["PreviousSpec"] = deepcopy(service["Spec"])
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = f"{name}:2"


def test_an_undo_lists_an_update_that_was_made_when_only_some_services_had_started() -> None:
    site = next(site for site in interrupted(take_over) if site.pyswarm.running())
    assert not check_of_undo(site).changes
    update_image(site, "db")
    assert check_of_undo(site).changes == [("service db gets its former image back", True)]
    take_over(site.machines)
    assert check_of_undo(site).changes == [("service db gets its former image back", True)]


def test_an_undo_lists_an_update_although_release_0_9_has_taken_no_baseline() -> None:
    site = left_by_0_9_in(Step.START)
    update_image(site, "db")
    assert check_of_undo(site).changes == [("service db gets its former settings back", True)]
    take_over(site.machines)
    update_image(site, "shards")
    assert check_of_undo(site).changes == [
        ("service db gets its former settings back", True),
        ("service shards gets its former image back", True),
    ]


def test_no_takeover_and_no_undo_goes_on_with_engines_that_would_not_start_in_swarm_mode() -> None:
    fresh, moved, half_undone = Site(), Site(), stopped_in(Step.RESTORE)
    take_over(moved.machines)
    for site in (fresh, moved, half_undone):
        site.engine_settings["firewall-backend"] = "nftables"
    checks = (taking_over.check(fresh.machines, None, encrypted=True), *map(check_of_undo, (moved, half_undone)))
    for found in checks:
        assert "host h1 has the firewall backend nftables" in found.obstacles[0]


def test_docker_swarm_serves_until_its_tasks_are_stopped() -> None:
    assert stopped_in(Step.STOP).docker.running() == HOMES


def test_a_swarm_is_taken_over_again_after_an_undo() -> None:
    site = Site()
    for command in (take_over, undo, take_over):
        command(site.machines)
    check_taken_over(site)


def test_a_swarm_that_has_changed_since_it_was_copied_is_not_stopped() -> None:
    site = stopped_in(Step.PAUSE)
    site.docker.services["db"]["Spec"]["Labels"] = {"new": "label"}
    with pytest.raises(CliError, match=r"has changed since it was copied \(service db\)"):
        take_over(site.machines)
    assert (site.docker.running(), site.docker.nodes) == (HOMES, Site().docker.nodes)
    take_over(site.machines)
    check_taken_over(site)
    assert site.pyswarm.services["db"]["Spec"]["Labels"] == {"new": "label"}


def test_no_service_starts_while_an_engine_is_in_docker_swarm() -> None:
    site = stopped_in(Step.START)
    site.docker.hosts.add("h2")
    with pytest.raises(CliError, match="h2: its engine is in Docker Swarm again"):
        take_over(site.machines)
    assert not site.pyswarm.tasks


def test_a_takeover_needs_all_its_hosts() -> None:
    site = stopped_in(Step.SAVE)
    with pytest.raises(CliError, match="name h3 too"):
        undo(site.machines[:-1])


def test_a_client_with_an_outdated_record_stops() -> None:
    site = stopped_in(Step.SAVE)
    slow = Journal(site.machines, record_of(site))
    take_over(site.machines)
    with pytest.raises(CliError, match="another command has just worked"):
        slow.claim()


@pytest.mark.parametrize("step", ["_stop", "_leave"])
def test_a_client_that_wakes_after_an_undo_changes_nothing(step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    site, real = Site(), getattr(taking_over.TakingOver, step)

    def late(runner: taking_over.TakingOver) -> None:
        undo(site.another_client())
        real(runner)

    monkeypatch.setattr(taking_over.TakingOver, step, late)
    with pytest.raises(CliError, match="another command has continued"):
        take_over(site.machines)
    check_back(site)


def test_a_superseded_client_changes_neither_swarm() -> None:
    site = Site()
    take_over(site.machines)
    slow = Journal(site.machines, record_of(site))
    slow.claim()
    Journal(site.another_client(), record_of(site)).claim()
    with pytest.raises(CliError, match="another command has continued"):
        actions.leave_pyswarm(slow)
    with pytest.raises(CliError, match="another command has continued"):
        actions.drain(slow, slow.swarm, ())
    assert site.pyswarm.running() == HOMES


def crashing(times: int) -> Site:
    """Returns a site that has moved in, on which ``shards.1`` will exit while only another's host is active."""
    site = Site()
    take_over(site.machines)
    site.strays, schedule = [], site.schedule

    def with_crash() -> None:
        schedule()
        running = site.docker.running()
        if len(site.strays or ()) < times and ("shards", 2) in running and running["shards", 1] == "h2":
            assert ("db", 1) in running, "the database starts before the rounds"
            for task in site.docker.tasks:
                if (task["ServiceID"], task["Slot"]) == ("shards", 1):
                    task["DesiredState"] = task["Status"]["State"] = "shutdown"
            schedule()

    site.schedule = with_crash  # type: ignore[method-assign]
    return site


def test_a_replica_that_restarts_on_another_host_is_led_back() -> None:
    site = crashing(1)
    undo(site.machines)
    assert site.strays == [("shards", 1)]
    check_back(site)


def test_a_service_that_keeps_straying_is_stopped_until_the_next_undo() -> None:
    site = crashing(3)
    with pytest.raises(CliError, match="shards is scaled to 0"):
        undo(site.machines)
    assert site.docker.running() == {("db", 1): "h3"}
    undo(site.machines)
    check_back(site)


def test_an_undo_finds_a_manager_after_the_first_was_demoted() -> None:
    site = Site()
    take_over(site.machines)
    site.pyswarm.manager = "h2"
    undo(site.machines)
    check_back(site)


def test_without_a_manager_only_an_unconfirmed_takeover_is_undone_and_by_force() -> None:
    moved = Site()
    take_over(moved.machines)
    site = next(each for each in interrupted(take_over) if each.records and record_of(each).step is Step.CONFIRM)
    site.pyswarm.manager = moved.pyswarm.manager = ""
    with pytest.raises(CliError, match="bring its managers back"):
        undo(moved.machines, force=True)
    with pytest.raises(CliError, match="with --force"):
        undo(site.machines)
    undo(site.machines, force=True)
    check_back(site)


def test_finish_needs_all_hosts_and_names_those_that_have_left(capsys: pytest.CaptureFixture[str]) -> None:
    site = Site()
    take_over(site.machines)
    with pytest.raises(CliError, match="name h3 too"):
        commands.delete_way_back(site.machines[:2], is_confirmed=True)
    assert len(site.saved) == len(HOSTS)
    del site.pyswarm.nodes["h3"]
    commands.delete_way_back(site.machines[:2], is_confirmed=True)
    assert list(site.saved) == ["h3"]
    assert "secrets may remain on h3" in capsys.readouterr().err


def resumed(site: Site, monkeypatch: pytest.MonkeyPatch) -> commands.Takeover:
    monkeypatch.setattr(commands, "_machines", lambda _: site.machines)
    hosts: Any = SimpleNamespace(stop_if_failed=lambda _: None)
    return commands.Takeover(hosts, {"Pyswarm": {"Encrypted": True}}, is_confirmed=False)


def test_a_dry_run_says_that_a_takeover_is_half_done(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(CliError, match=r"not complete\. The services may be down"):
        resumed(stopped_in(Step.LEAVE), monkeypatch).end_dry_run()


def test_a_takeover_that_has_stopped_nothing_checks_and_asks_again(monkeypatch: pytest.MonkeyPatch) -> None:
    site = stopped_in(Step.PAUSE)
    with pytest.raises(CliError, match="add --yes"):
        resumed(site, monkeypatch).ask()
    site.docker.nodes["h2"]["Status"]["State"] = "down"
    with pytest.raises(CliError, match=r"errors above.*its nodes are paused"):
        resumed(site, monkeypatch)


class LocalMachine(Machine):
    """Runs the real scripts in a directory of the test's own."""

    def __init__(self, folder: Path) -> None:
        super().__init__(HOSTS[0], HOSTS[0], None, None)  # type: ignore[arg-type]
        self.directory, self._folder = str(folder / "move-in"), folder

    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        for name, content in (files or {}).items():
            (self._folder / name).write_bytes(content)
        # The tests must reach neither the machine's engine nor its firewall.
        mocks = "".join(f'{name}() {{ echo {name} "$@" >>calls; }}\n' for name in ("docker", "iptables"))
        done = run(["sh", "-ec", mocks + script], cwd=self._folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CliError(done.stdout)
        return done.stdout.splitlines()

    def complete_join(self, manager: object, role: str) -> None: ...

    def run_doctor(self) -> None: ...


def test_a_host_refuses_a_client_once_another_has_claimed_it(tmp_path: Path) -> None:
    record, first, second = record_of(stopped_in(Step.COPY)), LocalMachine(tmp_path), LocalMachine(tmp_path)
    assert first.claim("first") is None
    first.write_record(record)
    assert second.claim("second") == record
    with pytest.raises(CliError, match="another command has continued"):
        first.write_record(record.at(Step.PAUSE))
    assert second.read_record() == record


def test_an_engine_leaves_only_for_the_owner_and_with_a_copy_of_its_state(tmp_path: Path) -> None:
    first, second = LocalMachine(tmp_path), LocalMachine(tmp_path)
    first.claim("first")
    with pytest.raises(CliError, match="copy of the state is gone"):
        first.leave_docker_swarm()
    (folder := tmp_path / "move-in/swarm/certificates").mkdir(parents=True)
    (folder / "swarm-node.key").write_text("key")
    second.claim("second")
    with pytest.raises(CliError, match="another command has continued"):
        first.leave_docker_swarm()
    assert not (tmp_path / "calls").exists()
    second.leave_docker_swarm()
    leave, nat_flush, filter_flush = (tmp_path / "calls").read_text().splitlines()
    assert leave.endswith("swarm leave --force")
    assert nat_flush.endswith("-t nat -F DOCKER-INGRESS")
    assert filter_flush.endswith("-t filter -F DOCKER-INGRESS")
    second.forget()
    with pytest.raises(CliError, match="another command has continued"):
        first.leave_docker_swarm()


def test_no_secret_gets_into_an_error(tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("hunter2")
    paths = [str(tmp_path / "secret"), str(tmp_path / "gone")]
    assert LocalMachine(tmp_path).read_files(os.getpid(), paths[:1]) == [b"hunter2"]
    with pytest.raises(CliError, match=r"^cannot read the secrets from the task of pyswarm-move-in on h1$"):
        LocalMachine(tmp_path).read_files(os.getpid(), paths)


def test_only_paths_with_content_count(tmp_path: Path) -> None:
    for name in ("empty", "has files/inner"):
        (tmp_path / name).mkdir(parents=True)
    paths = [str(tmp_path / name) for name in ("empty", "has files", "missing")]
    assert LocalMachine(tmp_path).filled_among(paths) == {paths[1]}


def test_the_logs_are_saved_before_docker_swarm_stops_its_tasks() -> None:
    site = Site()
    task_ids = {task["ID"] for task in site.docker.tasks}
    take_over(site.machines)
    assert site.saved_logs == task_ids


@pytest.mark.parametrize(("unlock_key", "kind"), [("", "recovery key"), ("SWMKEY-1-KEY", "unlock key")])
def test_an_undo_shows_the_key_of_its_backup(
    unlock_key: str, kind: str, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site()
    take_over(site.machines)
    site.unlock_key = unlock_key
    undo(site.machines)
    shown = capsys.readouterr().out.partition(f"Keep the swarm's {kind}")[2]
    assert shown.splitlines()[2].strip() == (unlock_key or "PYSWARM-RECOVERY-1-KEY")


@pytest.mark.parametrize("is_older", [False, True])
def test_a_host_of_the_previous_release_gets_the_key_for_the_backup_of_an_undo(
    is_older: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, passphrases = Site(), []
    take_over(site.machines)
    plugin = {"Type": "Pyswarm", "Name": f"format-{FORMAT if is_older else FORMAT + 1}"}
    site.pyswarm.nodes[HOSTS[0]]["Description"]["Engine"] = {"Plugins": [plugin]}

    def change(_machine: Machine, script: str, files: Mapping[str, bytes] | None = None) -> None:
        if "swarm backup" in script:
            passphrases.extend(text for name, text in (files or {}).items() if f"-file {name} " in script)

    monkeypatch.setattr(type(site.machines[0]), "_change", change)
    undo(site.machines)
    assert passphrases == [b"PYSWARM-RECOVERY-1-KEY"] * is_older
