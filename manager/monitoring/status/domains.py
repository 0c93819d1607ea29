"""Finds the domains that lack a certificate or whose requests fail, for the status. Pure."""

import math
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.causes import PortFault
from pyswarm.common.command_lines import command_line, option, stack_or_compose
from pyswarm.common.docker.labels import DOMAIN_ERRORS_LABEL, STACK_LABEL
from pyswarm.common.text import abridged
from pyswarm.common.types import Domain, Service
from pyswarm.common.types.domain_status import DomainProblem, DomainState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.types.usage import STEP_S
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import MAX_NAMED, instruction, sentence
from pyswarm.manager.resources.domains.availability import Availability, Fault, ObservedFault
from pyswarm.manager.resources.domains.issuers import acme_server
from pyswarm.manager.resources.domains.passwords import why_passwords
from pyswarm.manager.resources.domains.status import why_proxies
from pyswarm.manager.resources.domains.tasks import is_stopped, routed_domains, serving_tasks
from pyswarm.manager.resources.domains.why import why_certificate, why_not_revoked
from pyswarm.manager.tasks.deployments.history import history_of, is_of_project, rollback_target

#: A spell of 5xx responses that begins within this time after a deployment is linked to it.
_AFTER_DEPLOYMENT = timedelta(minutes=10)


def request_problems(view: View, availability: Mapping[str, Availability]) -> Iterator[Problem]:
    """Yields the problems that leave the visitors of domains without an answer, or with an error. That is one
    problem if no host has a working HTTPS proxy, and at most one for each service, however many domains it has.

    ``availability`` has the faults that the leader has observed, such as a port on which no task listens, by the
    ID of the service.
    """
    services = [
        service for service in view.services.values() if service.endpoint.domains and not is_stopped(view, service)
    ]
    if not services:
        return
    of_proxies = next(why_proxies(list(view.nodes.values())), None)
    if of_proxies is not None and of_proxies.state is DomainState.UNAVAILABLE:
        yield _no_proxy_problem(services, of_proxies)
    for service in services:
        if problem := _service_request_problem(view, service, availability.get(service.id, Availability())):
            yield problem


def _no_proxy_problem(services: Sequence[Service], why: DomainProblem) -> Problem:
    first_name = min(service.endpoint.domains[0].name for service in services)
    return Problem(
        severity=Severity.ERROR,
        kind="domain",
        subject_id="all",
        aspect="proxy",
        name=first_name,
        title="No host serves the domains",
        cause=sentence(why.text),
        detail=why.detail,
        remedy=instruction(why.hint or "run 'pyswarm doctor' on a host, which says why its proxy does not run"),
        affected=tuple(sorted(service.spec.name for service in services)),
    )


def _service_request_problem(view: View, service: Service, availability: Availability) -> Problem | None:
    domains, secret_id = routed_domains(service), service.endpoint.domain_options.auth
    if secret_id and (why := why_passwords(view, secret_id)):
        return _problem(service, domains, why, None, instruction(why.hint), ())
    findings = {domain: finding for domain in domains if (finding := availability.finding_for(domain))}
    tasks = serving_tasks(view, service)
    if tasks and all(task.status.port_fault is PortFault.CLOSED for task in tasks):
        # The hosts report closed ports only once they have lasted, which confirms what the leader has seen.
        findings |= {domain: fault for domain, fault in availability.closed_ports.items() if domain in domains}
    if not findings:
        return None
    worst = min(findings.values(), key=lambda finding: finding.problem.state is not DomainState.UNAVAILABLE)
    alike = [domain for domain, finding in findings.items() if finding.problem.state is worst.problem.state]
    problem = _problem(service, alike, worst.problem, worst.since, *_remedy(service, worst))
    if worst.fault is Fault.SERVER_ERRORS:
        return _with_deployment(view, service, replace(problem, failed_until=worst.seen_at), worst.since)
    return problem


def _with_deployment(view: View, service: Service, problem: Problem, began_at: datetime) -> Problem:
    """Returns the warning about a spell of 5xx responses with the deployment that has just preceded the spell, if
    there is one. It suggests a rollback as long as that would undo this deployment.
    """
    stack = service.spec.labels.get(STACK_LABEL, "")
    history = history_of(view, stack) if stack else []
    # The first error has come at some time in the spell's first step.
    earliest, latest = began_at - _AFTER_DEPLOYMENT, began_at + timedelta(seconds=STEP_S)
    suspect = next((found for found in reversed(history) if earliest <= found.created_at <= latest), None)
    if suspect is None:
        return problem
    minutes = max(math.ceil((began_at - suspect.created_at).total_seconds() / 60), 1)
    within = "a minute" if minutes == 1 else f"{minutes} minutes"
    cause = f"{problem.cause} That began within {within} of deployment {suspect.number} of {stack}."
    if suspect is not history[-1] or suspect.note.rollback_to or rollback_target(history) is None:
        return replace(problem, cause=cause)
    back = stack_or_compose(stack, "rollback", is_stack=not is_of_project(history))
    remedy = f"{problem.remedy} If the deployment is to blame, roll it back."
    return replace(problem, cause=cause, remedy=remedy, commands=(*problem.commands, back))


