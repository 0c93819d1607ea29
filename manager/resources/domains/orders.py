"""Gets and revokes certificates at an ACME CA, and stores each step, so that the next leader can go on from
there.
"""

import asyncio
from collections.abc import Callable
from contextlib import closing
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from pyswarm.common.errors import NotLeader, OutcomeUnknown, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.types import HttpsSettings, timestamp
from pyswarm.common.types.domain_certificate import AcmeOrder, AcmeStep, CertifiedKey, DomainCertificate, HttpsKeys
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.domains import plan, revocation
from pyswarm.manager.resources.domains.backoff import UNFINISHED_ORDER, AcmeError, with_failure
from pyswarm.manager.resources.domains.dns_challenge import uses_dns, wait_for_txt
from pyswarm.manager.resources.domains.issuers import AcmeServer, account_server, former_server
from pyswarm.manager.resources.domains.keys import ensure_keys, forget_account_keys
from pyswarm.manager.resources.domains.pem import key_pem, new_key
from pyswarm.manager.resources.domains.self_check import wait_for_proxies
from pyswarm.manager.resources.domains.successor_check import wait_until_replaced

if TYPE_CHECKING:
    from pyswarm.manager.resources.domains.acme_client import AcmeClient

log = get_logger("domains")
T = TypeVar("T")

#: How long one attempt waits for the CA to validate and to sign. The next attempt goes on with the same order.
POLL_TIMEOUT_S = 120.0
_FIRST_POLL_S, _LONGEST_POLL_S = 0.25, 5.0
_STORE_RETRY_S = 1.0
#: The wait after a change of the account's key. Let's Encrypt's servers cache an account for five seconds, and
#: meanwhile refuse the requests that the new key has signed.
_KEY_CHANGE_WAIT_S = 6.0


