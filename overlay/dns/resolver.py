"""Answers queries: the cluster's names according to who asks, and all others by forwarding them.

A query from a container's namespace is forwarded to the engine's resolver there, which knows the engine's own
networks. The engine forwards the rest to this resolver's address on the host, and from there it goes to the
host's name servers.
"""

import asyncio
import ipaddress
import itertools
from collections.abc import Callable, Iterable
from typing import NamedTuple

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import NXDOMAIN, Answer, ClusterNames, may_be_ours, rotated
from pyswarm.overlay.dns.messages import DnsQuery
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import OverlayState

#: How long a question waits. A container's first may come before the agent has its address from the engine, and
#: before its virtual IPs work.
HOLD_S = 1.0
#: The daemon's first state takes longer, as a manager has to start etcd. The engine waits four seconds, and a
#: query that can be forwarded needs some of them for that.
_FIRST_STATE_FACTOR = 3
#: One that can only fail waits all four: its client may have repeated it, and takes the error for both attempts.
_NEEDS_STATE_FACTOR = 4
#: NS, SOA, DS and DNSKEY, which resolvers ask of top-level domains.
_ZONE_TYPES = (2, 6, 43, 48)


class _Client(NamedTuple):
    """A container: the addresses that it asks from, its networks, and its name servers outside the cluster."""

    addrs: tuple[str, ...]
    networks: frozenset[str]
    upstreams: tuple[str, ...]
    egress_addr: str


