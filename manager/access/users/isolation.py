"""Which stacks are isolated from the others, and which services those can depend on. Pure."""

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.manager.consensus.state import View


def isolated_stacks(view: View) -> frozenset[str]:
    """The stacks that may hold what a limited operator put there."""
    return view.cluster.access.isolated_stacks if view.cluster is not None else frozenset()


def is_named_for_stack(name: str, spec: ServiceSpec) -> bool:
    """Whether a name begins as ``stack deploy`` begins those of the spec's stack."""
    stack = spec.labels.get(STACK_LABEL)
    return bool(stack) and name.startswith(f"{stack}_")


def find_dependency(view: View, spec: ServiceSpec, name: str) -> Service | None:
    """The service that ``spec`` depends on by this name.

    An operator of ``shop`` may depend on any ``shop_*`` before it exists. If the stack ``shop_eu`` has that name,
    its service does not count, as the waiting tasks would report its state to the operator.
    """
    found = view.services.by_name(name)
    if found is None or not is_named_for_stack(name, spec):
        return found
    own, other = spec.labels[STACK_LABEL], found.spec.labels.get(STACK_LABEL, "")
    users = view.cluster.access.users if view.cluster is not None and own != other else ()
    is_hidden = any(user.role == "operator" and own in user.stacks and other not in user.stacks for user in users)
    return None if is_hidden else found
