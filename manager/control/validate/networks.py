"""Checks the spec of a network, without looking at the cluster. Pure."""

from pyswarm.common.docker.encrypted_option import ENCRYPTED_OPTION
from pyswarm.common.docker.isolation_options import ISOLATION_OPTIONS, asked_mode, asked_shared
from pyswarm.common.docker.object_names import check_network_name
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import NetworkSpec
from pyswarm.manager.control.validate.labels import check_labels
from pyswarm.manager.control.validate.refusals import unsupported
from pyswarm.manager.resources.allocator.subnets import MAX_MTU, MIN_MTU, MTU_OPTION, MTU_OPTIONS
from pyswarm.manager.resources.allocator.transports import TRANSPORT_OPTION, choose_transport

# ``docker_gwbridge`` is the engines' own bridge, through which containers of tasks reach other networks.
_PREDEFINED_NETWORKS = ("bridge", "host", "none", "default", "ingress", "docker_gwbridge")


def check_network(spec: NetworkSpec) -> None:
    """Checks a network's spec except for its subnet, which the allocator checks."""
    if not spec.name:
        raise InvalidArgument("meta: name must be provided")
    if spec.name in _PREDEFINED_NETWORKS and not (spec.ingress and spec.name == "ingress"):
        raise PermissionDenied(f"operation is not permitted on predefined {spec.name} network")
    check_network_name(spec.name)
    if spec.ingress and (spec.attachable or spec.internal):
        raise InvalidArgument("the ingress network is neither attachable nor internal")
    check_labels(spec.labels)
    if spec.driver != "overlay":
        raise unsupported(f'the network driver "{spec.driver}" is')
    choose_transport(spec)
    asked_mode(spec.options)
    asked_shared(spec.options)
    for key, value in spec.options.items():
        if key in (ENCRYPTED_OPTION, TRANSPORT_OPTION, *ISOLATION_OPTIONS):
            continue
        if key not in MTU_OPTIONS:
            raise unsupported(
                f"the network option {excerpt(key)} is",
                f": encrypted, transport, isolate, shared and {MTU_OPTION} are",
            )
        if not is_number(value) or len(value) > 5 or not MIN_MTU <= int(value) <= MAX_MTU:
            raise InvalidArgument(
                f"invalid {key} {excerpt(value)}: it must be a number from {MIN_MTU} to {MAX_MTU}"
            )
