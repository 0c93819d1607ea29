"""Checks whether containers on other hosts can be reached on the networks that they share with this host's."""

import asyncio
import random
from collections.abc import Callable, Collection, Iterable

from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import UnreachableContainer
from pyswarm.overlay.checks.paths import ContainerPath, paths, sample, unanswered
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.linux.arp import ask
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.types.network import ArpRequest, LocalNetwork

log = get_logger("overlay")

#: The most containers that one host probes during ``network check``. Each host draws its own random sample, so the
#: hosts together cover more.
MAX_ASKED = 2000
#: The most containers that one host probes in each of its regular rounds.
MAX_WATCHED = 200
TIMEOUT_S = 1.5


class PathCheck:
    """Probes containers on other hosts with ARP requests, over the networks that they share with this host's
    containers.

    ``state`` returns the newest desired state, and ``attached`` the networks that this host is attached to.
    ``put`` sends the requests, waits up to the given seconds for the answers, and returns the requests that were
    answered.
    """

    def __init__(
        self,
        *,
        node_id: str,
        underlay_addr: str,
        transports: Callable[[], Transports],
        metrics: OverlayMetrics,
        state: Callable[[], OverlayState | None],
        attached: Callable[[], Iterable[LocalNetwork]],
        put: Callable[[Collection[ArpRequest], float], Collection[ArpRequest]] = ask,
    ) -> None:
        self._node_id = node_id
        self._underlay_addr = underlay_addr
        self._transports = transports
        self._metrics = metrics
        self._state = state
        self._attached = attached
        self._put = put
        self._lost: set[UnreachableContainer] = set()
        self._silent_ids: set[str] = set()

    def move(self, underlay_addr: str) -> None:
        """Uses this host's new data-path address for later probes."""
        self._underlay_addr = underlay_addr

    async def check(
        self, hosts: Collection[str], networks: Collection[str] = ()
    ) -> tuple[int, tuple[UnreachableContainer, ...]]:
        """Probes containers on ``hosts`` (node IDs). Returns how many were probed, and which did not answer.

        ``networks`` are the IDs of the networks to check; empty means all. Raises OverlayError.
        """
        wanted = [n for n in self._attached() if not networks or n.network_id in networks]
        asked, silent = await self._ask(wanted, hosts, MAX_ASKED, own=True)
        return len(asked), silent

    async def watch(self, hosts: Collection[str]) -> set[str]:
        """Probes a sample of the services' tasks on ``hosts`` once, including the tasks that were silent the last
        time. Returns the IDs of the tasks that do not answer, and reports these in the log and the metrics.

        Standalone containers are left out: they may be stopped, which only their host knows.
        """
        try:
            asked, silent = await self._ask(self._attached(), hosts, MAX_WATCHED, own=False)
        except OverlayError as exc:
            log.warning("cannot probe containers on other hosts", reason=str(exc))
            return set()
        for container in set(silent) - self._lost:
            log.warning(
                "a container of another host does not answer on a network",
                network=container.network,
                container=container.name,
                addr=container.addr,
                host=self._hostname(container.node_id),
            )
        self._lost = set(silent)
        self._metrics.containers_asked.set(len(asked))
        self._metrics.containers_silent.set(len(silent))
        places = {(container.network, container.addr) for container in silent}
        self._silent_ids = {p.endpoint.endpoint_id for p in asked if (p.network.name, p.endpoint.addr) in places}
        return self._silent_ids

    async def _ask(
        self, networks: Iterable[LocalNetwork], hosts: Collection[str], limit: int, *, own: bool
    ) -> tuple[list[ContainerPath], tuple[UnreachableContainer, ...]]:
        """Sends ARP requests to at most ``limit`` containers on ``hosts`` (node IDs), and returns which were
        asked and which did not answer. Standalone containers are included only with ``own``.
        """
        state = self._state()
        if state is None or not hosts:
            return [], ()
        networks, rng = tuple(networks), random.Random()  # noqa: S311 - which are asked is no secret

        def choose() -> list[ContainerPath]:
            found = paths(state, networks, self._node_id, self._underlay_addr, hosts, self._transports())
            wanted = (path for path in found if own or path.endpoint.service_id)
            return sample(wanted, limit, rng, self._silent_ids)

        chosen = await asyncio.to_thread(choose)
        answered = await asyncio.to_thread(self._put, [path.request for path in chosen], TIMEOUT_S)
        return chosen, tuple(unanswered(chosen, answered, self._state() or state))

    def _hostname(self, node_id: str) -> str:
        state = self._state()
        return state.nodes[node_id].hostname if state is not None and node_id in state.nodes else node_id
