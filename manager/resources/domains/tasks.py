"""The tasks behind a service's domains, and the ports on which they listen. Pure."""

from collections.abc import Sequence

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.domains.labels import format_domain
from pyswarm.common.text import abridged
from pyswarm.common.types import Domain, Service, Task
from pyswarm.common.types.domain_status import DomainProblem, DomainState, ListeningPort
from pyswarm.manager.consensus.state import View


def routed_domains(service: Service) -> list[Domain]:
    """Returns the service's domains whose requests go to its tasks. Redirects are left out, as the proxy answers
    them by itself.
    """
    redirects = service.endpoint.domain_options.redirects
    return [domain for domain in service.endpoint.domains if domain.name not in redirects]


def is_stopped(view: View, service: Service) -> bool:
    """Returns whether a user has stopped the service or scaled it to 0. A sidecar also counts as stopped if the
    service whose network namespace it joins is.
    """
    owner_name = service.spec.task_template.pyswarm.network_service
    owner = view.services.by_name(owner_name) if owner_name else None
    if owner is not None and (owner.stopped is not None or owner.spec.replicas == 0):
        return True
    return service.stopped is not None or service.spec.replicas == 0


def serving_tasks(view: View, service: Service) -> list[Task]:
    """Returns the service's tasks that may get requests from the HTTPS proxies: the tasks that run, are neither
    unhealthy nor paused, were not told to stop, and whose HTTP port is known.
    """
    return [task for task in view.tasks.by_service(service.id) if task.is_serving and task.http_port]


def reachable_ports(listeners: Sequence[ListeningPort]) -> frozenset[int]:
    """Returns the ports on which the proxies can reach a container that has these listeners."""
    return frozenset(listener.port for listener in listeners if not listener.is_loopback)


def why_port(task: Task, domain: Domain, listeners: Sequence[ListeningPort]) -> DomainProblem:
    """Returns the problem, with a hint, of a task that the proxies cannot reach on a domain's port: it listens on
    its loopback address only, on other ports, or on none.
    """
    port = task.port_of(domain)
    reachable = sorted(reachable_ports(listeners))
    text = f"requests go to port {port}, on which task {task.name} does not listen"
    if any(listener.port == port for listener in listeners):
        text = f"task {task.name} listens on port {port} of its loopback address only"
        hint = "have it listen on 0.0.0.0"
    elif reachable:
        if str(domain) in task.domain_target.ports:
            new_port = option("--domain-add", format_domain(domain, reachable[0]))
        else:
            new_port = option("--domain-port", str(reachable[0]))
        update = quoted_command("pyswarm service update", new_port, task.service_name)
        hint = f"it listens on {abridged([str(number) for number in reachable])}: {update}"
    else:
        hint = "it listens on no port that the proxy can reach; see 'pyswarm service logs'"
    return DomainProblem(DomainState.UNAVAILABLE, text, hint=hint)
