"""Limits the size of a service's spec and the lengths of some of its lists, and the size of some settings of the
swarm. Pure.

The spec's task template and labels are stored in each of the service's tasks, and a change of the service also
stores the previous spec. Without a limit, a service could be created that is too large to be changed.
"""

from typing import Final

import msgspec

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ClusterSpec, Policy, ServiceSpec
from pyswarm.manager.control.validate.placement import too_many_values

MAX_SPEC_BYTES: Final = 640 * 1024
#: The largest size of the swarm's log driver with its options, which is in the record of each task as well.
MAX_LOG_DRIVER_BYTES: Final = 64 * 1024
MAX_NETWORKS: Final = 1_000
#: The most network aliases of a service. All hosts are told of them, and each host answers to every alias.
MAX_ALIASES: Final = 1_000
MAX_FILES: Final = 1_000
MAX_DEPENDENCIES: Final = 1_000
MAX_PREFERENCES: Final = 100
#: The limit for each of these: environment variables, the command with its arguments, and extra hosts.
MAX_ITEMS: Final = 10_000


def check_amounts(spec: ServiceSpec) -> None:
    """Raises InvalidArgument if a service's spec has too many bytes, or too many items in a list such as its
    networks or its environment variables. The message names the limit.
    """
    size = len(msgspec.msgpack.encode(spec))
    if size > MAX_SPEC_BYTES:
        raise InvalidArgument(f"the service's spec has {size} bytes, at most {MAX_SPEC_BYTES} are allowed")
    template = spec.task_template
    container = template.container_spec
    for what, given, most in (
        ("networks", len(template.networks), MAX_NETWORKS),
        ("network aliases", sum(len(attached.aliases) for attached in template.networks), MAX_ALIASES),
        ("secrets and configs", len(container.secrets) + len(container.configs), MAX_FILES),
        ("environment variables", len(container.env), MAX_ITEMS),
        ("arguments", len(container.command) + len(container.args), MAX_ITEMS),
        ("hosts", len(container.hosts), MAX_ITEMS),
        ("placement preferences", len(template.placement.preferences), MAX_PREFERENCES),
        ("dependencies", len(spec.pyswarm.depends_on), MAX_DEPENDENCIES),
    ):
        if given > most:
            raise InvalidArgument(f"{given} {what} are given, at most {most} are allowed")


def check_log_driver(spec: ClusterSpec) -> None:
    """Raises InvalidArgument if the swarm's default log driver with its options has more than
    ``MAX_LOG_DRIVER_BYTES``. It is stored in each task.
    """
    size = len(msgspec.msgpack.encode(spec.log_driver))
    if size > MAX_LOG_DRIVER_BYTES:
        raise InvalidArgument(
            f"the log driver and its options have {size} bytes, at most {MAX_LOG_DRIVER_BYTES} are allowed"
        )


def check_policy_size(policy: Policy) -> None:
    """Raises InvalidArgument if the node constraints in the swarm's policy together list more values than a
    service's constraints may. These constraints say on which nodes services may use a permission, such as bind
    mounts.
    """
    if message := too_many_values(text for texts in policy.nodes.values() for text in texts):
        raise InvalidArgument(message)
