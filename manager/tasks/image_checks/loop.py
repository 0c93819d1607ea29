"""Asks registries for the digests of tags, for users and on the swarm's schedule."""

from functools import partial

from pyswarm.common.errors import NotLeader, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import timestamp
from pyswarm.common.types.image import WantedImage
from pyswarm.common.types.image_checks import LOOKUP_TIMEOUT_S, TagLookup
from pyswarm.manager.consensus.state import MAX_CHANGES, Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.tasks.image_checks import schedule
from pyswarm.manager.tasks.image_checks.tags import TagUse, record_lookup
from pyswarm.proto.queries import LOOK_UP_TAG

#: Also the time for which a new leader waits, so that the managers' nodes listen for its queries.
ROUND_S = 60.0
#: How many managers are tried for one tag, as each may take ``LOOKUP_TIMEOUT_S``.
_MAX_MANAGERS = 3


async def check_tag(store: Store, queries: QueryBroker, use: TagUse) -> None:
    """Has a manager's engine ask the tag's registry, and stores the answer. Managers know the credentials anyway,
    and their engines have resolved the tag for the deployment. The next manager is tried only if no answer comes.
    """
    managers = sorted(
        store.view.nodes.managers(),
        key=lambda node: (node.status.is_away, bool(node.description.engine_error), node.display_name),
    )
    image, errors = WantedImage(name=use.tag, auth=use.auth), []
    for node in managers[:_MAX_MANAGERS]:
        try:
            lookup = await queries.ask(node.id, LOOK_UP_TAG, image, extra_s=LOOKUP_TIMEOUT_S)
            break
        except NotLeader:
            raise
        except PyswarmError as exc:
            errors.append(f"{node.display_name}: {exc}")
    else:
        lookup = TagLookup(error=f"no answer came through a manager ({'; '.join(errors)})", is_unanswered=True)
    await store.update(partial(record_lookup, use=use, lookup=lookup), reason="image check")


class ImageCheckLoop(StoreLoop):
    """The leader's loop that checks the tags that are due, one at a time, and forgets those without services."""

    name = "image-checks"

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._queries = queries
        self._round_at_s = 0.0

    async def begin(self, view: View) -> None:
        self._round_at_s = self.clock.monotonic() + ROUND_S

    def handle(self, event: Event) -> None:
        """Ignores changes, because no check is urgent."""

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._round_at_s:
            self._round_at_s = self.clock.monotonic() + ROUND_S
            await self._run_checks()
        self.wake_in(self._round_at_s - self.clock.monotonic())

    async def _run_checks(self) -> None:
        if schedule.forgotten_records(self.store.view, now := timestamp(self.clock.now())):
            await self.store.update(_forget_unused, reason="tags without services")
        while (turn := schedule.next_check(self.store.view, now)) is not None:
            at, use = turn
            if at > now:
                self._round_at_s = self.clock.monotonic() + min((at - now).total_seconds() + 1, ROUND_S)
                return
            await check_tag(self.store, self._queries, use)
            now = timestamp(self.clock.now())


def _forget_unused(tx: Transaction) -> None:
    for record in schedule.forgotten_records(tx.view, tx.now)[:MAX_CHANGES]:
        tx.delete(record)
