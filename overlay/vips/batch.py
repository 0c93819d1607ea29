"""Updates, in a batch of containers, the nftables table that translates services' virtual IPs to task addresses.
Then deletes the containers' stale conntrack flows, such as flows to tasks that have ended. Blocking, for one
worker thread.
"""

from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

import msgspec

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace, NamespaceGone
from pyswarm.overlay.vips.plan import VipTable, gone, withdrawn

log = get_logger("vips")
T = TypeVar("T")
_PART = "overlay.vips-table"

NO_FLOWS: tuple[frozenset[str], frozenset[str]] = frozenset(), frozenset()


class ClientContainer(msgspec.Struct):
    """What this host knows of one container in which it maintains the nftables table that translates services'
    virtual IPs to task addresses.

    - ``have`` is the content of the table, or None if there is none. It can be relied on only while ``known`` is
      true.
    - ``quiet_at`` is the value that the table's counter of non-TCP flows had when the container last had no UDP or
      ICMP flow to a virtual IP, or None. While the counter keeps that value, the search for such flows is skipped.
    - ``stale`` has the virtual IPs, and the addresses of ended tasks, whose conntrack flows are still to be
      deleted.
    - ``away`` has the network and address of the tasks on hosts that have stopped reporting, as far as they were
      already added to ``stale``.
    - ``complaint`` is the error of the last attempt to update the table.
    - ``is_planned`` says that the desired content of the table has been computed since the registration.
    """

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
    is_planned: bool = False

    @property
    def exists(self) -> bool:
        """Whether the container has a known process or network namespace, so that the nftables table for virtual
        IPs can be loaded into it.
        """
        return self.pid > 0 or self.namespace is not None

    @property
    def is_settled(self) -> bool:
        """Whether the content of the container's nftables table for virtual IPs is known, and no conntrack flows
        to tasks that were removed from the table are left to delete.
        """
        return self.known and self.stale == NO_FLOWS


class PairCache(Generic[T]):
    """Caches the result of a function of two tables, each of which maps virtual IPs to task addresses, as many
    containers have the same tables. Tables are compared by identity.
    """

    def __init__(self, find: Callable[[VipTable, VipTable], T]) -> None:
        self._find = find
        self._found: dict[tuple[int, int], tuple[VipTable, VipTable, T]] = {}

    def __call__(self, have: VipTable, want: VipTable) -> T:
        key = id(have), id(want)
        if key not in self._found:
            self._found[key] = have, want, self._find(have, want)
        return self._found[key][2]


class TableJob(msgspec.Struct):
    """A work item for the worker thread, together with its result: to bring one container's nftables table for
    virtual IPs to ``want``, which maps each virtual IP to its tasks' addresses.

    - ``resync_count`` is how often `VipService` had been asked to read all tables again when the item was created.
      If that count has grown since, the table has to be read once more.
    - ``recreated`` says that the table was loaded whole.
    - ``withdrawn`` has the virtual IPs that have lost a task or got their first, and ``lost`` the addresses of the
      lost tasks that have ended.
    - ``repaired`` says that another program had changed the table, and ``seen`` is what was read from it.
    """

    client_id: str
    client: ClientContainer
    want: VipTable
    resync_count: int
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


def apply_batch(
    jobs: Sequence[TableJob], live_addrs: frozenset[str], wait_for_load: Callable[[str], None]
) -> None:
    """Updates the nftables table for virtual IPs in the container of each of the ``jobs``, and then deletes the
    conntrack flows that these changes make stale. Results and errors are stored in the jobs. Runs in the worker
    thread.

    ``live_addrs`` has the addresses of all tasks that run or are ending. ``wait_for_load`` blocks while another
    thread is loading the table of a container that is just starting.
    """
    changes = VipMessages()
    losses = PairCache(lambda have, want: (withdrawn(have, want), gone(have, want, live_addrs)))
    for job in jobs:
        job.namespace, job.have, job.quiet_at = job.client.namespace, job.client.have, job.client.quiet_at
        if job.namespace is None:
            wait_for_load(job.client_id)
        try:
            _reconcile_table(job, changes, losses)
        except NamespaceGone:
            job.have = job.want  # the container's end will be reported; nothing is left to do here
        except OverlayError as exc:
            job.have, job.error = None, str(exc)
            FAILURES.note(_PART, exc, FailedObject("task", job.client_id))
        except Exception as exc:  # noqa: BLE001
            # A container's root may put anything into its namespace, which must not affect the other containers.
            job.have, job.error = None, _report(job, exc)
    for job in jobs:
        try:
            _forget_flows(job)
        except NamespaceGone:
            continue
        except OverlayError as exc:
            job.flows_error = str(exc)
            FAILURES.note(_PART, exc, FailedObject("task", job.client_id))
        except Exception as exc:  # noqa: BLE001 - the results of the other jobs must not be lost
            job.flows_error = _report(job, exc)
        if not (job.error or job.flows_error):
            FAILURES.succeeded(_PART, FailedObject("task", job.client_id))


def _report(job: TableJob, error: Exception) -> str:
    """Records an unexpected error for the job's task, and returns the error as a text."""
    FAILURES.report(_PART, error, FailedObject("task", job.client_id))
    return f"unexpected: {error!r}"[:200]


def _reconcile_table(
    job: TableJob, changes: VipMessages, losses: PairCache[tuple[frozenset[str], frozenset[str]]]
) -> None:
    """Brings one container's nftables table for virtual IPs to ``job.want``, reading the table first if its
    content is not known. Records in ``job`` which virtual IPs have lost tasks, and whether another program had
    changed the table.
    """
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
        job.recreated = job.namespace.bring(job.want, job.have, changes)
        # If an existing table had to be recreated, another program has changed it.
        job.repaired |= job.recreated and job.have is not None and not client.complaint
        job.have = job.want


def _forget_flows(job: TableJob) -> None:
    """Deletes the conntrack flows in the container of ``job`` that are stale after the update of its nftables
    table for virtual IPs: those flows to removed tasks that `plan.is_stale` selects and, if the table was loaded
    whole, flows that began without the table. Does nothing if the update has failed.
    """
    if job.namespace is None or job.error:
        return
    if job.recreated:
        job.quiet_at = None
        job.namespace.forget_early(job.want)
    if job.withdrawn:
        # Stays None, which means unknown, if this fails.
        before, job.quiet_at = job.quiet_at, None
        job.quiet_at = job.namespace.forget_stale(job.withdrawn, job.lost, job.want, before)
