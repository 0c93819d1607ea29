"""The steps of a service outside Compose whose data is in the ``VOLUME`` of its image."""

from pyswarm.common.docker.unnamed_data import MAX_FAILED_STARTS
from pyswarm.common.types.timeline import TimelineKind
from support.simulated.agents import IMAGE_PATHS
from support.simulated.model import includes
from support.simulated.steps.base import Impossible
from support.simulated.steps.hosts import HostSteps

_SERVICE = "queue"
_KEY = f"{_SERVICE}.1:{IMAGE_PATHS['queue:1']}"


class UnnamedSteps(HostSteps):
    #: How often the service has crashed since its last update.
    _crashes = 0

    def update_queue(self) -> None:
        """Creates the service, or gives it a new task with the same or another image."""
        image, options = self._choose(["queue:1", "queue:2"]), ("-d", "--no-resolve-image")
        if self.world.store.view.services.by_name(_SERVICE) is None:
            self.admin.run("service", "create", *options, "--name", _SERVICE, image)
        else:
            self.admin.run("service", "update", *options, "--force", "--image", image, _SERVICE)
        self._crashes = 0

    def crash_queue(self) -> None:
        found = [(host, c) for host in self._workers(is_up=True) for c in host.containers.values()]
        host, container = self._choose([(h, c) for h, c in found if c.is_running and _KEY in c.volumes])
        del host.containers[container.task.id]
        self.log.append(f"{_SERVICE} crashes on {host.name}")
        self._crashes += 1
        if self._crashes >= MAX_FAILED_STARTS:
            self.model.may_start_empty.add(_KEY)

    def favor_queue(self) -> None:
        """Makes the following faults strike the host of the service's data."""
        if _KEY not in self.model.homes:
            raise Impossible
        self._favorite = self.model.homes[_KEY][1]

    def limit_history(self) -> None:
        self.admin.run("swarm", "update", "--task-history-limit", self._choose(["0", "1", "5"]))

    def check_left_data(self) -> None:
        """Records a violation for data that a replica has started without, unless the timeline names its volume
        and the trash of its host has it. The trash of a host that is down is left out.
        """
        told = [entry for entry in self.world.store.timeline.entries() if entry.kind == TimelineKind.LEFT_DATA]
        for host, name, data in self.model.left_data:
            if host.is_up and not any(includes(t.directory.data, data) for t in host.trash.values()):
                self.model.violations.append(f"the trash of {host.name} lacks {data}")
            # The volumes of a crash loop are only counted.
            if not any(name in entry.text or entry.count > 1 for entry in told):
                self.model.violations.append(f"the timeline does not name {host.name}/{name}")
