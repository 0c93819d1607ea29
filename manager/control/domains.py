"""Shows the state of domains and the swarm's CA for domains, renews and revokes certificates, and releases
closed paths.

A closed path is a URL path that was protected, for example by a login, and has lost its service. The swarm's proxy
answers 403 there.
"""

from functools import partial

from msgspec.structs import replace

from pyswarm.common.domains.labels import names_of, parse_domain, parse_name
from pyswarm.common.errors import FailedPrecondition, NotFound, PyswarmError
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Service, Task, timestamp
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.common.types.domain_status import DomainProblem, DomainStatus, ListeningPort
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.reads import wait_until_readable
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.monitoring.status.domain_observer import DomainObserver
from pyswarm.manager.resources.domains import local_ca, revocation
from pyswarm.manager.resources.domains.availability import Availability, still_valid
from pyswarm.manager.resources.domains.closed_paths import closed_paths, release_path
from pyswarm.manager.resources.domains.issuers import acme_server
from pyswarm.manager.resources.domains.keys import ensure_keys, replace_account_key
from pyswarm.manager.resources.domains.orders import store_issued
from pyswarm.manager.resources.domains.plan import wanted_certificates
from pyswarm.manager.resources.domains.status import DomainStatuses
from pyswarm.manager.resources.domains.tasks import reachable_ports, routed_domains, serving_tasks, why_port
from pyswarm.manager.resources.domains.why import successor_hint, why_not_revoked
from pyswarm.proto.control import calls
from pyswarm.proto.queries import CONTAINER_LISTENERS
from pyswarm.proto.v1 import control_pb2 as pb

#: How long a host may take to list a container's listening ports. A slow host must not hold up the rest of
#: ``service why``.
_LISTENERS_TIMEOUT_S = 2.0


