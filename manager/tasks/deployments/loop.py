"""The leader's loop that records the changes of other clients once they have settled, and notes when deployments
become healthy, as no client waits after ``compose up -d``.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.readiness import LEADER_STABLE_AFTER_FAILURE_S, LEADER_STABLE_S
from pyswarm.common.types import Service
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.tasks.deployments import observed
from pyswarm.manager.tasks.deployments.health import is_open, state_of
from pyswarm.manager.tasks.deployments.history import awaits_client, histories, is_settling
from pyswarm.manager.tasks.deployments.observer import DeploymentObserver, stack_of_service

INTERVAL_S = 3.0


class DeploymentLoop(StoreLoop):
    """The leader's loop that checks every ``INTERVAL_S`` the newest deployment of each Compose project, if it is
    starting or has failed, and stores whether it has become healthy or has failed.

    A deployment whose ``compose`` command still has changes to make is skipped. The loop also compares each stack
    with its history, ``observed.SETTLE_S`` after a change of its services or of the leader. The loop sleeps while
    nothing needs a check.
    """

    name = "deployments"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._due_s: float | None = None
        self._observer = DeploymentObserver(store, clock)
        #: When each stack that has changed is to be compared with its history.
        self._stacks_due_s: dict[str, float] = {}

    async def begin(self, view: View) -> None:
        self._due_s = self.clock.monotonic()
        stacks = {stack_of_service(service.spec) for service in view.services.values()} - {""}
        stacks |= {deployment.spec.name for deployment in view.deployments.values()}
        self._stacks_due_s = dict.fromkeys(sorted(stacks), self.clock.monotonic() + observed.SETTLE_S)
        for deployment in filter(is_settling, view.deployments.values()):
            self._await_settling(view, deployment.spec.name)

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due_s = self.clock.monotonic()
        for project in failed:
            self._stacks_due_s.setdefault(project.id, self.clock.monotonic())

    def handle(self, event: Event) -> None:
        if self._due_s is None and isinstance(event.new or event.old, Deployment):
            self._due_s = self.clock.monotonic() + INTERVAL_S
        if isinstance(event.new, Deployment) and is_settling(event.new):
            self._await_settling(self.store.view, event.new.spec.name)
        for stack in _changed_stacks(event):
            if event.new is None:
                self._await_settling(self.store.view, stack)
            self._stacks_due_s.setdefault(stack, self.clock.monotonic() + observed.SETTLE_S)

    def _await_settling(self, view: View, stack: str) -> None:
        self._stacks_due_s[stack] = self.clock.monotonic() + observed.settle_s(view, stack)

    async def tick(self) -> None:
        await self._catch_up()
        if self._due_s is not None and self.clock.monotonic() >= self._due_s:
            present = (history[-1] for history in histories(self.store.view))
            watched = [
                deployment for deployment in present if is_open(deployment) and not awaits_client(deployment)
            ]
            self._due_s = self.clock.monotonic() + INTERVAL_S if watched else None
            await self.retries.update_each(_project_of, watched, _judge, reason="health of deployments")
        if self._due_s is not None:
            self.wake_in(self._due_s - self.clock.monotonic())

    async def _catch_up(self) -> None:
        for stack in [stack for stack, due_s in self._stacks_due_s.items() if due_s <= self.clock.monotonic()]:
            del self._stacks_due_s[stack]
            with self.retries.contain(FailedObject("project", stack)):
                if not await self._observer.catch_up(stack):
                    self._stacks_due_s[stack] = self.clock.monotonic() + INTERVAL_S
            await self.slices.pause()
        if self._stacks_due_s:
            self.wake_in(min(self._stacks_due_s.values()) - self.clock.monotonic())


def _changed_stacks(event: Event) -> set[str]:
    """Returns the names of the stacks in which an event has created, removed, updated or taken over a service."""
    services = [service for service in (event.old, event.new) if isinstance(service, Service)]
    if len(services) == 2 and (services[0].spec, services[0].move_in) == (services[1].spec, services[1].move_in):
        return set()
    return {stack_of_service(service.spec) for service in services} - {""}


def _project_of(deployment: Deployment) -> FailedObject:
    return FailedObject("project", deployment.spec.name)


def _judge(tx: Transaction, watched: Deployment) -> bool:
    """Stores whether a deployment of a Compose project is healthy or has failed by now, if the deployment still
    exists. Returns True, which tells ``update_each`` that the item is done.
    """
    if (deployment := tx.view.deployments.get(watched.id)) is not None:
        has_failed = deployment.state is DeploymentState.FAILED
        stable_s = LEADER_STABLE_AFTER_FAILURE_S if has_failed else LEADER_STABLE_S
        tx.update(replace(deployment, state=state_of(tx.view, deployment, tx.now, stable_s)))
    return True
