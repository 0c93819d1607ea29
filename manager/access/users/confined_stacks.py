"""Says which stacks are confined, and which services a stack's services can depend on. Pure.

A stack is confined if a user with the role operator is limited to it, alone or among other stacks. The stack stays
confined when the last such limit ends. Stacks that are not confined share volumes and secrets by name, as they do
in Docker.
"""

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.manager.consensus.state import View


def confined_stacks(view: View) -> frozenset[str]:
    """Returns the names of the stacks to which a user with the role operator is limited, or is recorded to have
    been limited. Such a stack may hold what that user put there.
    """
    return view.cluster.access.confined_stacks if view.cluster is not None else frozenset()


def is_named_for_stack(name: str, spec: ServiceSpec) -> bool:
    """Returns whether ``name`` begins with the name of the spec's stack and ``_``, as the names that ``stack
    deploy`` gives do.
    """
    stack = spec.labels.get(STACK_LABEL)
    return bool(stack) and name.startswith(f"{stack}_")


def find_dependency(view: View, spec: ServiceSpec, name: str) -> Service | None:
    """Returns the service ``name`` that ``spec`` depends on. Returns None if that service does not exist, or has
    to be hidden from the spec's stack.

    A user with the role operator who is limited to the stack ``shop`` may depend on any ``shop_*`` before it
    exists. If a service of another stack, such as ``shop_eu``, has that name and such a user does not see it, the
    service is hidden: the waiting tasks would report its state to the user.
    """
    found = view.services.by_name(name)
    if found is None or not is_named_for_stack(name, spec):
        return found
    own, other = spec.labels[STACK_LABEL], found.spec.labels.get(STACK_LABEL, "")
    if view.cluster is None or own == other:
        return found
    users = view.cluster.access.users
    is_hidden = any(user.role == "operator" and own in user.stacks and other not in user.stacks for user in users)
    return None if is_hidden else found
