"""Decides whether visitors can reach the domains of a service through the hosts' HTTPS proxies. Pure.

The facts are the ports on which the tasks listen, and how the proxies' requests have ended. No request is sent to
an application. The rules:

- A domain is unavailable if, for a minute, none of the tasks that get requests listens on its port.
- All domains of a service are unavailable if, for a minute, every attempt of the proxies to connect to a task has
  failed. Without visitors there are no attempts, and so no such outage begins.
- The domains of a service have a warning during a spell of 5xx responses (``spells.py``), unless a label says
  that these are intended.
- These three rules do not concern a domain that only redirects, nor a service that was stopped on purpose.
- A task that has not opened any port yet, and counts as running only because its node has given up waiting for the
  port, has five minutes to start.
- No outage begins here for a service without a running task, because the status explains why its tasks do not run.
- A failed connection counts once: those of an outage that is over, or of a start, cause no warning afterwards.
- An outage ends when a task listens or accepts a connection, and not when its tasks are merely replaced. Failed
  connections are forgotten after an hour without visitors.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import Enum, auto

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.domains.labels import ignores_errors
from pyswarm.common.services.start_times import LISTEN_TIMEOUT_S, START_GRACE
from pyswarm.common.types import EPOCH, Domain, Service, Task, timestamp
from pyswarm.common.types.domain_status import DomainProblem, DomainState, ListeningPort
from pyswarm.common.types.usage import STEP_S, RequestCounts
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.spells import Spell, present_spell
from pyswarm.manager.resources.domains.tasks import (
    is_stopped,
    reachable_ports,
    routed_domains,
    serving_tasks,
    why_port,
)

#: For how long visitors must fail before a domain is unavailable.
OUTAGE_AFTER = timedelta(minutes=1)
_FORGET_FAILURES_AFTER = timedelta(hours=1)
_STEP = timedelta(seconds=STEP_S)


@dataclass(frozen=True)
class TaskPorts:
    """The ports on which a task listened when its node was last asked. ``listeners`` is None if they could not be
    learned, for example because the node did not answer.
    """

    asked_at: datetime
    listeners: Sequence[ListeningPort] | None
    #: The ports for domains that this leader's earlier checks of the task have found open.
    ever_open: frozenset[int] = frozenset()

    @property
    def open_ports(self) -> frozenset[int]:
        """The ports on which the task listens on other than a loopback address, so that the hosts' HTTPS proxies
        can reach it there.
        """
        return reachable_ports(self.listeners or ())


class Fault(Enum):
    """The kinds of fault that make requests to a domain fail."""

    #: The task has listened on the port before, or nothing suggests that it uses a wrong port or address.
    NOT_LISTENING = auto()
    #: The task listens on another port that proxies can reach, or on the right port of its loopback address.
    WRONG_PORT = auto()
    NO_CONNECTION = auto()
    SERVER_ERRORS = auto()


@dataclass(frozen=True)
class ObservedFault:
    """A fault that makes requests to a domain fail, which was first seen at ``since``, and last at ``seen_at``.
    ``fault`` is its kind, and ``problem`` its description for users. It is reported only if ``is_confirmed``,
    which a port that nobody listens on becomes after a minute at the earliest.
    """

    fault: Fault
    problem: DomainProblem
    since: datetime
    seen_at: datetime
    is_confirmed: bool = True


@dataclass(frozen=True)
class Availability:
    """The faults that the last check has found in the domains of one service. The next check continues from this
    result.
    """

    #: The domains on whose port no task listens.
    closed_ports: Mapping[Domain, ObservedFault] = field(default_factory=dict)
    #: The fault that the proxies' requests show. Proxies count by service, so it concerns all of the service's
    #: domains.
    of_requests: ObservedFault | None = None
    #: When the service was last known to take no connections. That explains the failures until then.
    last_down_at: datetime = EPOCH
    #: The spell of 5xx responses that is not over, also if it is too short to be reported.
    spell: Spell | None = None

    def finding_for(self, domain: Domain) -> ObservedFault | None:
        """Returns the fault to report for one of the service's domains, or None. That is the fault that no task
        listens on the domain's port, if it has lasted long enough to be confirmed. Otherwise it is the fault that
        the requests to the service show: failed connections or many 5xx responses. The domain must not be a
        redirect.
        """
        closed = self.closed_ports.get(domain)
        if closed is not None and closed.is_confirmed:
            return closed
        return self.of_requests


def judge(
    view: View,
    service: Service,
    earlier: Availability,
    *,
    ports: Mapping[str, TaskPorts],
    requests: Mapping[int, RequestCounts],
    now: datetime,
) -> Availability:
    """Checks whether visitors can reach the service's domains, and returns the faults that it finds. ``earlier``
    is the result of the previous check, which says since when a fault has lasted.

    ``ports`` has the listening ports by the task's ID. ``requests`` has the HTTPS proxies' request counts for the
    service in the last five minutes, by the number of the 15-second sampling interval.
    """
    if is_stopped(view, service):
        return Availability(last_down_at=now)
    tasks = serving_tasks(view, service)
    closed_ports = {}
    for domain in routed_domains(service):
        if finding := _closed_port(domain, tasks, ports, earlier.closed_ports.get(domain), now):
            closed_ports[domain] = finding

    was_unreachable = earlier.of_requests is not None and earlier.of_requests.fault is Fault.NO_CONNECTION
    last_down_at = now if not tasks or closed_ports or was_unreachable else earlier.last_down_at
    first_task_at = min((task.status.running_since or now for task in tasks), default=now)
    # The service came up at some time between two judgements, which are usually less than a step apart.
    up_since = max(last_down_at + _STEP, first_task_at)

    of_requests = _no_connection(
        service, requests, up_since, earlier.of_requests if was_unreachable else None, now
    )
    spell = None
    if not ignores_errors(service.spec):
        spell = present_spell(earlier.spell, _without_outages(requests, up_since), int(now.timestamp() // STEP_S))
    if of_requests is None and spell is not None and spell.is_confirmed:
        of_requests = _server_errors(service, spell)
    return Availability(closed_ports, of_requests, last_down_at, spell)


def still_valid(availability: Availability, newest_task: Task) -> Availability:
    """Returns the part of the last check of a service's domains that still holds for the service's newest task:
    only a fault of the requests (failed connections or 5xx responses) that was seen after this task began to run.
    The findings that no task listens on a port are dropped, because the caller checks the ports again.

    Right after a deployment, failed connections may have been those of the former tasks.
    """
    finding = availability.of_requests
    if finding is None or finding.seen_at - _STEP < (newest_task.status.running_since or EPOCH):
        return Availability()
    return Availability(of_requests=finding)


def _closed_port(
    domain: Domain,
    tasks: Sequence[Task],
    ports: Mapping[str, TaskPorts],
    earlier: ObservedFault | None,
    now: datetime,
) -> ObservedFault | None:
    """Returns the fault that none of the ``tasks`` listens on the domain's port, or None if a task does. The fault
    is marked as confirmed, and so gets reported, after a minute, unless a task may still be starting.

    While some node has not said on which ports its task listens, ``earlier``, the result of the previous check,
    stays. Without any task, it stays only if it was confirmed.
    """
    if not tasks:
        return earlier if earlier is not None and earlier.is_confirmed else None
    answered = [task for task in tasks if task.id in ports and ports[task.id].listeners is not None]
    newest = max(answered, key=lambda task: task.created_at, default=None)
    if any(task.port_of(domain) in ports[task.id].open_ports for task in answered):
        return None
    if newest is None or len(answered) < len(tasks):
        return earlier

    seen_at = max(ports[task.id].asked_at for task in tasks)
    since = earlier.since if earlier is not None else seen_at
    is_starting = any(_may_be_starting(task, task.port_of(domain), ports[task.id], now) for task in tasks)
    is_due = seen_at - since >= OUTAGE_AFTER and not is_starting
    is_confirmed = is_due or (earlier is not None and earlier.is_confirmed)
    fault, problem = _explain_port(newest, domain, ports[newest.id])
    return ObservedFault(fault, problem, since, seen_at, is_confirmed)


def _may_be_starting(task: Task, port: int, ports: TaskPorts, now: datetime) -> bool:
    """Returns whether a task that has not opened its port may still be starting: it has been running only briefly,
    and may count as running only because its node gave up waiting for the port.
    """
    running_since = task.status.running_since or now
    if now - running_since >= START_GRACE or port in ports.ever_open or _listens_elsewhere(port, ports):
        return False
    return (running_since - task.created_at).total_seconds() >= LISTEN_TIMEOUT_S


def _listens_elsewhere(port: int, ports: TaskPorts) -> bool:
    """Returns whether a task that the proxies cannot reach on ``port`` listens on another reachable port, or on
    ``port`` of its loopback address.
    """
    return any(listener.port == port or not listener.is_loopback for listener in ports.listeners or ())


def _explain_port(task: Task, domain: Domain, ports: TaskPorts) -> tuple[Fault, DomainProblem]:
    port = task.port_of(domain)
    if port in ports.ever_open:
        text = f"task {task.name} no longer listens on port {port}: clients get 503"
        hint = f"{quoted_command('pyswarm service logs', task.service_name)} may say why"
        return Fault.NOT_LISTENING, DomainProblem(DomainState.UNAVAILABLE, text, hint=hint)
    fault = Fault.WRONG_PORT if _listens_elsewhere(port, ports) else Fault.NOT_LISTENING
    return fault, why_port(task, domain, ports.listeners or ())


def _no_connection(
    service: Service,
    requests: Mapping[int, RequestCounts],
    up_since: datetime,
    earlier: ObservedFault | None,
    now: datetime,
) -> ObservedFault | None:
    """Returns a fault if the hosts' HTTPS proxies have failed for a minute to connect to the service's tasks, and
    have not succeeded since. Otherwise returns None. Failures before ``up_since``, when the service came up, start
    no fault. The fault ``earlier`` of the previous check stays until a connection succeeds, or until there was no
    attempt for an hour.
    """
    connected_at = _last_connected_at(requests)
    failed_at = [_end_of(step) for step, counts in requests.items() if counts.unconnected]
    if earlier is not None and connected_at < earlier.seen_at:
        seen_at = max([earlier.seen_at, *failed_at])
        return replace(earlier, seen_at=seen_at) if now - seen_at < _FORGET_FAILURES_AFTER else None

    failed_at = [end for end in failed_at if end > connected_at and end - _STEP >= up_since]
    if not failed_at or max(failed_at) - min(failed_at) < OUTAGE_AFTER:
        return None
    problem = DomainProblem(
        DomainState.UNAVAILABLE,
        f"every attempt to connect to a task of {service.spec.name} fails: clients get 503",
        hint="have it listen on 0.0.0.0; 'pyswarm network check' finds a fault between the hosts",
    )
    return ObservedFault(Fault.NO_CONNECTION, problem, min(failed_at), max(failed_at))


def _without_outages(requests: Mapping[int, RequestCounts], up_since: datetime) -> dict[int, RequestCounts]:
    """Returns the requests and errors of each step without the failed connections of an outage or a start."""
    connected_at, remaining = _last_connected_at(requests), {}
    for step, counts in requests.items():
        is_in_outage = _end_of(step - 1) < up_since or _end_of(step) > connected_at
        explained = counts.unconnected if is_in_outage else 0
        remaining[step] = RequestCounts(counts.total - explained, counts.errors - explained)
    return remaining


def _server_errors(service: Service, spell: Spell) -> ObservedFault:
    problem = DomainProblem(
        DomainState.WARNING,
        f"{spell.counts.errors} of {spell.counts.total} requests have ended with a 5xx status",
        hint=f"{quoted_command('pyswarm service logs', service.spec.name)} may say why",
    )
    return ObservedFault(Fault.SERVER_ERRORS, problem, _end_of(spell.first_step - 1), _end_of(spell.last_step))


def _last_connected_at(requests: Mapping[int, RequestCounts]) -> datetime:
    return max((_end_of(step) for step, counts in requests.items() if counts.connected), default=EPOCH)


def _end_of(step: int) -> datetime:
    """Returns the time at which the sampling interval with the number ``step`` has ended. Its counts are those of
    the requests that ended within it.
    """
    return timestamp(step * STEP_S)
