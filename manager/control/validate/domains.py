"""Checks the domains that a request gives a service. Pure.

An automatic rollback skips these checks, and needs only what ``allocator.domains`` requires.
"""

from collections.abc import Iterable, Iterator

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.compatibility.previous_release import NEW_FORMAT, runs_this_release
from pyswarm.common.docker.labels import DOMAIN_LABEL
from pyswarm.common.domains.labels import (
    PROXY_LABEL,
    PROXY_PORTS,
    may_run_proxy,
    names_of,
    protection_of,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.htpasswd import read_htpasswd
from pyswarm.common.security.own_certificate import read_own_certificate
from pyswarm.common.services.domain_bypass import (
    DEFAULT_HTTP_PORT,
    bypass_text,
    bypassing_ports_of,
    image_ports_of,
    possible_image_ports,
)
from pyswarm.common.types import Endpoint, Node, Service
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.domains import port_conflicts, proxy_ports, sharing_names
from pyswarm.manager.resources.allocator.domains import port_refusal
from pyswarm.manager.resources.domains.protection import unreachable_proxies, wildcard_warnings
from pyswarm.manager.tasks.scheduler import constraints


def require_proxy_ports(view: View, service: Service, visible: View) -> None:
    """Raises InvalidArgument if the change of ``service`` makes the swarm's HTTP proxy compete for its ports on
    some host.

    A port that the service newly publishes in host mode is checked against the proxy. The swarm's first domain,
    which starts the proxy, is checked against such ports and against the hosts' own programs. ``view`` is the
    swarm's whole state before the change, and ``visible`` is the part that the error may name.
    """
    stored = view.services.get(service.id)
    gets_domain = bool(service.endpoint.domains) and (stored is None or not stored.endpoint.domains)
    gets_port = any(stored is None or port not in stored.endpoint.ports for port in proxy_ports(service, "host"))
    # Only the first domain is checked against the hosts' programs. Once the proxy runs, a host that joins with its
    # ports taken reports that, and does not block new domains.
    starts_proxy = gets_domain and not any(other.endpoint.domains for other in view.services.values())
    if not starts_proxy and not gets_port:
        return
    hosts = [node for node in view.nodes.values() if may_run_proxy(node) and not node.status.is_away]
    for port, publisher, routed in port_conflicts(view, service, "host"):
        required = constraints.readable(publisher.spec.task_template.placement.constraints)
        if any(constraints.fits(required, node) for node in hosts):
            advice = f", or constrain its tasks to nodes with the label {PROXY_LABEL}=false"
            raise port_refusal(port, publisher, routed, service, visible, advice)
    if starts_proxy:
        for node in hosts:
            _require_not_listening(view, node)


def _require_not_listening(view: View, node: Node) -> None:
    host = node.display_name
    for port in PROXY_PORTS:
        if f"tcp/{port}" in node.description.listening:
            label = option("--label-add", f"{PROXY_LABEL}=false")
            update = quoted_command("pyswarm node update", label, view.nodes.ref_of(node.id))
            raise InvalidArgument(
                f"the proxy needs port {port} for domains, but a program on host {host} listens on it: stop that, "
                f"or keep the proxy off the host with {update}"
            )


def require_no_bypass(tx: Transaction, service: Service, before: Service | None) -> None:
    """Raises InvalidArgument if a published port bypasses the password or the list of clients of the service's
    domains, unless that port did so ``before`` the change. With None, every such port is refused, which is right
    for a new service and for the deployment of a file.
    """
    tasks = tx.view.tasks.by_service(service.id)
    is_upgraded = all(runs_this_release(node.description) for node in tx.view.nodes.values())
    image_ports = possible_image_ports(tasks, do_agents_check=is_upgraded and tx.can_store(NEW_FORMAT))
    known = bypassing_ports_of(before, image_ports) if before is not None else []
    for port in bypassing_ports_of(service, image_ports):
        if port not in known:
            raise InvalidArgument(bypass_text(service.spec, port, image_ports & image_ports_of(tasks)))


def require_passwords(view: View, service: Service, stored: Service | None) -> None:
    """Raises InvalidArgument if a secret newly protects the service's domains with passwords, and its newest
    version is no valid htpasswd file. ``stored`` is the service before the change.
    """
    secret_id = service.endpoint.domain_options.auth
    if secret_id and (stored is None or stored.endpoint.domain_options.auth != secret_id):
        newest = view.secrets.versions(secret_id)[-1].spec
        check_passwords(newest.name, newest.data)


def check_passwords(secret: str, data: bytes) -> None:
    """Raises InvalidArgument unless ``data`` is an htpasswd file with users and the hashes of their passwords.
    ``secret`` is the name for the error message.
    """
    try:
        read_htpasswd(data)
    except InvalidArgument as exc:
        raise InvalidArgument(f"secret {secret} {exc}") from exc


def require_certificate(view: View, service: Service, stored: Service | None) -> None:
    """Raises InvalidArgument if the service takes its certificate from a secret, and that secret's newest version
    does not cover the domain names that are new for it. ``stored`` is the service before the change.
    """
    endpoint, before = service.endpoint, stored.endpoint if stored is not None else Endpoint()
    served = names_of(before.domains) if before.domain_certificate == endpoint.domain_certificate else ()
    names = [name for name in names_of(endpoint.domains) if name not in served]
    if names and endpoint.domain_certificate:
        newest = view.secrets.versions(endpoint.domain_certificate)[-1].spec
        check_certificate(newest.name, newest.data, names)


def check_certificate(secret: str, data: bytes, names: Iterable[str]) -> None:
    """Raises InvalidArgument unless ``data`` is a certificate chain and its private key for these names.
    ``secret`` is the name for the error message.
    """
    try:
        read_own_certificate(data, names)
    except InvalidArgument as exc:
        raise InvalidArgument(f"secret {secret} {exc}") from exc


def domain_warnings(view: View, service: Service, before: Service | None) -> Iterator[str]:
    """Yields warnings about settings of a service's domains that are allowed, but probably a mistake. ``before``
    is None for a new service.
    """
    yield from _protection_warnings(view, service, before)
    yield from wildcard_warnings(view, service)
    endpoint = service.endpoint
    if endpoint.domains and not any(map(may_run_proxy, view.nodes.values())):
        yield f"every node has the label {PROXY_LABEL}=false: no host serves the domains"
    for name, other in sharing_names(view, service.id, names_of(endpoint.domains)):
        if other.endpoint.domain_certificate != endpoint.domain_certificate:
            yield (
                f"service {other.spec.name} has {name} too, and does not name the same certificate: "
                "the newest secret among the services of a name serves all its paths"
            )
            return


def _protection_warnings(view: View, service: Service, before: Service | None) -> Iterator[str]:
    protection = protection_of(service.spec)
    if not protection:
        return
    labels, endpoint = " and ".join(protection), service.endpoint
    if not endpoint.domains:
        yield f"without the label {DOMAIN_LABEL}, nothing is protected by {labels}"
        return
    image_ports = image_ports_of(view.tasks.by_service(service.id)) or {DEFAULT_HTTP_PORT}
    for port in bypassing_ports_of(service, image_ports)[:1]:
        yield bypass_text(service.spec, port, image_ports)
    if before is not None and protection_of(before.spec) != protection:
        yield from unreachable_proxies(view, f"applies {labels} only later")
