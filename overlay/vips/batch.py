"""Changes the tables of a batch of containers, and forgets their stale flows. Blocking, for one worker thread."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from typing import Generic, TypeVar

import msgspec

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace, NamespaceGone
from pyswarm.overlay.vips.plan import VipTable, gone, withdrawn

log = get_logger("vips")
T = TypeVar("T")

NO_FLOWS: tuple[frozenset[str], frozenset[str]] = frozenset(), frozenset()


class ClientContainer(msgspec.Struct):
    """A container. ``known``: ``have`` is what its table holds (None: it has no table); ``quiet_at``: see
    ``Namespace.forget_stale``; ``stale``: virtual IPs, and addresses of ended tasks, whose flows could not be
    forgotten yet; ``away``: the tasks of lost hosts that have been put there."""

    addrs: frozenset[str]
    networks: frozenset[str]
    pid: int
    namespace: Namespace | None = None
    known: bool = False
    have: VipTable | None = None
    quiet_at: int | None = None
    stale: tuple[frozenset[str], frozenset[str]] = NO_FLOWS
    away: frozenset[tuple[str, str]] = frozenset()
    complaint: str = ""

    @property
    def exists(self) -> bool:
        """Whether there is a namespace that can have a table."""
        return self.pid > 0 or self.namespace is not None

    @property
    def is_settled(self) -> bool:
        """Whether its table need not be read, and no flows are left to forget."""
        return self.known and self.stale == NO_FLOWS


class PairCache(Generic[T]):
    """Caches what a function finds for two tables, as many containers have the same ones. Tables are compared by
    identity."""

    def __init__(self, find: Callable[[VipTable, VipTable], T]) -> None:
        self._find = find
        self._found: dict[tuple[int, int], tuple[VipTable, VipTable, T]] = {}

    def __call__(self, have: VipTable, want: VipTable) -> T:
        key = id(have), id(want)
        if key not in self._found:
            self._found[key] = have, want, self._find(have, want)
        return self._found[key][2]


class TableJob(msgspec.Struct):
    """One container's turn: what is to be done, and the result. ``recreated``: its table is new; ``withdrawn``:
    its virtual IPs that have lost a task; ``lost``: addresses of such tasks that have ended; ``doubts``: see
    `VipService`."""

    client_id: str
    client: ClientContainer
    want: VipTable
    doubts: int
    namespace: Namespace | None = None
    have: VipTable | None = None
    quiet_at: int | None = None
    recreated: bool = False
    withdrawn: frozenset[str] = frozenset()
    lost: frozenset[str] = frozenset()
    repaired: bool = False
    seen: VipTable | None = None
    error: str = ""
    flows_error: str = ""


def carry_out(
    batch: Sequence[TableJob], there: frozenset[str], closing: ExitStack, settle: Callable[[str], None]
) -> None:
    """Changes every table of a batch, then forgets the flows that the changes make stale. Runs in the worker
    thread. ``there`` are the addresses of all tasks that run or are ending; ``settle`` waits for what is being
    loaded for the start of a container."""
    changes = VipMessages()
    losses = PairCache(lambda have, want: (withdrawn(have, want), gone(have, want, there)))
    for job in batch:
        job.namespace, job.have, job.quiet_at = job.client.namespace, job.client.have, job.client.quiet_at
        if job.namespace is None:
            settle(job.client_id)
        try:
            _bring(job, changes, losses, closing)
        except NamespaceGone:
            job.have = job.want  # the container's end will be reported; nothing is left to do here
        except OverlayError as exc:
            job.have, job.error = None, str(exc)
        except Exception as exc:
            # A container's root may put anything into its namespace, which must not affect the other containers.
            log.exception("a container's virtual IPs cannot be read", task=job.client_id)
            job.have, job.error = None, f"unexpected: {exc!r}"[:200]
    for job in batch:
        try:
            _forget_flows(job, closing)
        except NamespaceGone:
            continue
        except OverlayError as exc:
            job.flows_error = str(exc)


def _bring(
    job: TableJob,
    changes: VipMessages,
    losses: PairCache[tuple[frozenset[str], frozenset[str]]],
    closing: ExitStack,
) -> None:
    client = job.client
    if job.namespace is None:
        job.namespace = Namespace.of_process(client.pid, client.addrs)
    if not client.known and not (client.have is not None and job.namespace.still_holds(client.have)):
        seen = job.namespace.read()
        job.repaired = client.have is not None and not client.complaint and seen != client.have
        job.have = job.seen = seen
    job.withdrawn, job.lost = client.stale
    if (job.have or {}) != job.want or job.namespace.is_misshapen:
        withdrawn_vips, lost = losses(job.have or {}, job.want)
        job.withdrawn, job.lost = job.withdrawn | withdrawn_vips, job.lost | lost
        job.recreated = job.namespace.bring(job.want, job.have, changes, closing)
        # Then the table was not as it was left: somebody else has changed it.
        job.repaired |= job.recreated and job.have is not None and not client.complaint
        job.have = job.want


def _forget_flows(job: TableJob, closing: ExitStack) -> None:
    if job.namespace is None or job.error:
        return
    if job.recreated:
        job.quiet_at = None
        job.namespace.forget_early(job.want, closing)
    if job.withdrawn:
        # Stays None, which means unknown, if this fails.
        before, job.quiet_at = job.quiet_at, None
        job.quiet_at = job.namespace.forget_stale(job.withdrawn, job.lost, job.want, before, closing)
