"""The command ``pyswarm stack rm``, and the functions that remove a stack and wait for its tasks to end."""

from __future__ import annotations

import math
from collections.abc import Collection
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.causes import task_causes
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import poll_until
from pyswarm.cli.api.stack_objects import check_stack_name_not_empty, listed, remove, remove_services
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import fail_with, note
from pyswarm.cli.tasks.states import has_ended
from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.labels import IMAGE_RECORD_LABEL
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service

_POLL_S = 0.25
_SECOND_NS = 10**9
_DEFAULT_GRACE_NS = 10 * _SECOND_NS
#: The time that hosts get to learn of the removal and to report, in addition to the containers' stop grace period.
_REPORT_S = 15.0


@command("rm", "pyswarm stack rm app\npyswarm stack rm --detach=false app")
@click.argument("stacks", metavar="STACK [STACK...]", nargs=-1, required=True)
@click.option("-d", "--detach", is_flag=True, default=None, help="Do not wait for stack removal [true]")
@pass_client
def rm(client: Client, stacks: tuple[str, ...], detach: bool | None) -> None:
    """Remove one or more stacks."""
    for stack in stacks:
        check_stack_name_not_empty(stack)
    errors = []
    for stack in stacks:
        if detach is False:
            from pyswarm.cli.commands.stack.cleanup import awaiting_cleanup

            with awaiting_cleanup(client, stack) as unremoved:
                errors += remove_stack(client, stack, wait=True)
            errors += unremoved
        else:
            errors += remove_stack(client, stack, wait=False)
    fail_with(errors)


def remove_stack(
    client: Client, stack: str, *, wait: bool, keep_used: bool = False, keep_images: bool = False
) -> list[str]:
    """Removes a stack's services, secrets, configs and networks, but not its volumes, and returns the error
    messages.

    With ``wait``, a removal without errors is followed by a wait until the stack's tasks on ready nodes have
    ended. With ``keep_used``, a network, secret or config that others still use stays, with a warning instead of
    an error. With ``keep_images``, the config that records a Compose project's images stays.
    """
    found = {kind: listed(client, kind, stack) for kind in ("services", "secrets", "configs", "networks")}
    if keep_images:
        found["configs"] = [c for c in found["configs"] if IMAGE_RECORD_LABEL not in c["Spec"]["Labels"]]
    if not any(found.values()):
        click.echo(escaped(f"Nothing found in stack: {stack}"), err=True)
    elif failed := _remove(client, stack, found, keep_used):
        return [*failed, f"failed to remove some resources from stack: {stack}"]
    elif wait:
        wait_for_tasks(client, stack, None)
    return []


def _remove(client: Client, stack: str, found: dict[str, list[Any]], keep_used: bool) -> list[str]:
    failed = remove_services(client, found["services"])
    for kind in ("secrets", "configs"):
        files = [(obj["ID"], obj["Spec"]["Name"]) for obj in found[kind]]
        failed += remove(client, kind.removesuffix("s"), files, keep_used=keep_used)
    networks = [(network["Id"], network["Name"]) for network in found["networks"]]
    if networks and not failed:
        # A network can be removed once no task has an address in it. The manager waits for that too, but not as
        # long as a service's grace period may be.
        wait_for_tasks(client, stack, _stop_timeout_s(found["services"]))
    return failed + remove(client, "network", networks, keep_used=keep_used)


def _stop_timeout_s(services: list[Service]) -> float:
    """Returns how long to wait for the services' tasks to stop: their longest stop grace period, plus the time
    that hosts need to learn of the removal and to report the tasks' end.
    """
    graces = [s["Spec"]["TaskTemplate"]["ContainerSpec"].get("StopGracePeriod") for s in services]
    longest = max((_DEFAULT_GRACE_NS if grace is None else grace for grace in graces), default=0)
    return longest / _SECOND_NS + _REPORT_S


def wait_for_tasks(client: Client, stack: str, timeout_s: float | None, service_ids: Collection[str] = ()) -> None:
    """Waits until the tasks of ``service_ids``, or of the whole stack, have ended. Tasks on nodes that are not
    ready are ignored. Returns without an error after ``timeout_s``, unless that is None. Says once of each task
    that its node is stuck on it.
    """
    stuck_ids: set[str] = set()

    def have_ended() -> bool:
        up = {node["ID"]: node for node in client.listed("nodes") if node["Status"]["State"] == "ready"}
        tasks = [t for t in listed(client, "tasks", stack) if not service_ids or t["ServiceID"] in service_ids]
        left = [task for task in tasks if task.get("NodeID") in up and not has_ended(task)]
        for task in left:
            if TaskCause.STEP_HANGS in task_causes(task) and task["ID"] not in stuck_ids:
                stuck_ids.add(task["ID"])
                host = up[task["NodeID"]]["Description"]["Hostname"]
                note(escaped(f"Waiting for task {task['ID']} on {host}: {task['Status'].get('Err', '')}"))
        return not left

    poll_until(have_ended, bool, _POLL_S, math.inf if timeout_s is None else timeout_s)
