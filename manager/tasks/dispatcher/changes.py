"""Defines one change of the tasks and other objects that are assigned to an agent."""

from dataclasses import dataclass

from pyswarm.common.types import Config, Network, Secret, Task
from pyswarm.common.types.proxy import ProxyCertificate, ProxySettings

Assigned = Task | Network | Secret | Config | ProxySettings | ProxyCertificate


@dataclass(frozen=True)
class AssignmentChange:
    """One change to send to an agent: a task, network or other object to add, update or remove.

    ``new`` is the current state of the object with this ``kind`` and ``id``, or None if the agent no longer needs
    it.
    """

    kind: str
    id: str
    new: Assigned | None
