"""A watch that never ends: it lists all keys, watches them, and resumes on another endpoint when one fails.

    listing -> changes -> (endpoint lost: watch from the last revision + 1 elsewhere) -> changes -> ...
            -> (history compacted, or another etcd cluster behind the address) -> listing -> ...

A wiped etcd starts again at revision 1, and would keep a watch "from revision 5000" waiting in silence. It is
recognized by the cluster's id, which each response carries, and, for a lone member that lost its data, by the
revision.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing

from pyswarm.common.runtime.backoff import Backoff
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.etcd.client import EtcdClient, Listing, WatchBatch
from pyswarm.overlay.etcd.errors import EtcdCompacted, EtcdError, EtcdUnavailable

log = get_logger("etcd")
_RETRY_FIRST_S, _RETRY_LONGEST_S = 0.1, 2.0


async def follow(
    client: EtcdClient, prefix: bytes, clock: Clock, on_link: Callable[[bool], None]
) -> AsyncGenerator[Listing | WatchBatch, None]:
    """Yields all etcd keys under ``prefix`` and then their changes, for ever, and reconnects after errors. A
    Listing replaces all that came before, and a WatchBatch has changes to it.

    ``on_link`` is called with True when a watch is established, and with False when it is lost.
    """
    position: tuple[int, int] | None = None  # (cluster, last revision seen)
    backoff = Backoff(_RETRY_FIRST_S, _RETRY_LONGEST_S)
    connected = False
    while True:
        try:
            if position is None:
                listing = await client.list(prefix)
                position = (listing.cluster_id, listing.revision)
                yield listing
            async with aclosing(client.watch(prefix, position[1] + 1)) as batches:
                async for batch in batches:
                    if batch.cluster_id != position[0]:
                        raise EtcdCompacted("another etcd cluster answers now")
                    if batch.store_revision < position[1]:
                        raise EtcdCompacted("etcd is behind the revision that it reported before")
                    position = (position[0], max(position[1], batch.revision))
                    backoff.reset()
                    if not connected:
                        connected = True
                        on_link(True)
                    if batch.changes:
                        yield batch
        except EtcdCompacted as exc:
            log.info("reading all of etcd again", reason=str(exc))
            position = None
            if not connected:
                backoff.reset()  # etcd is back, so the waits for the lost connection are over
        except EtcdError as exc:
            if not connected and not isinstance(exc, EtcdUnavailable):
                # A node that just joined is refused until the leader has given it an etcd user, a second or so.
                log.info("etcd does not admit this node yet", reason=str(exc))
            if connected:
                log.warning("connection to etcd lost; keeping the last known state", reason=str(exc))
                connected = False
                on_link(False)
        await clock.sleep(backoff.next_s())
