"""The leader's loop that updates a service when one of its secrets or configs gets a new version, unless the
service names a fixed version or is a job.

Each new version becomes a rolling update with the service's own settings. A client that deploys a stack first
sends the secrets and configs, and then updates one service after the other. So that no service is updated twice,
the loop ignores the versions that such a client has sent until the client has been idle for
``DEPLOYMENT_TIMEOUT_S``.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Config, Secret, Service, ServiceSpec
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.references import users_of
from pyswarm.manager.resources.fileversions.following import (
    Versions,
    followed,
    followed_by,
    following_specs,
    with_versions,
)
from pyswarm.manager.resources.fileversions.present import newest_of, with_newest
from pyswarm.manager.tasks.orchestrator.transitions import Trigger, after_change

#: How long the client of a deployment may need for its next step, such as asking a registry for an image.
DEPLOYMENT_TIMEOUT_S = 30.0


class PendingUpdate(NamedTuple):
    """An update that a service is due for: its spec with newer versions of secrets and configs.

    ``stable_versions`` are the newer versions of those that only the replicas beside its canaries follow.
    ``deployed`` maps each stack whose deployment brought such a version to the time when the version was created.
    """

    spec: ServiceSpec
    stable_versions: Versions
    deployed: dict[str, float]


def due_for(view: View, service: Service) -> PendingUpdate | None:
    """Returns the update that gives a service the newest versions of its secrets and configs, or None if no update
    is due.

    A reference to a fixed version stays, and a version from which the service was rolled back is not taken. No
    update is due for a job, which gets new versions with its next run, because an update would run it again.
    """
    if service.spec.mode.is_job:
        return None
    specs = following_specs(service)
    due = followed_by([with_newest(view, spec, follower=service.id) for spec in specs])
    newer = dict(due.items() - followed_by(specs).items())
    if not newer:
        return None
    deployed = {}
    for kind, file_id in newer:
        newest = newest_of(view, kind, file_id)
        if newest is not None and newest.deployed_with:
            deployed[newest.deployed_with] = newest.created_at.timestamp()
    template = service.spec.task_template
    stable_versions = {key: newer[key] for key in newer.keys() - followed(template).keys()}
    return PendingUpdate(
        replace(service.spec, task_template=with_versions(template, newer)), stable_versions, deployed
    )


class VersionFollower(StoreLoop):
    """The leader's loop that starts a rolling update of a service when one of its secrets or configs gets a new
    version, unless the service names a fixed version or is a job.
    """

    name = "versions"

    def __init__(self, store: Store, clock: Clock) -> None:
        super().__init__(store, clock)
        self._to_check: dict[str, None] = {}
        #: For each stack, the monotonic time at which its deploying client last changed something.
        self._deployed_s: dict[str, float] = {}

    async def begin(self, view: View) -> None:
        self._to_check = {service.id: None for service in view.services.values()}
        self._deployed_s = {}

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._to_check.update((obj.id, None) for obj in failed)

    def handle(self, event: Event) -> None:
        old, new = event.old, event.new
        if isinstance(new, Service):
            self._to_check[new.id] = None
            stack = new.spec.labels.get(STACK_LABEL)
            if stack and (not isinstance(old, Service) or old.spec != new.spec):
                self._deployed_s[stack] = self.clock.monotonic()
        elif isinstance(new, Secret | Config) and old is None and new.number > 1:
            if new.deployed_with:
                self._deployed_s[new.deployed_with] = self.clock.monotonic()
            self._to_check.update((service.id, None) for service in users_of(self.store.view, new, previous=True))

    async def tick(self) -> None:
        view = self.store.view
        due: list[str] = []
        waiting: dict[str, None] = {}
        for service_id in self._to_check:
            service = view.services.get(service_id)
            found = None
            with self.retries.contain(FailedObject("service", service_id)):
                if service is not None:
                    found = due_for(view, service)
            if found is None:
                continue
            waits_s = (self._wait_s(stack, created_s) for stack, created_s in found.deployed.items())
            wait_s = max(waits_s, default=0.0)
            if wait_s > 0:
                waiting[service_id] = None
                self.wake_in(wait_s)
            else:
                due.append(service_id)
            await self.slices.pause()
        self._to_check = waiting
        if not waiting:
            over_s = self.clock.monotonic() - DEPLOYMENT_TIMEOUT_S
            self._deployed_s = {stack: at_s for stack, at_s in self._deployed_s.items() if at_s > over_s}
        await self.retries.update_each(
            partial(FailedObject, "service"), due, _apply_new_versions, reason="versions"
        )

    def _wait_s(self, stack: str, created_s: float) -> float:
        """Returns how many more seconds to wait for the client that deploys a stack, before services are updated
        to a secret or config version that this client has sent.

        ``created_s`` is when the version was created. The result is not positive once the wait is over.
        """
        now_s = self.clock.monotonic()
        # For a version from before this manager led, only the wall-clock time is known, which may be in the
        # future.
        last_s = self._deployed_s.setdefault(stack, now_s - max(self.clock.now() - created_s, 0.0))
        return last_s + DEPLOYMENT_TIMEOUT_S - now_s


def _apply_new_versions(tx: Transaction, service_id: str) -> bool:
    """Updates the service to the newest versions of its secrets and configs, and returns True. Returns False if
    the service was removed or no update is due.
    """
    service = tx.view.services.get(service_id)
    found = due_for(tx.view, service) if service is not None else None
    if service is None or found is None:
        return False
    tx.update(after_change(tx, service, found.spec, Trigger.UPDATE, found.stable_versions))
    return True
