"""The leader's loop that verifies backups in the background."""

from collections.abc import Sequence
from functools import partial

from pyswarm.common.errors import FailedPrecondition, LimitReached
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import timestamp
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.operation import Operation
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.volume_data.backups.verifying import compare, damage, verify

log = get_logger("backups")

CHECK_INTERVAL_S = 60.0


class VerificationLoop(StoreLoop):
    """Starts the background verifications and comparisons of backups that are due, and marks the backups in
    damaged repositories as suspect, so that each is read in full. ``node_id`` is the leader's own node.
    """

    name = "backup-verification"

    def __init__(self, store: Store, clock: Clock, node_id: str) -> None:
        super().__init__(store, clock)
        self._node_id = node_id
        self._check_at_s = 0.0
        self._doubted_ids: set[str] = set()

    async def begin(self, view: View) -> None:
        self._check_at_s = 0.0

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._check_at_s = 0.0

    def handle(self, event: Event) -> None:
        obj = event.obj
        if isinstance(obj, Backup) or (isinstance(obj, Operation) and obj.state.ended):
            self._check_at_s = 0.0
        elif isinstance(obj, Operation) and (doubted := damage.doubted_by(self.store.view, obj)) is not None:
            self._doubted_ids.add(doubted.id)

    async def tick(self) -> None:
        if not len(self.store.view.backups):
            return
        if self.clock.monotonic() >= self._check_at_s:
            self._check_at_s = self.clock.monotonic() + CHECK_INTERVAL_S
            try:
                while damage.unmarked(self.store.view):
                    await self.store.update(damage.mark_suspects, reason="damaged backups")
                await self._begin_next()
            except (FailedPrecondition, LimitReached) as exc:
                log.warning("the verification of backups has to wait", reason=str(exc))
        self.wake_in(self._check_at_s - self.clock.monotonic())

    async def _begin_next(self) -> None:
        """Starts the verification or comparison that is due. If that raises, the next volume takes the turn."""
        while True:
            view, now = self.store.view, timestamp(self.clock.now())
            check = damage.due_check(view, now, self._doubted_ids, self.retries.contain)
            comparison = compare.due_comparison(view, now, self.retries.contain)
            if comparison is not None and compare.goes_before(comparison, check):
                with self.retries.contain(FailedObject("backups", comparison.volume.uid)):
                    await self.store.update(
                        partial(compare.begin_due, contain=self.retries.contain), reason="comparison"
                    )
                    return
            elif check is not None:
                with self.retries.contain(FailedObject("backups", check.backup.repository.volume_id)):
                    self._doubted_ids.discard(await self.store.update(self._begin_check, reason="verification"))
                    return
            else:
                return

    def _begin_check(self, tx: Transaction) -> str:
        """Starts the verification that is due, and returns the ID of its backup. Returns an empty text if none is
        due any more.
        """
        if (check := damage.due_check(tx.view, tx.now, self._doubted_ids, self.retries.contain)) is None:
            return ""
        verify.begin_in_background(tx, check, self._node_id)
        return check.backup.id
