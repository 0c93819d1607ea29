"""The leader's loop that keeps an HTTPS certificate for each domain name of a service."""

import asyncio
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.domains.labels import PROXY_PORTS
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.own_certificate import read_own_certificate
from pyswarm.common.types import Cluster, Secret, Service, timestamp
from pyswarm.common.types.domain_certificate import DomainCertificate, SecretError
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.resources.domains import local_ca, plan
from pyswarm.manager.resources.domains.issuers import AcmeServer
from pyswarm.manager.resources.domains.keys import ensure_keys
from pyswarm.manager.resources.domains.orders import CertificateOrders
from pyswarm.manager.resources.domains.pem import certified_key
from pyswarm.manager.resources.domains.plan import CertificateAction, WantedCertificate

log = get_logger("domains")

#: How many ACME jobs run at once. This is meant to keep the requests for a thousand new names below Let's
#: Encrypt's limits per second.
MAX_ACME_JOBS = 4
#: How many names one transaction changes. Signing holds up the event loop for about a millisecond for each name.
_NAMES_PER_TRANSACTION = 20
#: The longest time between two checks. Timers do not follow changes of the wall clock, by which certificates
#: expire.
_LONGEST_SLEEP_S = 3600.0
_MINUTES_AFTER_BUG = 10
_ORDERS = "leader.certificate-orders"
_ACME_ACTIONS = (CertificateAction.ORDER, CertificateAction.ASK_RENEWAL_INFO, CertificateAction.REVOKE)


class _Job(NamedTuple):
    #: None for a revocation, which goes on whatever the name's services and the ACME settings become.
    server: AcmeServer | None
    task: asyncio.Task[None]


class CertificateLoop(StoreLoop):
    """The leader's loop that issues, renews, revokes and deletes the certificates of services' domains.

    Requests to an ACME CA run as background jobs. All other work is done at once, so that a CA that hangs holds up
    no certificate from a secret or from the swarm's own CA.
    """

    name = "certificates"

    def __init__(
        self, store: Store, clock: Clock, http_port: int = PROXY_PORTS[0], https_port: int = PROXY_PORTS[1]
    ) -> None:
        super().__init__(store, clock)
        self._orders = CertificateOrders(store, clock, http_port, https_port)
        self._owner = TaskGroupOwner(self.name)
        self._jobs: dict[str, _Job] = {}
        #: The wanted certificates by name. None after a change of the store that may affect them, until they are
        #: computed again.
        self._wanted: dict[str, WantedCertificate] | None = None
        self._check_at_s = 0.0

    async def run(self) -> None:
        self._jobs = {}
        try:
            await super().run()
        finally:
            await self._owner.stop()

    async def begin(self, view: View) -> None:
        self._wanted, self._check_at_s = None, 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s = 0.0

    def handle(self, event: Event) -> None:
        has_domains = any(isinstance(obj, Service) and obj.endpoint.domains for obj in (event.old, event.new))
        if has_domains or isinstance(event.obj, Cluster | Secret):
            self._wanted, self._check_at_s = None, 0.0
        elif isinstance(event.obj, DomainCertificate):
            self._check_at_s = 0.0

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._check_at_s:
            if self._wanted is None:
                # An error here fails the whole loop, as the certificate of a skipped name would be deleted.
                self._wanted = plan.wanted_certificates(self.store.view)
            self._check_at_s = self.clock.monotonic() + _LONGEST_SLEEP_S
            await self._check(self._wanted)
        if self._wanted or len(self.store.view.domain_certificates):
            self.wake_in(self._check_at_s - self.clock.monotonic())

    async def _check(self, wanted: dict[str, WantedCertificate]) -> None:
        """Starts the requests to ACME CAs that are due as background tasks, carries out the other due actions,
        such as signing with the swarm's own CA, for a batch of names, and schedules the next check. ``wanted``
        says for each domain name in use where its certificate should come from.
        """
        self._cancel_outdated_jobs(wanted)
        records, now = self.store.view.domain_certificates, timestamp(self.clock.now())
        to_change = [name for name in wanted if name not in records]
        for_acme: list[tuple[datetime, DomainCertificate, CertificateAction]] = []
        for record in records.values():
            with self.retries.contain(_as_failed(record.name)):
                due = plan.schedule(record, wanted.get(record.name), now)
                is_pruned = plan.pruned(record, wanted.get(record.name), now) == record
                if not is_pruned or any(at <= now for action, at in due.items() if action not in _ACME_ACTIONS):
                    to_change.append(record.name)
                    continue
                for action, at in due.items():
                    if at > now:
                        self._check_in((at - now).total_seconds())
                    else:
                        for_acme.append((at, record, action))
        for _, record, action in sorted(for_acme, key=lambda job: (job[2] is not CertificateAction.ORDER, job[0])):
            server = None if action is CertificateAction.REVOKE else wanted[record.name].server
            self._start_job(record, action, server)
        for start in range(0, len(to_change), _NAMES_PER_TRANSACTION):
            batch = to_change[start : start + _NAMES_PER_TRANSACTION]
            await self.retries.update_each(_as_failed, batch, partial(_change, wanted), reason="certificates")
            if not all(self.retries.has_failed(_as_failed(name)) for name in batch):
                return  # The resulting events bring the next check, and with it the remaining names.

    def _check_in(self, delay_s: float) -> None:
        self._check_at_s = min(self._check_at_s, self.clock.monotonic() + delay_s)

    def _cancel_outdated_jobs(self, wanted: dict[str, WantedCertificate]) -> None:
        for name, job in self._jobs.items():
            if job.server is not None and (name not in wanted or wanted[name].server != job.server):
                job.task.cancel()

    def _start_job(self, record: DomainCertificate, action: CertificateAction, server: AcmeServer | None) -> None:
        if record.name not in self._jobs and len(self._jobs) < MAX_ACME_JOBS:
            task = self._owner.spawn(self._work(record, action, server), record.name)
            self._jobs[record.name] = _Job(server, task)
            task.add_done_callback(partial(self._job_ended, record.name))

    async def _work(self, record: DomainCertificate, action: CertificateAction, server: AcmeServer | None) -> None:
        failed = _as_failed(record.name)
        try:
            if server is None:
                await self._orders.revoke(record)
            elif action is CertificateAction.ORDER:
                await self._orders.order(record, server)
            else:
                await self._orders.ask_renewal_info(record, server)
        except Exception as exc:  # noqa: BLE001 - only this domain waits
            # No backoff was stored, and repeating at once would use up the CA's rate limits. The error is reported
            # each minute, as it would otherwise be forgotten during the pause.
            for _ in range(_MINUTES_AFTER_BUG):
                FAILURES.report(_ORDERS, exc, failed)
                await self.clock.sleep(60)
        else:
            FAILURES.succeeded(_ORDERS, failed)

    def _job_ended(self, name: str, _task: asyncio.Task[None]) -> None:
        self._jobs.pop(name, None)
        self._check_at_s = 0.0
        self.wake_in(0)


