"""The status of services' domains: their certificates, the proxies, and the tasks behind them. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from types import MappingProxyType

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.domains.labels import PROXY_LABEL, may_run_proxy, protection_of, wildcard_of
from pyswarm.common.text import abridged
from pyswarm.common.types import ClosedPath, Domain, HttpsSettings, Node, Service, Task
from pyswarm.common.types.domain_certificate import CertifiedKey
from pyswarm.common.types.domain_status import DomainProblem, DomainState, DomainStatus, IssuerKind
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.availability import Availability
from pyswarm.manager.resources.domains.issuers import acme_server
from pyswarm.manager.resources.domains.passwords import why_passwords
from pyswarm.manager.resources.domains.tasks import is_stopped, serving_tasks
from pyswarm.manager.resources.domains.why import why_certificate, why_not_revoked

_SEVERITY = {state: rank for rank, state in enumerate(DomainState)}
#: How many different errors of proxies are repeated for each domain.
_MAX_PROXY_ERRORS = 3
_NONE: Mapping[str, DomainProblem] = MappingProxyType({})
_UNJUDGED: Mapping[str, Availability] = MappingProxyType({})


class DomainStatuses:
    """Computes the status of domains at one moment, from their certificates, the proxies and the tasks. The facts
    that all domains share are computed once. ``availability`` has the faults that the leader has observed, by the
    service's ID.
    """

    def __init__(self, view: View, now: datetime, availability: Mapping[str, Availability] = _UNJUDGED) -> None:
        self._availability = availability
        self._view = view
        self._now = now
        self._settings = view.cluster.spec.pyswarm.https if view.cluster is not None else HttpsSettings()
        self._nodes = tuple(view.nodes.values())
        self._proxy_problems = tuple(why_proxies(self._nodes))

    def of(self, service: Service, found: Mapping[str, DomainProblem] = _NONE) -> Iterator[DomainStatus]:
        """Yields the status of each domain of a service. ``found`` has further problems by domain, which the
        caller has found and the store does not show.
        """
        endpoint, serving = service.endpoint, serving_tasks(self._view, service)
        of_proxies = list(self._proxy_problems)
        of_requests = list(self._why_requests(service, serving))
        availability = self._availability.get(service.id, Availability())
        for domain in endpoint.domains:
            is_redirect = domain.name in endpoint.domain_options.redirects
            tasks, shared = ([], of_proxies) if is_redirect else (serving, [*of_proxies, *of_requests])
            if str(domain) in found:
                shared = [found[str(domain)], *shared]
            elif not is_redirect and (finding := availability.finding_for(domain)):
                shared = [*shared, finding.problem]
            yield replace(
                self._status(domain, service.spec.name, shared),
                service_id=service.id,
                ports=tuple(sorted({task.port_of(domain) for task in tasks})),
                redirect=endpoint.domains[0].name if is_redirect else "",
            )

    def of_closed(self, closed: ClosedPath) -> DomainStatus:
        """Returns the status of a closed path."""
        release = quoted_command("pyswarm domain release", str(closed.domain))
        problem = DomainProblem(
            DomainState.CLOSED,
            f"clients get 403, as {closed.service_name} no longer protects it: see 'pyswarm domain release'",
            hint=f"give a service this path, or run {release}",
        )
        name, records = closed.domain.name, self._view.domain_certificates
        if (name not in records or not records.find(name).is_used) and wildcard_of(name) in records:
            name = wildcard_of(name)
        status = self._status(Domain(name, closed.domain.path), closed.service_name, [problem])
        return replace(status, name=closed.domain.name)

    def _status(self, domain: Domain, service_name: str, found: list[DomainProblem]) -> DomainStatus:
        """Returns a domain's status with the certificate of its name. Its problems are those in ``found`` and any
        problem of the certificate, the most severe first.
        """
        record = self._view.domain_certificates.get(domain.name)
        server = acme_server(self._settings, domain.name)
        own = [why_certificate(record, server, self._nodes, self._now)]
        if record is not None:
            own.append(why_not_revoked(record, server, self._nodes, self._now))
        problems = sorted([*filter(None, own), *found], key=lambda problem: -_SEVERITY[problem.state])
        served = record.served if record is not None else None
        return DomainStatus(
            name=domain.name,
            path=domain.path,
            service_id="",
            service_name=service_name,
            ports=(),
            issuer=_issuer_kind(served),
            issuer_name=served.issuer if served is not None else "",
            not_after=served.not_after if served is not None else None,
            state=problems[0].state if problems else DomainState.READY,
            problems=tuple(problems),
        )

    def _why_requests(self, service: Service, tasks: Sequence[Task]) -> Iterator[DomainProblem]:
        """Yields the problems that concern all requests to the service's domains: there are no ``tasks`` that may
        get requests, its password secret is unusable, or its labels for a login or an address list are not in
        effect because release 0.3 has ignored them.
        """
        if not tasks and is_stopped(self._view, service):
            yield DomainProblem(DomainState.UNAVAILABLE, "the service is stopped: clients get 503")
        elif not tasks:
            hint = "'pyswarm service ps' shows its tasks"
            yield DomainProblem(DomainState.UNAVAILABLE, "no task is healthy: clients get 503", hint=hint)
        options = service.endpoint.domain_options
        if options.auth and (problem := why_passwords(self._view, options.auth)):
            yield problem
        if not options.is_protected and (labels := protection_of(service.spec)):
            yield DomainProblem(
                DomainState.WARNING,
                f"everybody is served, as release 0.3 has ignored {' and '.join(labels)}",
                hint="any update applies the labels: "
                f"{quoted_command('pyswarm service update', service.spec.name)}",
            )


def proxy_hosts(nodes: Sequence[Node]) -> list[Node]:
    """Returns the nodes that may run the HTTPS proxy and are not away."""
    return [node for node in nodes if may_run_proxy(node) and not node.status.is_away]


def why_proxies(nodes: Sequence[Node]) -> Iterator[DomainProblem]:
    """Yields the problems of the HTTPS proxies that serve domains on the hosts: that no reachable host may run
    one, or the most frequent reasons why proxies fail. A problem's state is ``UNAVAILABLE`` if no host has a
    working proxy, and otherwise ``WARNING``.
    """
    hosts = proxy_hosts(nodes)
    if not hosts:
        hint = f"remove the label {PROXY_LABEL} from a node that is up"
        yield DomainProblem(DomainState.UNAVAILABLE, "no host runs the proxy", hint=hint)
    failing: dict[str, list[str]] = {}
    for node in hosts:
        failing.setdefault(node.description.proxy_error, []).append(node.display_name)
    state = DomainState.WARNING if failing.pop("", None) else DomainState.UNAVAILABLE
    for error in sorted(failing, key=lambda error: (-len(failing[error]), error))[:_MAX_PROXY_ERRORS]:
        yield DomainProblem(state, f"the proxy does not run on {abridged(sorted(failing[error]))}", error)


def _issuer_kind(served: CertifiedKey | None) -> IssuerKind:
    if served is None:
        return IssuerKind.NONE
    if served.secret_id:
        return IssuerKind.SECRET
    return IssuerKind.ACME if served.directory else IssuerKind.SWARM
