"""Answers containers' DNS queries: the cluster's names according to the client's networks, and most other names by
forwarding.

A query for another name that arrives in a container's namespace is normally forwarded to the engine's resolver
there, which knows the engine's own networks. The engine forwards what it does not know to this resolver's address
on the host. From there the query goes to the container's own name servers or, if it has none, to the host's. A
name that looks like a service's is not sent to those servers for a client on an encrypted network
(`Resolver._would_leak`), unless the server is on such a network too.

The host asks no name server for a container that has only internal networks, as a query would be a way out for
data (CVE-2024-29018). That container's own name servers are asked only from the container, as Docker Engine does.

`overlay.dns.own_servers` decides from where a container's own name servers are asked.
"""

import asyncio
import ipaddress
import itertools
from collections.abc import Callable, Iterable
from typing import NamedTuple

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.types import NetworkTransport
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import NXDOMAIN, A, Answer, ClusterNames, may_be_ours, rotated
from pyswarm.overlay.dns.index import NameIndex
from pyswarm.overlay.dns.messages import DnsQuery
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.own_servers import is_encrypted, only_from_container, way_to
from pyswarm.overlay.dns.upstream import NewSocket, Upstream
from pyswarm.overlay.etcd.model import NetworkEntry, OverlayState
from pyswarm.overlay.types.network import RESOLVER_NAME, LocalNetwork

#: The name with which `probe.py` tests the path of a query.
TEST_LABELS = tuple(RESOLVER_NAME.split("."))
#: How long a query is held at most once the cluster's state is known. A container's first query may come before
#: the agent has its address from the engine, and before its virtual IPs work.
HOLD_S = 1.0
#: The factor on `HOLD_S` while the daemon has no state yet, which takes longer as a manager has to start etcd. The
#: engine waits four seconds, and a query that can be forwarded needs some of them for that.
_FIRST_STATE_FACTOR = 3
#: The same factor for a query that can only fail without a state. It waits all four seconds, as its client may
#: have retried, and takes the error for both attempts.
_NEEDS_STATE_FACTOR = 4
#: NS, SOA, DS and DNSKEY, which resolvers ask of top-level domains.
_ZONE_TYPES = (2, 6, 43, 48)


def response_to_probe(query: DnsQuery, resolver_addr: str) -> bytes:
    """Returns the response to a query for ``TEST_LABELS``, which has the address of the resolver that answers."""
    return messages.write(query, Answer(), [resolver_addr] if query.qtype == A else [])


class _Client(NamedTuple):
    """A container that sends DNS queries: its addresses on its networks, those networks, its own upstream name
    servers, and its address on the egress bridge.
    """

    addrs: tuple[str, ...]
    networks: frozenset[str]
    upstreams: tuple[str, ...]
    egress_addr: str


