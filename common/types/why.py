"""Why tasks do not run, in a form that clients can show. Made on request, never stored."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object
from pyswarm.common.types.domain_status import DomainStatus


class Rejection(Object, frozen=True):
    """One filter of the scheduler: how many nodes it ruled out, the names of some, and what would help."""

    filter: str = ""
    nodes: int = 0
    names: tuple[str, ...] = ()
    text: str = ""
    hint: str = ""


class TaskDiagnosis(Object, frozen=True):
    """Why one task is not running. ``what`` says what it has been doing ``since`` then: it waits, is held, or is
    in a state before running; empty if it ended. ``due`` is when the next attempt is made, if there is one."""

    task_id: str = ""
    name: str = ""
    since: datetime = EPOCH
    text: str = ""
    rejections: tuple[Rejection, ...] = ()
    what: str = "waits"
    due: datetime = EPOCH


class VolumeCopy(Object, frozen=True):
    """A node's volume that has, or may have, the data of a slot such as ``db.1``. ``text`` says whether the slot
    uses it, and ``hint`` is the command that changes that."""

    slot: str = ""
    name: str = ""
    node_id: str = ""
    hostname: str = ""
    text: str = ""
    hint: str = ""


class ServiceDiagnosis(Object, frozen=True):
    """The tasks of one service that are wanted but do not run; ``more`` counts those left out. ``text`` is what
    holds up the service as a whole. ``copies`` are listed for slots whose data may be in more than one place."""

    service_id: str = ""
    service_name: str = ""
    tasks: tuple[TaskDiagnosis, ...] = ()
    more: int = 0
    text: str = ""
    copies: tuple[VolumeCopy, ...] = ()
    domains: tuple[DomainStatus, ...] = ()


class ServiceStatus(Object, frozen=True):
    """How many tasks of a service run, how many should, and, for a job, how many are complete."""

    service_id: str = ""
    running_tasks: int = 0
    desired_tasks: int = 0
    completed_tasks: int = 0
