"""Answers questions: the cluster's names according to who asks, everything else by asking the host's name
servers."""

import asyncio
import itertools
from collections.abc import Callable, Iterable

from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import Answer, ClusterNames, may_be_ours, rotated
from pyswarm.overlay.dns.messages import DnsQuestion
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import OverlayState

#: How long a question waits. A container's first may come before the agent has its address from the engine, and
#: before its virtual IPs work.
HOLD_S = 1.0

#: The addresses that a container asks from, its networks, and its name servers outside the cluster.
Client = tuple[tuple[str, ...], frozenset[str], tuple[str, ...]]


class Resolver:
    """Knows the names, the containers that ask, and the name servers to ask for the rest."""

    def __init__(self, upstream: Upstream, metrics: DnsMetrics, *, own_addr: str, hold_s: float = HOLD_S) -> None:
        self._upstream = upstream
        self._metrics = metrics
        self._own_addr = own_addr
        self._hold_s = hold_s
        self._state: OverlayState | None = None
        self._names = ClusterNames()
        self._clients: dict[str, Client] = {}
        self._networks_of: dict[str, tuple[str, frozenset[str]]] = {}
        self._loading: set[str] = set()
        self._news = asyncio.Event()
        self._turns = itertools.count()

    def update(self, state: OverlayState) -> None:
        """Takes the newest state; the names follow when somebody asks."""
        self._state = state
        self._tell()

    def set_client(
        self, client_id: str, addrs: Iterable[str], network_ids: Iterable[str], upstreams: Iterable[str] = ()
    ) -> None:
        """Registers a container of this host, with the addresses it asks from and its networks. It gets no virtual
        IPs until ``tables_loaded`` says that they work. Other names are asked of its ``upstreams``, or of the
        host's name servers if it has none."""
        client = (tuple(addrs), frozenset(network_ids), tuple(upstreams))
        if self._clients.get(client_id) == client:
            return
        loaded = client_id in self._clients and client_id not in self._loading
        self.forget_client(client_id)
        self._clients[client_id] = client
        if not loaded:
            self._loading.add(client_id)
        for addr in client[0]:
            self._networks_of[addr] = (client_id, client[1])
        self._tell()

    def tables_loaded(self, client_id: str) -> None:
        """The container's virtual IPs work from now on."""
        if client_id in self._loading:
            self._loading.discard(client_id)
            self._tell()

    def forget_client(self, client_id: str) -> None:
        """Removes a container. An address that another one has by now stays registered for that one."""
        self._loading.discard(client_id)
        addrs, _, _ = self._clients.pop(client_id, ((), frozenset(), ()))
        for addr in addrs:
            if self._networks_of.get(addr, ("",))[0] == client_id:
                del self._networks_of[addr]

    def answer_now(self, question: DnsQuestion, source: str) -> bytes | None:
        """Returns the answer if the cluster has it and nothing has to be waited for."""
        answer = self._answer(question, source)
        if answer is None or (answer.virtual and self._is_loading(source)):
            return None
        return self._write(question, answer)

    def _answer(self, question: DnsQuestion, source: str) -> Answer | None:
        names, networks = self._current(), self._scope(source)
        if names is None or networks is None:
            return None
        known = self._networks_of.get(source)
        own_addrs = () if known is None else self._clients[known[0]][0]
        return names.answer(question.labels, question.qtype, networks, own_addrs)

    def _write(self, question: DnsQuestion, answer: Answer) -> bytes:
        turn = next(self._turns) if answer.addrs else 0
        return messages.write(question, answer, rotated(answer.addrs, turn))

    async def answer(self, question: DnsQuestion, source: str, *, tcp: bool) -> bytes:
        """Returns the answer, after waiting or asking other name servers if necessary."""
        if self._unsure(question, source):
            await self._wait(lambda: not self._unsure(question, source))
        answer = self._answer(question, source)
        if answer is not None:
            return self._write(question, answer)
        if self._state is None and may_be_ours(question.labels):
            return messages.failure(question)  # other servers would answer that there is no such name
        self._metrics.forwarded.inc()
        packet: bytes | None = await self._upstream.ask(question, tcp=tcp, servers=self._upstreams_of(source))
        if packet is None:
            self._metrics.unanswered.inc()
            return messages.failure(question)
        return packet

    def _unsure(self, question: DnsQuestion, source: str) -> bool:
        """Whether it is not known yet what this asker may see."""
        names = self._current()
        if self._scope(source) is None and any(upstreams for _, _, upstreams in self._clients.values()):
            return True  # it may have name servers of its own
        if names is None:
            return may_be_ours(question.labels)
        if self._is_loading(source):
            answer = self._answer(question, source)
            return answer is not None and answer.virtual
        return self._scope(source) is None and names.concerns(question.labels)

    async def _wait(self, sure: Callable[[], bool]) -> None:
        self._metrics.held.inc()
        try:
            async with asyncio.timeout(self._hold_s):
                while not sure():
                    await self._news.wait()
        except TimeoutError:
            return

    def _current(self) -> ClusterNames | None:
        if self._state is None:
            return None
        self._names.follow(self._state)
        return self._names

    def _is_loading(self, source: str) -> bool:
        known = self._networks_of.get(source)
        return known is not None and known[0] in self._loading

    def _scope(self, source: str) -> frozenset[str] | None:
        """Returns the asker's networks; None when they are not known. The host itself is on none."""
        known = self._networks_of.get(source)
        if known is not None:
            return known[1]
        return frozenset() if source == self._own_addr else None

    def _upstreams_of(self, source: str) -> tuple[str, ...]:
        """Returns the asker's own name servers; none if the host's are to be asked."""
        known = self._networks_of.get(source)
        return () if known is None else self._clients[known[0]][2]

    def _tell(self) -> None:
        self._news.set()
        self._news = asyncio.Event()