def _remedy(service: Service, finding: ObservedFault) -> tuple[str, tuple[str, ...]]:
    """Returns the remedy for a fault of a service's domain, and the commands that go with it."""
    logs = command_line("pyswarm service logs", option("--tail", "50"), service.spec.name)
    if finding.fault is Fault.NOT_LISTENING:
        restart = command_line("pyswarm service update", option("--force"), service.spec.name)
        remedy = "Read the service's log, and restart it. With a health check, the swarm restarts it by itself."
        return remedy, (logs, restart)
    if finding.fault is Fault.SERVER_ERRORS:
        label = f"{DOMAIN_ERRORS_LABEL}=ignore"
        return f"Read the service's log. If the errors are intended, give the service the label {label}.", (logs,)
    return instruction(finding.problem.hint), ()


def _problem(
    service: Service,
    domains: Sequence[Domain],
    why: DomainProblem,
    since: datetime | None,
    remedy: str,
    commands: tuple[str, ...],
) -> Problem:
    is_error = why.state is DomainState.UNAVAILABLE
    names = abridged([str(domain) for domain in domains], MAX_NAMED)
    if len(domains) == 1:
        title = f"Domain {names} {'is unavailable' if is_error else 'answers many requests with an error'}"
    else:
        title = f"Domains {names} {'are unavailable' if is_error else 'answer many requests with an error'}"
    return Problem(
        # Warning and error share the id, so that one outage is announced as one problem.
        severity=Severity.ERROR if is_error else Severity.WARNING,
        kind="domain",
        subject_id=service.id,
        aspect="requests",
        name=domains[0].name,
        title=title,
        since=since,
        cause=sentence(why.text),
        detail=why.detail,
        remedy=remedy,
        commands=commands,
        affected=(service.spec.name,) if is_error else (),
    )


def certificate_problems(view: View, now: datetime) -> Iterator[Problem]:
    """Yields at most one problem for each domain name about its certificate: for example, the certificate could
    not be obtained or renewed, is unusable or has expired, or a user-supplied certificate expires soon. A
    certificate that is merely still being issued is no problem. A revocation that is held up is a further problem.
    """
    if view.cluster is None:
        return
    users: dict[str, set[str]] = {}
    for service in view.services.values():
        for domain in service.endpoint.domains:
            users.setdefault(domain.name, set()).add(service.spec.name)
    nodes = tuple(view.nodes.values())
    for name, services in users.items():
        record = view.domain_certificates.get(name)
        server = acme_server(view.cluster.spec.pyswarm.https, name)
        if record is not None and (obstacle := why_not_revoked(record, server, nodes, now)):
            yield _revocation_problem(name, obstacle)
        found = why_certificate(record, server, nodes, now)
        if record is None or found is None or found.state is DomainState.PENDING:
            continue
        is_failed = found.state is DomainState.FAILED
        remedy = instruction(found.hint or "remove the cause")
        failure = record.failure if found.due is not None else None
        yield Problem(
            severity=Severity.ERROR if is_failed else Severity.WARNING,
            kind="domain",
            subject_id=name,
            name=name,
            title=f"Domain {name} {'has no valid certificate' if is_failed else 'needs a new certificate'}",
            since=failure.at if failure is not None else None,
            cause=sentence(found.text),
            detail=found.detail,
            remedy=remedy if failure is None else f"{remedy} Then try again.",
            commands=() if failure is None else (command_line("pyswarm domain renew", name),),
            affected=tuple(sorted(services)) if is_failed else (),
        )


def _revocation_problem(name: str, why: DomainProblem) -> Problem:
    return Problem(
        severity=Severity.WARNING,
        kind="domain",
        subject_id=name,
        aspect="revocation",
        name=name,
        title=f"The revocation for domain {name} is not complete",
        cause=sentence(why.text),
        detail=why.detail,
        remedy=f"{instruction(why.hint or 'remove the cause')} The swarm keeps trying.",
    )
