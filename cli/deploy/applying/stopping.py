"""Stops and starts the services of a deployed project, in the order of their dependencies."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.deploy.current.dependencies import dependencies_of, in_groups
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, poll_snapshot, take_snapshot
from pyswarm.cli.deploy.planning.databases import require_known_end
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, note, warn
from pyswarm.cli.tasks.states import is_live, is_stopped, may_run

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task

_POLL_S = 0.1
_SECOND_NS = 10**9
_DEFAULT_GRACE_NS = 10 * _SECOND_NS
#: How long hosts get to learn of a stop and to report it, beyond the time that containers get to end.
_REPORT_S = 60.0


def request(client: Client, service: Service, verb: str, **query: str) -> None:
    """Sends the request ``verb`` (``stop``, ``start``, ``signal`` or ``pull``) for a service, and prints the
    answer's warnings.
    """
    warn(client.post(f"/pyswarm/services/{service['ID']}/{verb}", **query))


def progress(snapshot: ProjectSnapshot, tasks: Iterable[Task], word: str) -> None:
    """Prints a progress line as Docker Compose does for each task, such as ``Container shop_web.1 Stopping``."""
    for name in dict.fromkeys(map(snapshot.name, tasks)):
        note(f" Container {name} {word} ")


def stop_services(
    client: Client, stack: str, before: ProjectSnapshot, names: Collection[str], timeout_s: int | None
) -> None:
    """Stops the services ``names`` and waits for their tasks to end. Each service is stopped once the services
    that depend on it have ended. ``timeout_s`` replaces their grace periods.
    """
    for group in in_groups(names, before.services, reverse=True):
        stop_at_once(client, stack, before, group, timeout_s, ("Stopping", "Stopped"))


def stop_at_once(
    client: Client,
    stack: str,
    before: ProjectSnapshot,
    names: list[str],
    timeout_s: int | None,
    words: tuple[str, str],
) -> None:
    """Stops the services ``names`` together, and waits until their tasks have ended. Tasks on nodes that are down
    only get a warning.

    The two ``words`` are printed for each task before and after the wait. Raises CliError if a task does not end
    in time, or if another command starts a service again.
    """
    services = [before.services[name] for name in names]
    for service in services:
        request(client, service, "stop", **({} if timeout_s is None else {"t": str(timeout_s)}))
        progress(before, before.running(service), words[0])
    # The grace period counts twice, as a task with a domain first gets as long to finish its requests in flight.
    wait_s = _REPORT_S + 2 * max(timeout_s or 0, *map(_grace_s, services))
    for now in polls(lambda: take_snapshot(client, stack), _POLL_S, wait_s):
        left = [task for service in services for task in now.tasks_of(service) if may_run(task)]
        late = [task for task in left if is_live(task) or not now.is_lost(task)]
        if not late:
            break
        if any(name in now.services and not is_stopped(now.services[name]) for name in names):
            raise CliError(f"{' or '.join(names)} was started again by another command")
    else:
        raise CliError(f"task {now.name(late[0])} does not end: look at the engine on {now.hostname(late[0])}")
    warn(None, [f"task {now.name(task)} may still run, and stops when its node is back" for task in left])
    progress(before, (task for service in services for task in before.running(service)), words[1])


def stop_before_removal(client: Client, stack: str, names: Collection[str] | None, timeout_s: int | None) -> None:
    """Stops the stack's services ``names``, or all for None, in the reverse order of their dependencies. Without
    ``timeout_s``, it does nothing if the services have no dependencies.

    Removing the services together would end all their tasks at once. Removing one after the other is unsafe: the
    requests for a URL path that a removed service has protected, for example by a login, would go to the service
    of a shorter path of the domain.
    """
    before = take_snapshot(client, stack)
    names = [name for name in before.services if names is None or name in names]
    if timeout_s is not None or any(dependencies_of(before.services[name]) for name in names):
        stop_services(client, stack, before, names, timeout_s)


def stop_databases(client: Client, stack: str, names: Collection[str], replaced: Collection[str]) -> None:
    """Stops the database services ``names``, which are about to be removed, and waits until their tasks have
    ended. A removal does not wait, so the next server could start on the data while the old one still writes.

    Raises CliError if one of the ``replaced`` services, whose data such a server gets, may still run afterwards.
    """
    if names:
        stop_services(client, stack, take_snapshot(client, stack), names, None)
        require_known_end(poll_snapshot(client, stack), replaced)


def start_services(client: Client, before: ProjectSnapshot, names: Collection[str]) -> None:
    """Starts the stopped services ``names``, without waiting. The swarm delays each service's tasks until its
    ``depends_on`` conditions are met.
    """
    for group in in_groups(names, before.services):
        for name in group:
            emit(f"Starting service {name}")
            request(client, before.services[name], "start")


def _grace_s(service: Service) -> float:
    given = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("StopGracePeriod")
    return (_DEFAULT_GRACE_NS if given is None else given) / _SECOND_NS
