"""Decides whether a task has the settings of a template. Pure.

It is not in the orchestrator's package, because the client asks the same before a takeover, and lacks the
libraries which that package imports.
"""

from msgspec.structs import replace

from pyswarm.common.services.meaning import means_same
from pyswarm.common.types import Node, Task, TaskSpec
from pyswarm.manager.tasks.scheduler import constraints


def matches_template(template: TaskSpec, task: Task, node: Node | None) -> bool:
    """Returns whether the task's spec is equivalent to the template.

    If only the placement differs, the task matches when its ``node`` meets the template's constraints, or when a
    newer pyswarm release stored constraints that this release cannot read. An ended task whose node was removed
    matches if constraints were dropped and none added.
    """
    # Tasks in the store share their service's spec, so usually this is the same object.
    if task.spec is template or task.spec == template or means_same(task.spec, template):
        return True
    if task.spec.placement == template.placement or (node is None and not task.status.state.ended):
        return False
    if not means_same(replace(task.spec, placement=template.placement), template):
        return False
    if node is None:
        # The task has ended and its node was removed. It need not run again just because a constraint was dropped.
        return set(template.placement.constraints) < set(task.spec.placement.constraints)
    required = constraints.readable(template.placement.constraints)
    return required is None or constraints.fits(required, node)
