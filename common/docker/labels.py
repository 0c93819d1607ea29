"""Labels that several parts of pyswarm know, and how labels are matched against filters. Pure."""

from collections.abc import Mapping

#: On everything that belongs to a stack, with the stack's name.
STACK_LABEL = "com.docker.stack.namespace"
#: On the bridge that the engine has for a network of the cluster, with the network's id.
NETWORK_LABEL = "com.pyswarm.network.id"
#: On the network through which containers leave the host.
EGRESS_LABEL = "com.pyswarm.egress"


def has_label(labels: Mapping[str, str], wanted: str) -> bool:
    """Whether ``labels`` has what a filter ``KEY`` or ``KEY=VALUE`` asks for."""
    key, has_value, value = wanted.partition("=")
    return key in labels and (not has_value or labels[key] == value)