class DomainControl(ControlHandlers):
    """Handles the calls about domains and their certificates. A user who is limited to stacks sees only the
    domains of those stacks.
    """

    def __init__(self, shared: ControlContext, observer: DomainObserver) -> None:
        super().__init__(shared)
        self._observer = observer

    @handles(calls.LIST_DOMAINS, local=lambda request: request.stale)
    async def statuses(self, request: pb.ListDomainsRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the status of each domain and closed path that the caller sees, sorted by name and path.

        A request with ``stale`` is answered from this manager's own copy of the state. Only the leader knows
        whether HTTP requests to the domains fail.
        """
        await wait_until_readable(self._store, self._raft, request.stale)
        view, slices = callers_view(self._store.view), Slices(self._clock)
        statuses = DomainStatuses(view, timestamp(self._clock.now()), self._observer.availability)
        found = [statuses.of_closed(path) for path in closed_paths(view, require_caller(view, ORIGIN.get()))]
        for service in [service for service in view.services.values() if service.endpoint.domains]:
            found += statuses.of(service)
            await slices.pause()
        return list_reply(sorted(found, key=lambda status: (status.name, status.path)))

    async def diagnose(self, service: Service) -> tuple[DomainStatus, ...]:
        """Returns the status of each domain of one service. This also asks the host of the newest task that may
        get traffic whether that task listens on the domains' ports.
        """
        if not service.endpoint.domains:
            return ()
        view = self._store.view
        availability = self._observer.availability.get(service.id, Availability())
        problems: dict[str, DomainProblem] = {}
        task = max(serving_tasks(view, service), key=lambda task: task.created_at, default=None)
        if task is not None and (listeners := await self._ask_listeners(task)) is not None:
            availability = still_valid(availability, task)
            for domain in routed_domains(service):
                if task.port_of(domain) not in reachable_ports(listeners):
                    problems[str(domain)] = why_port(task, domain, listeners)
        statuses = DomainStatuses(view, timestamp(self._clock.now()), {service.id: availability})
        return tuple(statuses.of(service, problems))

    async def _ask_listeners(self, task: Task) -> list[ListeningPort] | None:
        """Asks the task's host which ports its container listens on. Returns None if there is no container or no
        answer, as the rest of the diagnosis is still of use.
        """
        if task.status.container_status is None:
            return None
        container_id = task.status.container_status.container_id
        try:
            return await self._queries.ask(
                task.node_id, CONTAINER_LISTENERS, container_id, at_most_s=_LISTENERS_TIMEOUT_S
            )
        except PyswarmError:
            return None

    @handles(calls.GET_DOMAIN_CA)
    async def root_certificate(self, _request: pb.Empty, _context: HandlerContext) -> pb.DomainCA:
        """Returns the root certificate of the swarm's CA for domains, in PEM.

        The CA is created if it does not exist, so that clients can trust it before the first domain. A user with
        the role viewer may change nothing, and gets NotFound in that case.
        """
        await self._raft.read_barrier()

        def build(tx: Transaction) -> bytes:
            caller, cluster = require_caller(tx.view, ORIGIN.get()), tx.view.cluster
            if caller is not None and caller.role == "viewer" and not (cluster and cluster.https_keys.ca_cert):
                raise NotFound("the swarm has no CA for domains yet: it is created with the first domain")
            return ensure_keys(tx).ca_cert

        return pb.DomainCA(certificate=await self._store.update(build, reason="create the CA for domains"))

    @handles(calls.RENEW_DOMAIN)
    async def renew(self, request: pb.RenewDomainRequest, _context: HandlerContext) -> pb.WarningsReply:
        """Requests a new certificate for a domain name, without waiting for its renewal time or the swarm's own
        backoff. A delay that an ACME CA has demanded still applies. The swarm's own CA signs at once. Returns
        warnings.

        Raises FailedPrecondition if the name's certificate comes from a secret.
        """
        name = _name_in(request.name)

        def build(tx: Transaction) -> list[str]:
            services = [s for s in callers_view(tx.view).services.values() if name in names_of(s.endpoint.domains)]
            if not services:
                raise NotFound(f"domain {name} not found")
            if any(service.endpoint.domain_certificate for service in services):
                raise FailedPrecondition(
                    f"the certificate of {name} comes from a secret: replace it with 'pyswarm secret update'"
                )
            record, cluster = tx.view.domain_certificates.get(name), tx.view.cluster
            if record is None or cluster is None:
                return []  # its first certificate is about to be issued
            if acme_server(cluster.spec.pyswarm.https, name) is None:
                return _sign_again(tx, record)
            tx.update(replace(record, is_renewal_requested=True))
            if record.failure is not None and tx.now < record.failure.blocked_until:
                return [f"the CA accepts no order for {name} before {record.failure.blocked_until:%F %R} UTC"]
            return []

        return pb.WarningsReply(
            warnings=await self._store.update(build, reason=f"renew the certificate of {name}")
        )

    @handles(calls.REVOKE_DOMAIN)
    async def revoke(self, request: pb.RevocationRequest, _context: HandlerContext) -> pb.Empty:
        """Requests the revocation of all certificates that a domain name has had from ACME CAs, and a successor
        for the certificate in use. It also replaces the key of the ACME account, which may have been stolen with
        the certificates' keys. The leader's ``CertificateLoop`` makes the requests to the CA.

        Raises FailedPrecondition if the name has no such certificate, or cannot get a successor.
        """
        name = _name_in(request.name)
        await self._store.update(partial(_request_revocation, name), reason=f"revoke the certificates of {name}")
        return pb.Empty()

    @handles(calls.GET_REVOCATION)
    async def revocation_state(self, request: pb.RevocationRequest, _context: HandlerContext) -> pb.Revocation:
        """Returns how many certificates of a domain name are yet to be revoked, and what holds that up."""
        name = _name_in(request.name)
        await self._raft.read_barrier()
        view = self._store.view
        record = view.domain_certificates.get(name)
        if record is None or view.cluster is None:
            return pb.Revocation()
        server, now = acme_server(view.cluster.spec.pyswarm.https, name), timestamp(self._clock.now())
        reply = pb.Revocation(pending=len(revocation.requested(record)))
        if problem := why_not_revoked(record, server, list(view.nodes.values()), now):
            reply.obstacle = "; ".join(filter(None, (problem.text, problem.detail, problem.hint)))
        return reply

    @handles(calls.RELEASE_DOMAIN)
    async def release(self, request: pb.ReleaseDomainRequest, _context: HandlerContext) -> pb.Empty:
        """Makes the swarm forget a protected URL path that has lost its service, and has answered 403 since then.
        The path's requests then go to the service of a shorter path, if there is one.
        """
        domain, _ = parse_domain(request.name.removeprefix("https://"))
        await self._store.update(
            lambda tx: release_path(tx, domain, require_caller(tx.view, ORIGIN.get())), reason=f"release {domain}"
        )
        return pb.Empty()


def _name_in(text: str) -> str:
    """Returns the domain name in what a user has typed, which may be a URL."""
    return parse_name(text.removeprefix("https://").partition("/")[0])


def _request_revocation(name: str, tx: Transaction) -> None:
    stored = tx.view.domain_certificates.get(name)
    if stored is None:
        raise NotFound(f"domain {name} not found")
    record = revocation.with_request(stored, tx.now)
    if not revocation.requested(record):
        if stored.own is not None:
            advice = "replace its own certificate with 'pyswarm secret update', and revoke that at its issuer"
        else:
            advice = "the swarm's own CA cannot revoke, but 'pyswarm domain renew' gives a domain a new key"
        raise FailedPrecondition(f"{name} has no certificate from an ACME CA to revoke: {advice}")
    wanted = wanted_certificates(tx.view).get(name)
    if revocation.awaits_successor(record) and wanted is not None and wanted.server is None:
        raise FailedPrecondition(f"the certificate of {name} needs a successor first: {successor_hint(record)}")
    tx.update(record)
    replace_account_key(tx)


def _sign_again(tx: Transaction, record: DomainCertificate) -> list[str]:
    """Gives the domain name of ``record`` a new certificate of the swarm's own CA. Returns a warning if that
    replaces a certificate from an ACME server, and else an empty list.
    """
    store_issued(tx, record, local_ca.sign(ensure_keys(tx), record.name, tx.now))
    if record.issued is None or not record.issued.directory:
        return []
    return [
        f"{record.name} had a certificate from {record.issued.issuer}, and now has one from the swarm's own CA: "
        "'pyswarm swarm update --acme-email' resumes orders"
    ]
