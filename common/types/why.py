"""Why tasks do not run, in a form that clients can show. Made on request, never stored."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object
from pyswarm.common.types.domain_status import DomainStatus
from pyswarm.common.types.status import CanaryTraffic, Problem


class Rejection(Object, frozen=True):
    """Explains how one filter of the scheduler has ruled out nodes for a task."""

    filter: str = ""
    #: How many nodes the filter has ruled out.
    nodes: int = 0
    #: The names of some of those nodes.
    names: tuple[str, ...] = ()
    text: str = ""
    #: What would help.
    hint: str = ""


class TaskDiagnosis(Object, frozen=True):
    """Explains why one task is not running."""

    task_id: str = ""
    name: str = ""
    since: datetime = EPOCH
    text: str = ""
    rejections: tuple[Rejection, ...] = ()
    #: What the task has been doing from the time ``since`` on: it waits, is held, or is in a state before running.
    #: Empty if it has ended.
    what: str = "waits"
    #: When the next attempt is made, if there is one.
    due: datetime = EPOCH


class VolumeCopy(Object, frozen=True):
    """A node's volume that has, or may have, the data of one replica of a service. ``slot`` names the replica,
    such as ``db.1``. ``text`` says whether the replica uses this volume, and ``hint`` may have advice, such as the
    command that makes the replica use it.
    """

    slot: str = ""
    name: str = ""
    node_id: str = ""
    hostname: str = ""
    text: str = ""
    hint: str = ""


class ServiceDiagnosis(Object, frozen=True):
    """Explains why tasks of one service that are meant to run do not run."""

    service_id: str = ""
    service_name: str = ""
    tasks: tuple[TaskDiagnosis, ...] = ()
    #: How many such tasks were left out of ``tasks``.
    more: int = 0
    #: What holds up the service as a whole.
    text: str = ""
    #: The volumes of the slots whose data may be in more than one place, or on a node that has left the swarm.
    copies: tuple[VolumeCopy, ...] = ()
    domains: tuple[DomainStatus, ...] = ()
    #: What the status says about the service's failing tasks or its failed update.
    problem: Problem | None = None
    #: Set while the service has canaries.
    traffic: CanaryTraffic | None = None


class ServiceStatus(Object, frozen=True):
    """How many tasks of a service run, how many should, and, for a job, how many are complete."""

    service_id: str = ""
    running_tasks: int = 0
    desired_tasks: int = 0
    completed_tasks: int = 0
