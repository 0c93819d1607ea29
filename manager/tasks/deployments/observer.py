"""Stores the changes of clients that announce no deployment, by the rules of ``observed.py``."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

from pyswarm.common.docker.labels import ONE_OFF_LABEL, STACK_LABEL
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import ServiceSpec, timestamp
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.consensus.state.requester import acting_for
from pyswarm.manager.consensus.state.transaction import ChangeTooLarge
from pyswarm.manager.tasks.deployments import observed, records
from pyswarm.manager.tasks.deployments.changes import changes_between
from pyswarm.manager.tasks.deployments.history import history_of, is_of_project
from pyswarm.manager.tasks.deployments.snapshot import DeploymentSnapshot, services_of, take_snapshot
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, classify_change

log = get_logger("deployments")

#: The updates that schedulers make all the time, and that must not delay an open entry.
_ROUTINE = (ChangeKind.SCALE_OR_LABELS, ChangeKind.RESTART)


async def update_with_files(
    store: Store, snapshot: DeploymentSnapshot, build: Callable[[Transaction], None]
) -> None:
    """Commits a change of the history that may refer to the snapshot's copies of secrets and configs. The copies
    are stored first, as together they may not fit into one transaction.
    """

    def with_files(tx: Transaction) -> None:
        # Another change of the history may have deleted a copy as unused meanwhile.
        for file in snapshot.files:
            records.add_file(tx, file)
        build(tx)

    await store.update_each(snapshot.files, records.add_file, reason="files of a deployment")
    await store.update(with_files, reason="deployment")


async def settle(store: Store, now: DeploymentSnapshot) -> None:
    """Records the specs ``now`` in the stack's open entry, if it has one. If they are too large, the entry is
    deleted.
    """
    if observed.open_entry(store.view, now.spec.name) is None:
        return
    try:
        await update_with_files(store, now, partial(observed.settle, now=now))
    except ChangeTooLarge as exc:
        log.warning("a project is too large for its history", project=now.spec.name, reason=str(exc))
        await store.update(partial(observed.drop, stack=now.spec.name), reason="deployment")


def stack_of_service(spec: ServiceSpec) -> str:
    """Returns the name of the stack whose history has this service, or "" if there is none."""
    return "" if ONE_OFF_LABEL in spec.labels else spec.labels.get(STACK_LABEL, "")


class DeploymentObserver:
    """Keeps the histories of stacks up to date with their services. Runs on the leader only."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def watching(self, user: str, present: ServiceSpec | None, wanted: ServiceSpec) -> AsyncIterator[None]:
        """Wraps a user's request that creates, updates or removes a service, and notes its effect in the history.
        ``wanted`` is the request's spec, or the ``present`` spec if the request has none.
        """
        view, now = self._store.view, timestamp(self._clock.now())
        stacks = {stack_of_service(spec) for spec in (present, wanted) if spec is not None} - {""}
        states = [
            observed.before_change(view, stack, wanted.name, now)
            for stack in sorted(stacks)
            if not observed.is_announced(view, stack, now)
        ]
        yield
        stored = self._store.view.services.by_name(wanted.name)
        is_routine = (
            present is not None and stored is not None and classify_change(present, stored.spec) in _ROUTINE
        )
        for before in states:
            try:
                with acting_for(None):
                    async with self._turn:
                        await self._note(before, user, is_routine=is_routine)
            except PyswarmError as exc:
                # The request has succeeded, and ``catch_up`` records its change without the user.
                log.warning("cannot note a change in the history", service=wanted.name, reason=str(exc))

    async def catch_up(self, stack: str) -> bool:
        """Records what the history lacks of a stack that has not changed for a while. Returns False if that has to
        wait, for a command that has the stack's lock.
        """
        store = self._store
        if observed.is_locked(store.view, stack, timestamp(self._clock.now())):
            return False
        now = take_snapshot(store.view, stack)
        try:
            if not now.spec.services:
                await store.update(partial(observed.end, stack=stack), reason="deployment")
            elif observed.open_entry(store.view, stack) is not None:
                await settle(store, now)
            elif observed.is_unrecorded(store.view, now):
                opened = partial(observed.begin, before=now, user="")
                first = partial(records.record_first, now=now)
                await update_with_files(store, now, opened if history_of(store.view, stack) else first)
        except ChangeTooLarge as exc:
            log.warning("a project is too large for its history", project=stack, reason=str(exc))
        await store.update(partial(observed.clean_up, stack=stack), reason="deployment")
        return True

    async def _note(self, before: observed.BeforeChange, user: str, *, is_routine: bool) -> None:
        store, stack = self._store, before.stack.spec.name
        if not services_of(store.view, stack) and is_of_project(history_of(store.view, stack)):
            await store.update(partial(observed.end, stack=stack), reason="deployment")
            return
        if not changes_between(before.service, take_snapshot(store.view, stack, {before.name})):
            if not is_routine:
                await store.update(partial(observed.renew, stack=stack, user=""), reason="deployment")
            return
        entry = observed.open_entry(store.view, stack)
        if entry is not None and not observed.begins_next(store.view, entry, before, user):
            await store.update(partial(observed.renew, stack=stack, user=user), reason="deployment")
            return
        await settle(store, before.stack)
        opened = partial(observed.begin, before=before.stack, user=user, was_up=before.was_up, ended=before.ended)
        await update_with_files(store, before.stack, opened)
