"""The status of services' domains: their certificates, the proxies, and the tasks behind them. Pure."""

from collections.abc import Iterator, Sequence
from datetime import datetime

from pyswarm.common.domains import PROXY_LABEL, may_run_proxy
from pyswarm.common.text import abridged
from pyswarm.common.types import HttpsSettings, Node, Service, Task
from pyswarm.common.types.domain_certificate import CertifiedKey
from pyswarm.common.types.domain_status import DomainProblem, DomainState, DomainStatus, IssuerKind, Listener
from pyswarm.manager.domains.issuers import acme_server
from pyswarm.manager.domains.why import why_certificate
from pyswarm.manager.state import View

_SEVERITY = {state: rank for rank, state in enumerate(DomainState)}
#: How many different errors of proxies are repeated for each domain.
_MAX_PROXY_ERRORS = 3


class DomainStatuses:
    """Judges domains at one moment. What all of them share is worked out once."""

    def __init__(self, view: View, now: datetime) -> None:
        self._view = view
        self._now = now
        self._settings = view.cluster.spec.pyswarm.https if view.cluster is not None else HttpsSettings()
        self._nodes = tuple(view.nodes.values())
        self._proxy_problems = tuple(_why_proxies(self._nodes))

    def of(self, service: Service, *found: DomainProblem) -> Iterator[DomainStatus]:
        """The status of each domain of a service. ``found`` are problems that the store does not show."""
        tasks = serving_tasks(self._view, service)
        shared = [*found, *self._proxy_problems]
        if not tasks:
            hint = "'pyswarm service ps' shows its tasks"
            shared.append(DomainProblem(DomainState.UNAVAILABLE, "no task is healthy: clients get 503", hint=hint))
        for domain in service.endpoint.domains:
            record = self._view.domain_certificates.get(domain.name)
            own = why_certificate(record, acme_server(self._settings, domain.name), self._nodes, self._now)
            problems = sorted([own, *shared] if own else shared, key=lambda each: -_SEVERITY[each.state])
            served = record.served if record is not None else None
            yield DomainStatus(
                name=domain.name,
                path=domain.path,
                service_id=service.id,
                service_name=service.spec.name,
                ports=tuple(sorted({task.http_port for task in tasks})),
                issuer=_issuer_kind(served),
                issuer_name=served.issuer if served is not None else "",
                not_after=served.not_after if served is not None else None,
                state=problems[0].state if problems else DomainState.READY,
                problems=tuple(problems),
            )


def serving_tasks(view: View, service: Service) -> list[Task]:
    """The tasks to which proxies send requests."""
    return [task for task in view.tasks.by_service(service.id) if task.is_serving and task.http_port]


def why_port(task: Task, listeners: Sequence[Listener]) -> DomainProblem | None:
    """Why a task whose container has these listeners takes no requests; None if it does."""
    port = task.http_port
    reachable = sorted({each.port for each in listeners if not each.is_loopback})
    if port in reachable:
        return None
    text = f"requests go to port {port}, on which task {task.name} does not listen"
    if any(each.port == port for each in listeners):
        text = f"task {task.name} listens on port {port} of its loopback address only"
        hint = "have it listen on 0.0.0.0"
    elif reachable:
        command = f"pyswarm service update --domain-port {reachable[0]} {task.service_name}"
        hint = f"it listens on {abridged([str(number) for number in reachable])}: '{command}'"
    else:
        hint = "it listens on no port that the proxy can reach; see 'pyswarm service logs'"
    return DomainProblem(DomainState.UNAVAILABLE, text, hint=hint)


def _why_proxies(nodes: Sequence[Node]) -> Iterator[DomainProblem]:
    hosts = [node for node in nodes if may_run_proxy(node) and not node.status.is_away]
    if not hosts:
        hint = f"remove the label {PROXY_LABEL} from a node that is up"
        yield DomainProblem(DomainState.UNAVAILABLE, "no host runs the proxy", hint=hint)
    failing: dict[str, list[str]] = {}
    for node in hosts:
        failing.setdefault(node.description.proxy_error, []).append(node.description.hostname or node.id)
    state = DomainState.WARNING if failing.pop("", None) else DomainState.UNAVAILABLE
    for error in sorted(failing, key=lambda error: (-len(failing[error]), error))[:_MAX_PROXY_ERRORS]:
        yield DomainProblem(state, f"the proxy does not run on {abridged(sorted(failing[error]))}", error)


def _issuer_kind(served: CertifiedKey | None) -> IssuerKind:
    if served is None:
        return IssuerKind.NONE
    if served.secret_id:
        return IssuerKind.SECRET
    return IssuerKind.ACME if served.directory else IssuerKind.SWARM
