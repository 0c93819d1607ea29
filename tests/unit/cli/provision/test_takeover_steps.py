"""The client dies before each change of a takeover and of its undo in turn, and another client goes on.

The model fails as soon as a replica starts without its data, or runs in both swarms.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import count
from pathlib import Path
from subprocess import run

import pytest
from support.takeover_lab import move_in, undo
from support.takeover_model import HOMES, HOSTS, Died, Site

from pyswarm.cli.provision.takeover import actions, journal
from pyswarm.cli.provision.takeover.journal import Journal, read_record
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import Record, Step
from pyswarm.cli.shared.errors import CliError

pytestmark = pytest.mark.slow
Command = Callable[[Sequence[Machine]], object]


@pytest.fixture(autouse=True)
def _one_change_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal, "_MAX_PARALLEL", 1)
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
    return next(site for site in interrupted(move_in) if record_of(site) and record_of(site).step is step)


def record_of(site: Site) -> Record:
    return read_record(site.machines)  # type: ignore[return-value]


def check_moved_in(site: Site) -> None:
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
    for site in interrupted(move_in):
        move_in(site.machines)
        check_moved_in(site)


def test_an_interrupted_takeover_is_undone() -> None:
    for site in interrupted(move_in):
        if site.records:
            undo(site.machines)
        check_back(site)


def test_an_interrupted_undo_is_completed() -> None:
    for site in interrupted(undo, move_in):
        undo(site.machines)
        check_back(site)


def test_docker_swarm_serves_until_its_tasks_are_stopped() -> None:
    assert stopped_in(Step.STOP).docker.running() == HOMES


def test_a_swarm_moves_in_again_after_an_undo() -> None:
    site = Site()
    for command in (move_in, undo, move_in):
        command(site.machines)
    check_moved_in(site)


def test_a_swarm_that_has_changed_since_it_was_copied_is_not_stopped() -> None:
    site = stopped_in(Step.PAUSE)
    site.docker.services["db"]["Spec"]["Labels"] = {"new": "label"}
    with pytest.raises(CliError, match=r"has changed since it was copied \(service db\)"):
        move_in(site.machines)
    assert site.docker.running() == HOMES


def test_no_service_starts_while_an_engine_is_in_docker_swarm() -> None:
    site = stopped_in(Step.START)
    site.docker.hosts.add("h2")
    with pytest.raises(CliError, match="h2: its engine is in Docker Swarm again"):
        move_in(site.machines)
    assert not site.pyswarm.tasks


def test_a_takeover_needs_all_its_hosts() -> None:
    site = stopped_in(Step.SAVE)
    with pytest.raises(CliError, match="name h3 too"):
        undo(site.machines[:-1])


def test_a_client_with_an_outdated_record_stops() -> None:
    site = stopped_in(Step.SAVE)
    slow = Journal(site.machines, record_of(site))
    move_in(site.machines)
    with pytest.raises(CliError, match="another command has just worked"):
        slow.claim()


class LocalMachine(Machine):
    """Runs the real scripts in a directory of the test's own."""

    def __init__(self, folder: Path) -> None:
        super().__init__(HOSTS[0], HOSTS[0], None, None)  # type: ignore[arg-type]
        self.directory, self._folder = str(folder / "move-in"), folder

    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        for name, content in (files or {}).items():
            (self._folder / name).write_bytes(content)
        done = run(["sh", "-ec", script], cwd=self._folder, capture_output=True, text=True, check=False)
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
