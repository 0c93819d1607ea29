"""Describes the steps of tasks that hang on their nodes, such as the stop of a container, for the status. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from pyswarm.common.command_lines import command_line
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, NodeState, Task
from pyswarm.common.types.failures import REMOVAL_PART
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.own_failures import NodeFailure
from pyswarm.manager.monitoring.status.wording import MAX_NAMED


def hanging_steps(view: View) -> Iterator[tuple[Sequence[Task], Problem]]:
    """Yields a warning for each ready node on which steps of tasks hang, together with these tasks.

    A node whose engine or disk does not work is left out, because that is the cause, and is a problem already.
    """
    by_node: dict[str, list[Task]] = {}
    for task in view.tasks.values():
        if task.status.is_stuck:
            by_node.setdefault(task.node_id, []).append(task)
    for node_id, tasks in by_node.items():
        node = view.nodes.get(node_id)
        if node is not None and node.status.state is NodeState.READY and not node.description.engine_error:
            yield tasks, _problem(view, node, sorted(tasks, key=lambda task: task.name))


def hanging_removals(failures: Iterable[NodeFailure]) -> Iterator[Problem]:
    """Yields a warning for each node that cannot remove the container of an ended task, unless the node's engine
    or disk does not work.
    """
    for node, failure in failures:
        if failure.part == REMOVAL_PART and not node.description.engine_error:
            problem = Problem(
                severity=Severity.WARNING,
                kind="node",
                subject_id=node.id,
                aspect="removal",
                name=node.display_name,
                title=f"Node {node.display_name} cannot remove an ended task",
                cause="The node keeps trying. Until then, the task's container or volumes stay on the host.",
                detail=failure.detail,
                remedy=_remedy(node),
            )
            yield last_known(node, problem)


def _remedy(node: Node) -> str:
    return (
        "Look for a disk, a mount or a process that hangs, with 'dmesg' and 'journalctl -u docker' on "
        f"{node.display_name}. If a process cannot be killed, reboot the host."
    )


def _problem(view: View, node: Node, tasks: Sequence[Task]) -> Problem:
    name, first = node.display_name, tasks[0]
    subject = "a task" if len(tasks) == 1 else "tasks"
    commands = (command_line("pyswarm service why", first.service_name),)
    return Problem(
        severity=Severity.WARNING,
        kind="node",
        subject_id=node.id,
        aspect="steps",
        name=name,
        title=f"Node {name} is stuck on {subject}",
        cause=f"The node keeps trying, but makes no progress with {abridged([t.name for t in tasks], MAX_NAMED)}.",
        detail=f"{first.name}: {first.status.err}",
        remedy=_remedy(node),
        commands=commands if first.service_id in view.services else (),
    )