class Resolver:
    """Answers the DNS queries of this host's containers from the cluster's state, and forwards other queries to
    upstream name servers.

    A query's ``source`` is the address that it comes from, or a registered container's ID. ``attached`` returns
    this host's networks, which are known before the cluster's state.
    """

    def __init__(
        self,
        upstream: Upstream,
        metrics: DnsMetrics,
        *,
        own_addr: str,
        hold_s: float = HOLD_S,
        attached: Callable[[], Iterable[LocalNetwork]] = tuple,
    ) -> None:
        self._upstream = upstream
        self._metrics = metrics
        self._own_addr = own_addr
        self._hold_s = hold_s
        self._attached = attached
        self._state: OverlayState | None = None
        #: Whether a name that ``_state`` lacks may count as unknown.
        self._is_complete = False
        #: Whether ``_state`` is the one that an earlier daemon has saved.
        self._is_saved = False
        self._index = NameIndex()
        self._clients: dict[str, _Client] = {}
        # The client IDs by address, and by the reverse-lookup name of the egress address.
        self._client_ids: dict[str, str] = {}
        self._loading: set[str] = set()
        self._changed = asyncio.Event()
        self._turns = itertools.count()
        #: Given a client's ID, returns what creates sockets in the client's network namespace, if that is known.
        self.sockets_in: Callable[[str], NewSocket | None] = lambda _client_id: None

    def update(self, state: OverlayState) -> None:
        """Sets the cluster state from which queries are answered, and wakes the queries that wait. The index of
        names is updated by the next query.
        """
        self._state, self._is_complete, self._is_saved = state, True, False
        self._notify_waiters()

    def use_saved(self, state: OverlayState) -> None:
        """Answers from the state that an earlier daemon has saved, until `update` is called. Does nothing if that
        has happened already.

        A query for a name that the state lacks waits for a newer state, until `stop_waiting` is called.
        """
        if self._state is None:
            self._state, self._is_saved = state, True

    def stop_waiting(self) -> None:
        """Treats the names that the saved state lacks as unknown from now on, as no newer state has come."""
        self._is_complete = self._state is not None
        self._notify_waiters()

    def retry(self) -> None:
        """Tries again to index what could not be indexed, if that is due. It does not wait for the next query."""
        if self._index.is_retry_due:
            self._current()

    def set_client(
        self,
        client_id: str,
        addrs: Iterable[str],
        network_ids: Iterable[str],
        upstreams: Iterable[str] = (),
        egress_addr: str = "",
    ) -> None:
        """Registers a container of this host as a DNS client. ``addrs`` are its addresses on its networks, and
        ``egress_addr`` is its address on the egress bridge.

        Answers with virtual IPs are delayed for a short time, until `tables_loaded` says that these addresses work
        in the container. Names outside the cluster are forwarded to the container's ``upstreams``, or to the
        host's name servers if it has none.
        """
        client = _Client(tuple(addrs), frozenset(network_ids), tuple(upstreams), egress_addr)
        if self._clients.get(client_id) == client:
            return
        loaded = client_id in self._clients and client_id not in self._loading
        self.forget_client(client_id)
        self._clients[client_id] = client
        if not loaded:
            self._loading.add(client_id)
        self._client_ids.update(dict.fromkeys(_keys(client), client_id))
        self._notify_waiters()

    def tables_loaded(self, client_id: str) -> None:
        """Records that the nftables table which translates services' virtual IPs is loaded in a container, so that
        DNS answers with virtual IPs are no longer delayed for that container.
        """
        if client_id in self._loading:
            self._loading.discard(client_id)
            self._notify_waiters()

    def forget_client(self, client_id: str) -> None:
        """Unregisters a container as a DNS client. An address that another container has taken over meanwhile
        stays registered for that container.
        """
        self._loading.discard(client_id)
        client = self._clients.pop(client_id, None)
        if client is None:
            return
        for key in _keys(client):
            if self._client_ids.get(key) == client_id:
                del self._client_ids[key]

    def answer_now(self, query: DnsQuery, source: str) -> bytes | None:
        """Returns the encoded response if the cluster's state answers the query without waiting. Returns None if
        the query has to wait or be forwarded, which `answer` does.
        """
        answer = self._answer(query, source)
        if answer is None or answer.lacks_client or (answer.virtual and self._is_loading(source)):
            return None
        return self._write(query, answer)

    def _answer(self, query: DnsQuery, source: str) -> Answer | None:
        names, networks = self._current(), self._networks_of(source)
        if names is None or networks is None:
            return None
        client = self._client(source)
        try:
            return names.answer(query.labels, query.qtype, networks, client.addrs if client else ())
        except Exception as exc:  # noqa: BLE001 - only this name fails
            services = [FailedObject("service", service_id) for service_id in names.service_ids(query.labels)]
            for failed_object in services or (None,):
                FAILURES.report("overlay.name-answers", exc, failed_object)
            return Answer(rcode=messages.SERVFAIL)

    def _write(self, query: DnsQuery, answer: Answer) -> bytes:
        turn = next(self._turns) if answer.addrs else 0
        return messages.write(query, answer, rotated(answer.addrs, turn))

    async def answer(self, query: DnsQuery, source: str, *, tcp: bool, engine: Upstream | None = None) -> bytes:
        """Returns the encoded response to a query, after waiting for the cluster's state or asking other name
        servers if necessary.

        ``engine`` asks the engine's resolver. It is given for a query that has not passed that resolver yet.
        """
        packet, has_state = None, self._is_complete
        if engine is not None and self._answer(query, source) is None:
            packet = await self._ask_engine(engine, query, source, tcp=tcp)
            may_forward = has_state or not self._ends_in_network_name(query)
            if packet is not None and may_forward and self._has_refused_to_forward(packet, source):
                if query.labels == TEST_LABELS:
                    return response_to_probe(query, self._own_addr)
                packet = None
            # Without a state, a name that the engine does not know may be the cluster's.
            if packet is not None and (has_state or not self._may_be_missing(query, packet)):
                return packet
        needs_state = packet is not None or may_be_ours(query.labels)
        if packet is not None and not self._is_complete:
            await self._wait(lambda: self._is_complete, needs_state=needs_state)
        elif self._must_wait(query, source):
            await self._wait(lambda: not self._must_wait(query, source), needs_state=needs_state)
        answer = self._answer(query, source)
        if answer is not None:
            return self._write(query, answer)
        if not self._is_complete and needs_state:
            return messages.failure(query)  # other servers would answer that there is no such name
        if packet is not None and not self._has_refused_to_forward(packet, source):
            return packet
        return await self._forward(query, source, tcp=tcp)

    async def _ask_engine(self, engine: Upstream, query: DnsQuery, source: str, *, tcp: bool) -> bytes | None:
        """Forwards a query to the Docker Engine's resolver and returns the response, or None if there is none.

        Also returns None for a reverse lookup of, or an answer with, a container's address on the egress bridge.
        Containers of all networks are on that bridge, but cannot reach each other there. The same holds for an
        answer with another project's container on an isolated network, which the engine knows if it is local.
        """
        if ".".join(query.labels) in self._client_ids:
            return None
        packet = await engine.ask(query, tcp=tcp)
        addrs = messages.addresses_in(packet) if packet is not None else ()
        is_egress = any((client := self._client(addr)) and client.egress_addr == addr for addr in addrs)
        return None if is_egress or self._hides_any(addrs, source) else packet

    def _hides_any(self, addrs: Iterable[str], source: str) -> bool:
        names, client = self._current(), self._client(source)
        if names is None or client is None:
            return False
        return any(names.hides(addr, client.networks, client.addrs) for addr in addrs)

    def _has_refused_to_forward(self, packet: bytes, source: str) -> bool:
        """Returns whether the engine's response ``packet`` is a failure for a client on internal networks only.

        Some engines forward no query of such a container, not even to this resolver. That was the first fix of
        CVE-2024-29018, which 25.0.5, 26.0 and Debian 12's 20.10 have. The container's own name servers have then
        not been asked yet.
        """
        client = self._client(source)
        return client is not None and not client.egress_addr and messages.rcode_of(packet) == messages.SERVFAIL

    def _may_be_missing(self, query: DnsQuery, packet: bytes) -> bool:
        """Returns whether the engine's response ``packet`` is negative for a name that could be the cluster's. It
        may then be negative only because the cluster's state is not known yet.
        """
        if may_be_ours(query.labels):
            return not messages.has_records(packet)
        return messages.rcode_of(packet) in (NXDOMAIN, messages.SERVFAIL) and self._ends_in_network_name(query)

    def _ends_in_network_name(self, query: DnsQuery) -> bool:
        endings = tuple(f".{network.name.lower()}" for network in self._attached())
        return ".".join(query.labels).endswith(endings)

    async def _forward(self, query: DnsQuery, source: str, *, tcp: bool) -> bytes:
        client = self._client(source)
        is_internal = client is not None and self._has_only_internal_networks(client)
        if not is_internal and self._may_come_from_internal_network(source):
            # The engine asks again by the default route, if the container has one.
            return messages.failure(query)
        servers = []
        if client is not None:
            networks, addrs = self._known_networks(client), client.upstreams
            if self._would_leak(query, client):
                addrs = tuple(addr for addr in addrs if is_encrypted(addr, networks))
                if not addrs:
                    return self._write(query, Answer(rcode=NXDOMAIN))
            in_container = self.sockets_in(self._client_ids.get(source, source)) if addrs else None
            servers = [way_to(addr, networks, in_container) for addr in addrs]
        if is_internal:
            servers = only_from_container(servers)
            if not servers:
                return messages.failure(query)
        self._metrics.forwarded.inc()
        packet = await self._upstream.ask(query, tcp=tcp, servers=servers)
        if packet is None:
            self._metrics.unanswered.inc()
            return messages.failure(query)
        return packet

    def _internal_subnets(self) -> dict[str, str]:
        """Returns the subnets of the internal networks, by network ID."""
        known = self._state.networks.values() if self._state is not None else ()
        networks: list[NetworkEntry | LocalNetwork] = [*known, *self._attached()]
        return {network.network_id: network.subnet for network in networks if network.internal}

    def _has_only_internal_networks(self, client: _Client) -> bool:
        if client.egress_addr or not client.networks:
            return False
        return client.networks <= self._internal_subnets().keys()

    def _may_come_from_internal_network(self, source: str) -> bool:
        """Returns whether ``source`` is an address on an internal network, or nothing is known yet to rule that
        out. The address counts and not its client, because a container can forge a neighbour's address.
        """
        try:
            addr = ipaddress.ip_address(source)
        except ValueError:
            return False  # The source is a client's ID.
        if self._is_unplaced(source):
            return True
        return any(addr in ipaddress.ip_network(subnet) for subnet in self._internal_subnets().values())

    def _is_unplaced(self, source: str) -> bool:
        """Returns whether nothing tells yet on which network ``source`` is: there is no state, no client has the
        address, and the agent has not attached this host to its networks.
        """
        return self._state is None and self._networks_of(source) is None and not list(self._attached())

    def _known_networks(self, client: _Client) -> list[NetworkEntry]:
        known = self._state.networks if self._state is not None else {}
        return [known[network_id] for network_id in client.networks if network_id in known]

    def _would_leak(self, query: DnsQuery, client: _Client) -> bool:
        """Returns whether forwarding the query would reveal a service's name in clear text: the client is on an
        encrypted network, and the name looks like that of a service which does not exist, or not yet. Queries
        about a zone, such as for NS or SOA records, do not count.
        """
        if query.qtype in _ZONE_TYPES:
            return False
        networks = self._known_networks(client)
        if not any(network.transport is NetworkTransport.ENCRYPTED for network in networks):
            return False
        # A network may be named like a top-level domain, but none of those has an underscore, as a stack's has.
        endings = tuple(f".{network.name.lower()}" for network in networks if "_" in network.name)
        return may_be_ours(query.labels) or ".".join(query.labels).endswith(endings)

    def _must_wait(self, query: DnsQuery, source: str) -> bool:
        """Returns whether the query should wait, because its answer may depend on something that is not known yet:
        the cluster's state, which container asks, its stack, or whether its virtual IPs work.
        """
        names = self._current()
        if self._is_unplaced(source):
            return True
        if self._networks_of(source) is None and any(client.upstreams for client in self._clients.values()):
            return True  # it may have name servers of its own
        if names is None or not (self._is_complete or names.concerns(query.labels)):
            return may_be_ours(query.labels)
        client = self._client(source)
        answer = self._answer(query, source)
        if client and names.lacks_client(client.networks, client.addrs) and answer is None:
            return names.concerns(query.labels)
        if answer is not None and answer.lacks_client:
            return True
        if self._is_loading(source):
            return answer is not None and answer.virtual
        return self._networks_of(source) is None and names.concerns(query.labels)

    async def _wait(self, is_ready: Callable[[], bool], *, needs_state: bool) -> None:
        """Delays a DNS query until ``is_ready`` returns true, but by default for one second at most.

        While the cluster's state is not known yet, the limit is three times as long, or four times if
        ``needs_state`` says that the query can only fail without that state.
        """
        self._metrics.held.inc()
        first_factor = _NEEDS_STATE_FACTOR if needs_state else _FIRST_STATE_FACTOR
        try:
            async with asyncio.timeout(self._hold_s * (1 if self._is_complete else first_factor)):
                while not is_ready():
                    await self._changed.wait()
        except TimeoutError:
            return

    def _current(self) -> ClusterNames | None:
        return None if self._state is None else self._index.of(self._state)

    def _client(self, source: str) -> _Client | None:
        return self._clients.get(self._client_ids.get(source, source))

    def _is_loading(self, source: str) -> bool:
        # No table is loaded from a saved state. Running containers still have the earlier daemon's tables.
        return not self._is_saved and self._client_ids.get(source, source) in self._loading

    def _networks_of(self, source: str) -> frozenset[str] | None:
        """Returns the IDs of the networks of the client ``source``, or None if the client is not known. The host
        itself is on no network.
        """
        if (client := self._client(source)) is not None:
            return client.networks
        return frozenset() if source == self._own_addr else None

    def _notify_waiters(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _keys(client: _Client) -> tuple[str, ...]:
    if not client.egress_addr:
        return client.addrs
    return *client.addrs, client.egress_addr, ipaddress.ip_address(client.egress_addr).reverse_pointer