class Resolver:
    """Knows the names, the containers that ask, and the name servers to ask for the rest. A query's ``source`` is
    the address that it comes from, or a client's id. ``network_names`` returns those of this host's networks."""

    def __init__(
        self,
        upstream: Upstream,
        metrics: DnsMetrics,
        *,
        own_addr: str,
        hold_s: float = HOLD_S,
        network_names: Callable[[], Iterable[str]] = tuple,
    ) -> None:
        self._upstream = upstream
        self._metrics = metrics
        self._own_addr = own_addr
        self._hold_s = hold_s
        self._network_names = network_names
        self._state: OverlayState | None = None
        self._names = ClusterNames()
        self._clients: dict[str, _Client] = {}
        self._client_ids: dict[str, str] = {}  # by address, and by the name of a reverse lookup of the egress one
        self._loading: set[str] = set()
        self._changed = asyncio.Event()
        self._turns = itertools.count()

    def update(self, state: OverlayState) -> None:
        """Takes the newest state; the names follow when somebody asks."""
        self._state = state
        self._tell()

    def set_client(
        self,
        client_id: str,
        addrs: Iterable[str],
        network_ids: Iterable[str],
        upstreams: Iterable[str] = (),
        egress_addr: str = "",
    ) -> None:
        """Registers a container of this host, with its addresses on its networks and on the egress bridge. It gets
        no virtual IPs until ``tables_loaded`` says that they work. Other names are asked of its ``upstreams``, or
        of the host's name servers if it has none."""
        client = _Client(tuple(addrs), frozenset(network_ids), tuple(upstreams), egress_addr)
        if self._clients.get(client_id) == client:
            return
        loaded = client_id in self._clients and client_id not in self._loading
        self.forget_client(client_id)
        self._clients[client_id] = client
        if not loaded:
            self._loading.add(client_id)
        self._client_ids.update(dict.fromkeys(_keys(client), client_id))
        self._tell()

    def tables_loaded(self, client_id: str) -> None:
        """The container's virtual IPs work from now on."""
        if client_id in self._loading:
            self._loading.discard(client_id)
            self._tell()

    def forget_client(self, client_id: str) -> None:
        """Removes a container. An address that another one has by now stays registered for that one."""
        self._loading.discard(client_id)
        client = self._clients.pop(client_id, None)
        for key in _keys(client) if client is not None else ():
            if self._client_ids.get(key) == client_id:
                del self._client_ids[key]

    def answer_now(self, query: DnsQuery, source: str) -> bytes | None:
        """Returns the answer if the cluster has it and nothing has to be waited for."""
        answer = self._answer(query, source)
        if answer is None or (answer.virtual and self._is_loading(source)):
            return None
        return self._write(query, answer)

    def _answer(self, query: DnsQuery, source: str) -> Answer | None:
        names, networks = self._current(), self._scope(source)
        if names is None or networks is None:
            return None
        client = self._client(source)
        return names.answer(query.labels, query.qtype, networks, client.addrs if client else ())

    def _write(self, query: DnsQuery, answer: Answer) -> bytes:
        turn = next(self._turns) if answer.addrs else 0
        return messages.write(query, answer, rotated(answer.addrs, turn))

    async def answer(self, query: DnsQuery, source: str, *, tcp: bool, engine: Upstream | None = None) -> bytes:
        """Returns the answer, after waiting or asking other name servers if necessary. ``engine`` asks the
        engine's resolver, for a query that has not passed it."""
        packet, has_state = None, self._state is not None
        if engine is not None and self._answer(query, source) is None:
            packet = await self._ask_engine(engine, query, tcp=tcp)
            # Without a state, a name that the engine does not know may be the cluster's.
            if packet is not None and (has_state or not self._may_be_missing(query, packet)):
                return packet
        needs_state = packet is not None or may_be_ours(query.labels)
        if packet is not None and self._state is None:
            await self._wait(lambda: self._state is not None, needs_state=needs_state)
        elif self._unsure(query, source):
            await self._wait(lambda: not self._unsure(query, source), needs_state=needs_state)
        answer = self._answer(query, source)
        if answer is not None:
            return self._write(query, answer)
        if self._state is None and needs_state:
            return messages.failure(query)  # other servers would answer that there is no such name
        return packet or await self._forward(query, source, tcp=tcp)

    async def _ask_engine(self, engine: Upstream, query: DnsQuery, *, tcp: bool) -> bytes | None:
        """Returns the engine's response. Returns None if there is none, and in place of what the engine knows of
        the egress bridge: containers of all networks are on it, but none reaches another there."""
        if ".".join(query.labels) in self._client_ids:
            return None
        packet = await engine.ask(query, tcp=tcp)
        addrs = messages.addresses_in(packet) if packet is not None else ()
        is_egress = any((client := self._client(addr)) and client.egress_addr == addr for addr in addrs)
        return None if is_egress else packet

    def _may_be_missing(self, query: DnsQuery, packet: bytes) -> bool:
        """Whether a response may be negative only because the cluster's names are not known yet."""
        if may_be_ours(query.labels):
            return not messages.has_records(packet)
        endings = tuple(f".{name.lower()}" for name in self._network_names())
        return messages.rcode_of(packet) == NXDOMAIN and ".".join(query.labels).endswith(endings)

    async def _forward(self, query: DnsQuery, source: str, *, tcp: bool) -> bytes:
        client = self._client(source)
        if client is not None and self._would_leak(query, client):
            return self._write(query, Answer(rcode=NXDOMAIN))
        self._metrics.forwarded.inc()
        packet = await self._upstream.ask(query, tcp=tcp, servers=client.upstreams if client else ())
        if packet is None:
            self._metrics.unanswered.inc()
            return messages.failure(query)
        return packet

    def _would_leak(self, query: DnsQuery, client: _Client) -> bool:
        """Whether a container on an encrypted network asks for what looks like a service that does not exist, or
        not yet. The query would show its name on the wire."""
        if self._state is None or query.qtype in _ZONE_TYPES:
            return False
        networks = [network for each in client.networks if (network := self._state.networks.get(each))]
        if not any(network.transport is NetworkTransport.ENCRYPTED for network in networks):
            return False
        # A network may be named like a top-level domain, but none of those has an underscore, as a stack's has.
        endings = tuple(f".{network.name.lower()}" for network in networks if "_" in network.name)
        return may_be_ours(query.labels) or ".".join(query.labels).endswith(endings)

    def _unsure(self, query: DnsQuery, source: str) -> bool:
        """Whether it is not known yet what this asker may see."""
        names = self._current()
        if self._scope(source) is None and any(client.upstreams for client in self._clients.values()):
            return True  # it may have name servers of its own
        if names is None:
            return may_be_ours(query.labels)
        if self._is_loading(source):
            answer = self._answer(query, source)
            return answer is not None and answer.virtual
        return self._scope(source) is None and names.concerns(query.labels)

    async def _wait(self, sure: Callable[[], bool], *, needs_state: bool) -> None:
        self._metrics.held.inc()
        first_factor = _NEEDS_STATE_FACTOR if needs_state else _FIRST_STATE_FACTOR
        try:
            async with asyncio.timeout(self._hold_s * (first_factor if self._state is None else 1)):
                while not sure():
                    await self._changed.wait()
        except TimeoutError:
            return

    def _current(self) -> ClusterNames | None:
        if self._state is None:
            return None
        self._names.follow(self._state)
        return self._names

    def _client(self, source: str) -> _Client | None:
        return self._clients.get(self._client_ids.get(source, source))

    def _is_loading(self, source: str) -> bool:
        return self._client_ids.get(source, source) in self._loading

    def _scope(self, source: str) -> frozenset[str] | None:
        """Returns the asker's networks; None when they are not known. The host itself is on none."""
        if (client := self._client(source)) is not None:
            return client.networks
        return frozenset() if source == self._own_addr else None

    def _tell(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


def _keys(client: _Client) -> tuple[str, ...]:
    if not client.egress_addr:
        return client.addrs
    return *client.addrs, client.egress_addr, ipaddress.ip_address(client.egress_addr).reverse_pointer