class CertificateOrders:
    """Orders and revokes certificates at an ACME CA, and stores each step and its result. The proxies answer
    HTTP-01 challenges on ``http_port``, and show their certificates on ``https_port``.
    """

    def __init__(self, store: Store, clock: Clock, http_port: int, https_port: int) -> None:
        self._store = store
        self._clock = clock
        self._http_port = http_port
        self._https_port = https_port
        # Requests with a new key at the same moment could each create an account, or each change its key.
        self._logging_in = asyncio.Lock()

    async def order(self, record: DomainCertificate, server: AcmeServer) -> None:
        """Makes one attempt to get a certificate, and stores the certificate or the failure."""
        name, account_key = record.name, (await self._update(ensure_keys)).acme_account_key
        try:
            if not (by_dns := uses_dns(self._store.view, record)):
                await wait_for_proxies(self._store.view, name, self._http_port, self._clock)
            with closing(await _call(partial(_new_client, server, account_key, name))) as client:
                await _call(client.connect)
                async with self._logging_in:
                    keys = await self._update(ensure_keys)
                    if keys.acme_account_key != account_key:
                        return  # The next attempt, which starts at once, waits until the proxies have the new key.
                    await self._move_account(client, keys)
                    await _call(client.log_in)
                order = record.order or await self._begin(client, server, record)
                if by_dns:
                    order = await self._publish(client, name, order)
                issued = await self._complete(client, order)
        except AcmeError as error:
            if (await self._update(ensure_keys)).acme_account_key != account_key:
                # The proxies or the CA have changed over to the new key, so a new order is made without a backoff.
                await self._change(name, lambda stored: replace(stored, order=None))
                return
            log.warning("cannot get a certificate", domain=name, step=error.step.value, reason=error.detail)
            await self._change(name, partial(with_failure, error=error, server=server, now=self._now()))
            return
        await self._update(partial(_store_ordered, name, issued))
        log.info("got a certificate", domain=name, issuer=issued.issuer, expires=issued.not_after.isoformat())

    async def ask_renewal_info(self, record: DomainCertificate, server: AcmeServer) -> None:
        """Asks the CA in which period the name's certificate should be renewed, and stores a random time in that
        period as the time of renewal, but none later than 90 % of the certificate's lifetime. If the CA cannot be
        asked or suggests no period, the planned time stays. An expired certificate becomes due at once if the CA's
        directory can be fetched.
        """
        suggested, account_key = None, (await self._update(ensure_keys)).acme_account_key
        try:
            with closing(await _call(partial(_new_client, server, account_key, record.name))) as client:
                await _call(client.connect)
                if record.issued is not None:
                    suggested = await _call(partial(client.renewal_time, record.issued.chain))
        except AcmeError as error:
            log.debug("cannot ask when to renew", domain=record.name, reason=error.detail)
        await self._change(record.name, partial(plan.with_renewal_info, suggested=suggested, now=self._now()))

    async def revoke(self, record: DomainCertificate) -> None:
        """Makes one attempt to revoke each of the name's certificates that is due, and stores the results."""
        name, now = record.name, self._now()
        for certificate, due_at in revocation.due_times(record, now).items():
            if due_at > now:
                continue
            try:
                await self._revoke(name, certificate)
            except AcmeError as error:
                log.warning("cannot revoke a certificate", domain=name, reason=error.detail)
                change = partial(revocation.with_failed_attempt, certificate=certificate, error=error)
                await self._change(name, partial(change, now=self._now()))
            else:
                await self._change(name, partial(revocation.without, certificate=certificate))
                log.info("revoked a certificate", domain=name, expires=certificate.not_after.isoformat())

    async def _revoke(self, name: str, certificate: CertifiedKey) -> None:
        await wait_until_replaced(self._store.view, name, certificate, self._https_port, self._clock)
        cluster = self._store.view.cluster
        settings = cluster.spec.pyswarm.https if cluster is not None else HttpsSettings()
        server = former_server(settings, certificate.directory)
        # The certificate's own key signs, because a thief of the account's key could have closed the account.
        with closing(await _call(partial(_new_client, server, certificate.key, name))) as client:
            await _call(client.connect)
            await _call(partial(client.revoke, certificate.chain))
        # A name that needs no successor has had no order, which would have done this.
        if (server_of_account := account_server(settings, certificate.directory)) is not None:
            await self._complete_key_change(server_of_account, name)

    async def _complete_key_change(self, server: AcmeServer, name: str) -> None:
        """Tells the CA of the new account key, unless that was done. Raises AcmeError for the step ``ACCOUNT``."""
        async with self._logging_in:
            keys = await self._update(ensure_keys)
            if not keys.former_account_keys:
                return
            try:
                with closing(await _call(partial(_new_client, server, keys.acme_account_key, name))) as client:
                    await _call(client.connect)
                    await self._move_account(client, keys)
            except AcmeError as error:
                error.step = AcmeStep.ACCOUNT
                raise

    async def _move_account(self, client: "AcmeClient", keys: HttpsKeys) -> None:
        """Moves the ACME account from a former key to the current key, which is the key of ``client``, and then
        deletes the former keys. If no key has an account any more, the next login creates one.
        """
        if not keys.former_account_keys:
            return
        # The answer to an earlier change may have been lost, and a thief may have opened another account with the
        # old key since. So the newest key that has an account counts.
        if not await _call(client.has_account):
            for key in reversed(keys.former_account_keys):
                if await _call(partial(client.replace_account_key, key)):
                    break
            else:
                log.warning(
                    "the ACME CA has no account for the swarm's former key, so the swarm gets a new account"
                )
        # The former keys stay until the wait is over, so that a new leader waits too.
        await self._clock.sleep(_KEY_CHANGE_WAIT_S)
        await self._update(partial(forget_account_keys, keys.former_account_keys))
        log.info("replaced the key of the ACME account")

    async def _begin(self, client: "AcmeClient", server: AcmeServer, record: DomainCertificate) -> AcmeOrder:
        url = await _call(partial(client.new_order, record.issued))
        order = AcmeOrder(directory=server.directory, url=url, key=key_pem(new_key()), created_at=self._now())
        await self._change(record.name, lambda stored: replace(stored, order=order))
        return order

    async def _publish(self, client: "AcmeClient", name: str, order: AcmeOrder) -> AcmeOrder:
        """Stores the answer to the ACME order's DNS-01 challenge, from where the leader's ``ZoneLoop`` publishes
        it as a TXT record, and waits until it is in DNS. Returns the order with that answer, or unchanged if the
        CA needs none.
        """
        if value := await _call(partial(client.txt_value, order)):
            order = replace(order, txt_value=value)
            # An order that was given up meanwhile must not come back.
            await self._change(name, lambda stored: replace(stored, order=order) if stored.order else stored)
            await wait_for_txt(self._store.view, name, value, self._clock)
        return order

    async def _complete(self, client: "AcmeClient", order: AcmeOrder) -> CertifiedKey:
        """Polls and advances an order until the CA has issued the certificate, and returns the certificate. Raises
        AcmeError if the order fails or takes too long.
        """
        deadline_s, pause_s = self._clock.monotonic() + POLL_TIMEOUT_S, _FIRST_POLL_S
        while isinstance(result := await _call(partial(client.advance, order)), AcmeStep):
            wait_s = max(pause_s, client.retry_after_s)
            if self._clock.monotonic() + wait_s > deadline_s:
                detail = f"the order is {order.url}"
                raise AcmeError(result, detail, problem=UNFINISHED_ORDER, retry_after_s=client.retry_after_s)
            await self._clock.sleep(wait_s)
            pause_s = min(pause_s * 1.5, _LONGEST_POLL_S)
        if result.not_after <= self._now():
            detail = "the CA's certificate has expired by the leader's clock"
            raise AcmeError(AcmeStep.DOWNLOAD, detail, is_refusal=True, ends_order=True)
        return result

    async def _change(self, name: str, change: Callable[[DomainCertificate], DomainCertificate]) -> None:
        def build(tx: Transaction) -> None:
            if (record := tx.view.domain_certificates.get(name)) is not None:
                tx.update(change(record))

        await self._update(build)

    async def _update(self, build: Callable[[Transaction], T]) -> T:
        """Commits a transaction and returns the result of ``build``. It retries while the store is unavailable,
        until the end of the leadership cancels it, because starting the attempt over would ask the CA again.
        """
        while True:
            try:
                return await self._store.update(build, reason="certificate order")
            except (NotLeader, OutcomeUnknown, Unavailable):
                await self._clock.sleep(_STORE_RETRY_S)

    def _now(self) -> datetime:
        return timestamp(self._clock.now())


def store_issued(tx: Transaction, record: DomainCertificate, issued: CertifiedKey) -> None:
    """Makes ``issued`` the name's current certificate, and keeps the replaced certificate for a revocation."""
    tx.update(plan.with_issued(revocation.with_current_kept(record), issued, tx.now))


def _store_ordered(name: str, issued: CertifiedKey, tx: Transaction) -> None:
    """Stores the result of an order. If a request to revoke has given the order up meanwhile, the new certificate
    is revoked too, instead of being served.
    """
    record = tx.view.domain_certificates.get(name)
    if record is None or record.issued == issued:
        return  # The latter is the retry of a transaction whose outcome was unknown.
    if record.order is None and revocation.requested(record):
        tx.update(revocation.with_abandoned(record, issued))
    else:
        store_issued(tx, record, issued)


def _new_client(server: AcmeServer, signing_key: bytes, name: str) -> "AcmeClient":
    # Imported here, as the library takes time and memory, and many swarms use no ACME.
    from pyswarm.manager.resources.domains.acme_client import AcmeClient

    return AcmeClient(server, signing_key, name)


async def _call(request: Callable[[], T]) -> T:
    return await run_in_own_thread(request, "acme")