def _as_failed(name: str) -> FailedObject:
    return FailedObject("certificate", name)


def _change(all_wanted: dict[str, WantedCertificate], tx: Transaction, name: str) -> bool:
    """Carries out in ``tx`` those due actions for a domain name's certificate that need no ACME CA: creating or
    deleting its stored record, dropping obsolete parts of that record, reading a user's certificate from a secret,
    and signing with the swarm's own CA. Always returns True.
    """
    wanted, stored = all_wanted.get(name), tx.view.domain_certificates.get(name)
    record = plan.pruned(stored or DomainCertificate(id=name, name=name), wanted, tx.now)

    def is_due(action: CertificateAction) -> bool:
        at = plan.schedule(record, wanted, tx.now).get(action)
        return at is not None and at <= tx.now

    if is_due(CertificateAction.DELETE):
        tx.delete(record)
        return True
    keys = ensure_keys(tx)
    if (
        wanted is not None
        and is_due(CertificateAction.READ_SECRET)
        and (secret := tx.view.secrets.get(wanted.secret_id))
    ):
        record = with_secret(record, secret)
    if is_due(CertificateAction.SIGN):
        record = plan.with_issued(record, local_ca.sign(keys, name, tx.now), tx.now)
    if stored is None:
        tx.create(record)
    else:
        tx.update(record)
    return True


def with_secret(record: DomainCertificate, secret: Secret) -> DomainCertificate:
    """Returns the stored record of a domain name's certificate, updated with the certificate that a user has put
    into ``secret``. If the secret has no usable certificate for the name, the record keeps its former certificate
    and gets the error.
    """
    try:
        own = certified_key(*read_own_certificate(secret.spec.data, [record.name]))
    except InvalidArgument as exc:
        message = f"secret {secret.spec.name} {exc}"
        return replace(record, own_error=SecretError(secret_id=secret.id, message=message))
    return replace(record, own=replace(own, secret_id=secret.id), own_error=None)
