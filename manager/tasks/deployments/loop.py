"""The leader's loop that notes when deployments become healthy, as no client waits after ``compose up -d``."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.services.readiness import LEADER_STABLE_AFTER_FAILURE_S, LEADER_STABLE_S
from pyswarm.common.types.deployment import Deployment, DeploymentState
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.tasks.deployments.health import is_open, state_of
from pyswarm.manager.tasks.deployments.history import awaits_client, histories

INTERVAL_S = 3.0


class DeploymentLoop(StoreLoop):
    """The leader's loop that checks every ``INTERVAL_S`` the newest deployment of each Compose project, if it is
    starting or has failed, and stores whether it has become healthy or has failed.

    A deployment whose ``compose`` command still has changes to make is skipped. The loop sleeps while no
    deployment needs a check.
    """

    name = "deployments"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._due_s: float | None = None

    async def begin(self, view: View) -> None:
        self._due_s = self.clock.monotonic()

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due_s = self.clock.monotonic()

    def handle(self, event: Event) -> None:
        if self._due_s is None and isinstance(event.new or event.old, Deployment):
            self._due_s = self.clock.monotonic() + INTERVAL_S

    async def tick(self) -> None:
        if self._due_s is not None and self.clock.monotonic() >= self._due_s:
            present = (history[-1] for history in histories(self.store.view))
            watched = [
                deployment for deployment in present if is_open(deployment) and not awaits_client(deployment)
            ]
            self._due_s = self.clock.monotonic() + INTERVAL_S if watched else None
            await self.retries.update_each(_project_of, watched, _judge, reason="health of deployments")
        if self._due_s is not None:
            self.wake_in(self._due_s - self.clock.monotonic())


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
