"""Watches the desired state in etcd, and feeds it to this host's data plane."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.runtime.clock import Clock, SystemClock
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.etcd.channel import EtcdTLS, Identity
from pyswarm.overlay.etcd.client import EtcdClient, Listing
from pyswarm.overlay.etcd.codec import PREFIX, KeyLayout, Mirror
from pyswarm.overlay.etcd.follow import follow
from pyswarm.overlay.etcd.model import OverlayState

log = get_logger("etcd")
# Changes come in bursts: a transaction of the leader has up to 100 entries, and a rollout takes many. Waiting this
# long combines a burst into one snapshot, and is short compared with the start of a container.
_COALESCE_S = 0.02


class EtcdMetrics:
    """The watcher's Prometheus metrics."""

    def __init__(self, collectors: CollectorRegistry) -> None:
        self.connected = Gauge("pyswarm_etcd_connected", "1 while this host watches etcd", registry=collectors)
        self.revision = Gauge("pyswarm_etcd_revision", "etcd revision last seen", registry=collectors)
        self.resyncs = Counter("pyswarm_etcd_resyncs", "Full reads of the state in etcd", registry=collectors)
        self.invalid = Gauge("pyswarm_etcd_invalid_values", "Values that cannot be decoded", registry=collectors)


class EtcdWatcher:
    """Watches the overlay's keys in etcd, and calls ``on_state`` with the whole desired state after each burst of
    changes. It closes ``client`` when it stops.

    ``on_state`` is not called while etcd is unreachable or is being refilled after a wipe, so the last state stays
    in effect. Nor is it called for a state that equals the last state delivered.
    """

    def __init__(
        self,
        client: EtcdClient,
        on_state: Callable[[OverlayState], None],
        *,
        prefix: str = PREFIX,
        clock: Clock | None = None,
        collectors: CollectorRegistry | None = None,
    ) -> None:
        self._client = client
        self._on_state = on_state
        self._keys = KeyLayout(prefix)
        self._clock: Clock = clock or SystemClock()
        self._metrics = EtcdMetrics(collectors or CollectorRegistry())
        self._mirror = Mirror(self._keys)
        self._delivered: OverlayState | None = None
        self._dirty = asyncio.Event()
        self._tasks = TaskGroupOwner("overlay")

    def start(self) -> None:
        """Starts the background tasks that watch etcd and deliver its state."""
        self._tasks.keep(self._follow, "etcd-watch")
        self._tasks.keep(self._deliver, "etcd-delivery")

    async def stop(self) -> None:
        """Stops watching and closes the connections."""
        await self._tasks.stop()
        await self._client.close()

    def set_endpoints(self, endpoints: Sequence[str]) -> None:
        """Switches the watch to these etcd endpoints, in the background. With an empty list, the last known state
        stays in effect.
        """
        self._tasks.spawn(self._client.set_endpoints(endpoints), "endpoints")

    def set_identity(self, identity: Identity) -> None:
        """Makes the etcd client reconnect with this node's renewed certificate, in the background."""
        self._tasks.spawn(self._client.set_tls(EtcdTLS.of_identity(identity)), "identity")

    async def _follow(self) -> None:
        """Watches the overlay's keys in etcd, and applies each change to this host's in-memory copy of them, until
        it is cancelled.
        """
        async with aclosing(
            follow(self._client, self._keys.root, self._clock, self._metrics.connected.set)
        ) as steps:
            async for step in steps:
                if isinstance(step, Listing):
                    self._metrics.resyncs.inc()
                    self._mirror.load((kv.key, kv.value) for kv in step.kvs)
                    self._dirty.set()
                else:
                    for change in step.changes:
                        if self._mirror.apply(change.key, change.value):
                            self._dirty.set()
                self._metrics.revision.set(step.revision)
                self._metrics.invalid.set(self._mirror.invalid_total)

    async def _deliver(self) -> None:
        """Calls ``on_state`` with the desired state after each burst of changes in etcd, until it is cancelled. It
        skips a state that equals the last one, and any state while the leader is still filling an empty etcd.
        """
        while True:
            await self._dirty.wait()
            await self._clock.sleep(_COALESCE_S)
            self._dirty.clear()
            if not self._mirror.complete:
                log.info("etcd is being filled; keeping the last known state")
                continue
            try:
                if (state := self._mirror.snapshot()) != self._delivered:
                    self._delivered = None
                    self._on_state(state)
                    self._delivered = state
            except BaseException:
                self._dirty.set()  # The state is still to be delivered.
                raise
