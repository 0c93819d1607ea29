"""The step that runs the remedy of a problem in the status, as a user who pastes its commands does.

- A suggested command succeeds as it is printed, except that a failover fails if the problem has said that some
  services cannot continue.
- The problem then ends, or the status suggests the next command.
- A task loses writes only if the problem has named that volume, and has spoken of a loss.
"""

import asyncio
import json
import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from pyswarm.common.volumes.names import split_ref
from pyswarm.manager.monitoring.status.collector import ROUND_S
from support.simulated.host import Data
from support.simulated.model import includes
from support.simulated.steps.hosts import HostSteps
from support.simulated.world import PROJECT

_MAX_ROUNDS = 6
#: Matches the commands that show something, and so are not meant to end a problem.
_SHOWS = re.compile(r"pyswarm \S+ (ls|ps|why|logs|inspect|failover --dry-run)\b")
_LOSS = re.compile(r"loses (?!no writes)|undoes all writes|empty")


def _commands_of(problem: Any) -> list[str]:
    """Returns the command lines of the first way out that a problem offers, in the order in which to run them."""
    ways = problem["Remedy"].split(" Or ")
    # A service that waits for a drained or paused node has its remedy in the text.
    if activation := re.findall(r"'(pyswarm node update [^']*)'", problem["Remedy"]):
        return activation[:1]
    if problem["Commands"]:
        return [*re.findall(r"with '(pyswarm [^']*)' and then", ways[0]), *problem["Commands"]]
    # The first way for a missing path is to put it back by hand.
    return re.findall(r"with '(pyswarm [^']*)'", " ".join(ways[1:2]))


def _is_meant_to_end(problem: Any, lines: list[str]) -> bool:
    # A backup of unsent data only makes its files available.
    saves_copy = problem["ID"].endswith("/unsent") and "restore-unsent" not in lines[0]
    return not saves_copy and not all(map(_SHOWS.match, lines))


def _waits_as_warned(output: str) -> bool:
    """Returns whether a restore has replaced the data, and has failed only because services wait for paused hosts
    of which it had warned before its question.
    """
    plan, _, rest = output.partition("Are you sure")
    warned = re.findall(r"WARNING: (.*) cannot start again on (\S+), which is paused", plan)
    expected = {(name, host) for names, host in warned for name in names.split(", ")}
    blocked = re.findall(r"service (\S+) cannot start: (.*)", rest)
    is_warned = (
        any(name == other and f"{host}, which is paused" in why for other, host in expected)
        for name, why in blocked
    )
    return "The replaced data is kept" in rest and bool(blocked) and all(is_warned)


class RemedySteps(HostSteps):
    def follow_status(self) -> None:
        """Chooses a problem of the status, and runs its commands until the problem has ended."""
        with self._watching():
            offered = [each for each in self._problems() if _commands_of(each)]
            problem = self._prefer([each for each in offered if each["Kind"] != "service"], offered)
            followed: list[list[str]] = []
            while problem is not None and (lines := _commands_of(problem)):
                if lines in followed or len(followed) == _MAX_ROUNDS:
                    self.model.violations.append(f"the remedy has not ended the problem: {problem['Title']}")
                    break
                followed.append(lines)
                before = self._settled_data()
                if not all(self._paste(line, problem) for line in lines) or not _is_meant_to_end(problem, lines):
                    break
                problems = {each["ID"]: each for each in self._problems()}
                self._check_losses(problem, before)
                problem = problems.get(problem["ID"])
        self._replace_lost_hosts()

    @contextmanager
    def _watching(self) -> Iterator[None]:
        """Runs the leader's loops behind the status, which other steps save the time for."""
        status = self.world.status
        tasks = [self.world.loop.create_task(work) for work in (status.run(), status.losses.run())]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            self.world.run(asyncio.wait(tasks))

    def _problems(self) -> list[Any]:
        self.world.wait(2 * ROUND_S + 1)
        self.admin.run("status")
        return list(json.loads(self.world.pyswarm("status", "--format", "json").output)["Problems"])

    def _paste(self, line: str, problem: Any) -> bool:
        """Runs a command line unchanged, agrees if it asks, and returns whether it succeeded. The admin tells the
        model which data the command asks for.
        """
        argv, run, outcomes = shlex.split(line)[1:], self.admin.run, list[bool]()

        def run_as_printed(*_rebuilt: str) -> bool:
            if not outcomes:
                with mock.patch.object(self.world, "answer", "y\n"):
                    outcomes.append(run(*argv))
            return outcomes[0]

        with mock.patch.object(self.admin, "run", run_as_printed):
            self._follow(argv)
        # A dry run fails if the failover would.
        is_announced = "cannot continue" in problem["LastResort"] and "is incomplete" in self.admin.output
        is_announced = is_announced or _waits_as_warned(self.admin.output)
        if not outcomes[0] and "--dry-run" not in argv and not is_announced:
            self.model.violations.append(f"the suggested command has failed: {line}")
        return outcomes[0]

    def _follow(self, argv: list[str]) -> None:
        match argv:
            case ["volume", "restore-unsent", *refs]:
                self.admin.restore_unsent(refs)
            case ["node", "failover", ref]:
                node_ids = {host.name: host.node_id for host in self.world.hosts}
                self.admin.fail_over_node(node_ids.get(ref, ref))
            case ["volume", "undelete", *_, ref]:
                name, _, entry_id = split_ref(ref)[1].partition("@")
                for host in self.world.hosts:
                    entries = (each for key, each in host.trash.items() if key.startswith(entry_id))
                    self.model.expected_in(name).asked.update(each.directory.data for each in entries)
                self.admin.run(*argv)
            case _:
                self.admin.follow(argv)

    def _settled_data(self) -> dict[str, Data]:
        """Returns the data of each volume, by its key, unless an earlier command has asked for other data."""
        expected = self.model.expected.items()
        return {key: e.current for key, e in expected if not e.is_given_up and e.asked <= {e.current}}

    def _check_losses(self, problem: Any, before: dict[str, Data]) -> None:
        text = " ".join([problem["Title"], problem["Remedy"], problem["LastResort"], *problem["Commands"]])
        for key, data in before.items():
            if includes(self.model.expected[key].current, data):
                continue
            names = [name for name, other_key in self.model.keys.items() if other_key == key]
            # The key of an image's volume is SERVICE.SLOT:PATH. A project stands for its many volumes.
            names += [re.sub(r"(\.[01])?:/", ": /", key), f"project {PROJECT}", f"Project {PROJECT}"]
            if not (_LOSS.search(text) and any(name in text for name in names)):
                self.model.violations.append(f"{key} has lost writes, which the problem has not named: {text}")
