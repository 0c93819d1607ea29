"""Checks the spec of a network, without looking at the cluster. Pure."""

from difflib import get_close_matches

from pyswarm.common.docker.encrypted_option import ENCRYPTED_OPTION
from pyswarm.common.docker.isolation_options import ISOLATION_OPTIONS, asked_mode, asked_shared
from pyswarm.common.docker.object_names import check_network_name
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import NetworkSpec
from pyswarm.manager.control.validate.labels import check_driver_options, check_labels
from pyswarm.manager.control.validate.refusals import unsupported
from pyswarm.manager.resources.allocator.subnets import MAX_MTU, MIN_MTU, MTU_OPTIONS
from pyswarm.manager.resources.allocator.transports import TRANSPORT_OPTION, choose_transport

# ``docker_gwbridge`` is the engines' own bridge, through which containers of tasks reach other networks.
_PREDEFINED_NETWORKS = ("bridge", "host", "none", "default", "ingress", "docker_gwbridge")
#: The options that protect a network's traffic or choose its path.
_OWN_OPTIONS = (ENCRYPTED_OPTION, TRANSPORT_OPTION, *ISOLATION_OPTIONS)
#: The longest text that may be a misspelling of one of these options.
_MAX_MISSPELLED_CHARS = 16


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
    check_driver_options(spec.options)
    choose_transport(spec)
    asked_mode(spec.options)
    asked_shared(spec.options)
    for key, value in spec.options.items():
        if key in MTU_OPTIONS:
            _check_mtu(key, value)
        elif key not in _OWN_OPTIONS:
            _refuse_misspelling(key)


def _check_mtu(key: str, value: str) -> None:
    if not is_number(value) or len(value) > 5 or not MIN_MTU <= int(value) <= MAX_MTU:
        raise InvalidArgument(f"invalid {key} {excerpt(value)}: it must be a number from {MIN_MTU} to {MAX_MTU}")


def _refuse_misspelling(key: str) -> None:
    """Raises InvalidArgument for an unknown option that resembles one of ``_OWN_OPTIONS``. Ignoring it would leave
    a network unencrypted or open against the user's will.
    """
    if len(key) <= _MAX_MISSPELLED_CHARS and (meant := get_close_matches(key.lower(), _OWN_OPTIONS, 1, 0.7)):
        raise InvalidArgument(f"unknown network option {excerpt(key)}: did you mean {meant[0]}?")


def option_warnings(spec: NetworkSpec) -> list[str]:
    """Returns a warning if a network has options that have no effect. Docker Swarm accepts any option."""
    ignored = ", ".join(key for key in spec.options if key not in (*_OWN_OPTIONS, *MTU_OPTIONS))
    return [f"these options have no effect on an overlay network: {excerpt(ignored)}"] if ignored else []
