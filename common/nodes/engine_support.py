"""Says which options of a task Docker Engine refuses or ignores on a host, and what to do about it. Pure.

A node reports what its host lacks as extra entries in its list of engine plugins. A task does not run without an
option that it asks for, with one exception, as under Docker: on a host whose memory cgroup is off, a task runs
without its ``MEMORY_OPTIONS``. The scheduler takes such a host last.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.docker.single_files import mounted_file
from pyswarm.common.types import NodeDescription, PluginDescription, TaskSpec
from pyswarm.common.types.container import BindOptions, HostOptions, Mount, TmpfsOptions, VolumeOptions

Api = tuple[int, int]

#: The options of a tmpfs that every engine takes.
PLAIN_TMPFS_OPTION: Final = re.compile(r"(no)?exec|[ug]id=[0-9]+")

_NO_OPTIONS = HostOptions()
_LACKS_PREFIX, _CPUS_PREFIX = "no-", "cpus-"
#: The entry of a node whose engine does not confine containers with SELinux.
LACKS_SELINUX: Final = f"{_LACKS_PREFIX}selinux"
#: Matches a list of CPUs that is short enough to be stored whole, and whose numbers are small enough to be
#: expanded into a set.
_CPU_LIST = re.compile(r"\d{1,4}(-\d{1,4})?(,\d{1,4}(-\d{1,4})?){0,99}", re.ASCII)
_API = re.compile(r"(\d{1,4})\.(\d{1,4})", re.ASCII)

#: For options that need a newer engine: the version of the API, and the first release that has it.
_NEEDS_ENGINE: dict[str, tuple[Api, str]] = {
    "health-start-interval": ((1, 44), "25.0"),
    "bind-recursive=writable": ((1, 44), "25.0"),
    "bind-recursive=readonly": ((1, 44), "25.0"),
    "volume-subpath": ((1, 45), "26.0"),
    "a tmpfs option": ((1, 46), "27.0"),
}
#: The options that need the memory cgroup.
MEMORY_OPTIONS: Final = ("limit-memory", "memory-reservation", "memory-swap", "memory-swappiness")
_LACKS_MEMORY_CGROUP = PluginDescription(type=PLUGIN_TYPE, name=f"{_LACKS_PREFIX}limit-memory")
_USUAL_CAUSES = {
    "limit-memory": "its memory cgroup is off; boot it with cgroup_enable=memory, or upgrade its pyswarm",
    "memory-swappiness": "cgroup v2 has no swappiness; remove it with --memory-swappiness -1",
}
#: What an engine with ``userns-remap`` refuses.
NOT_WITH_USERNS: Final = ("privileged", "pid=host", "network=host")


class EngineNeeds(NamedTuple):
    """The options of a task that not every host's engine or kernel supports, with the task's cpuset."""

    options: tuple[str, ...] = ()
    cpuset: str = ""

    @property
    def uses_memory_cgroup(self) -> bool:
        """Whether one of the options has an effect only on a host that has the memory cgroup."""
        return any(option in MEMORY_OPTIONS for option in self.options)


def needs_of(spec: TaskSpec) -> EngineNeeds:
    """Returns what tasks of ``spec`` need of their host's engine and kernel, as far as hosts differ in that."""
    return EngineNeeds(tuple(_options(spec)), spec.pyswarm.cpuset_cpus)


def _options(spec: TaskSpec) -> Iterator[str]:
    """Yields the name of each option of a task that some hosts do not support."""
    resources, container, host = spec.resources, spec.container_spec, spec.pyswarm
    if resources.limits.nano_cpus:
        yield "limit-cpu"
    if resources.limits.memory_bytes:
        yield "limit-memory"
    if resources.swap_bytes is not None and resources.swap_bytes >= 0:
        yield "memory-swap"
    if resources.memory_swappiness is not None and resources.memory_swappiness >= 0:
        yield "memory-swappiness"
    if container.healthcheck is not None and container.healthcheck.start_interval_ns:
        yield "health-start-interval"
    if container.privileges.seccomp is not None and container.privileges.seccomp.mode == "custom":
        yield "seccomp=custom"
    if any(network.target == "host" for network in spec.networks):
        yield "network=host"
    for mount in container.mounts:
        yield from _mount_options(mount)
    if host != _NO_OPTIONS:
        given = {
            "blkio-weight": host.blkio_weight,
            "cpu-shares": host.cpu_shares,
            "cpuset-cpus": host.cpuset_cpus,
            "device-read-bps": host.device_read_bps,
            "device-read-iops": host.device_read_iops,
            "device-write-bps": host.device_write_bps,
            "device-write-iops": host.device_write_iops,
            "memory-reservation": host.memory_reservation_bytes,
            "pid=host": host.pid_mode == "host",
            "privileged": host.privileged,
        }
        yield from (option for option, value in given.items() if value)


def _mount_options(mount: Mount) -> Iterator[str]:
    bind = mount.bind_options or BindOptions()
    if bind.read_only_non_recursive:
        yield "bind-recursive=writable"
    if bind.read_only_force_recursive:
        yield "bind-recursive=readonly"
    if (mount.volume_options or VolumeOptions()).subpath and not mounted_file(mount):
        yield "volume-subpath"
    tmpfs = mount.tmpfs_options or TmpfsOptions()
    if not all(PLAIN_TMPFS_OPTION.fullmatch("=".join(option)) for option in tmpfs.options):
        yield "a tmpfs option"


def with_lacking(description: NodeDescription, options: Iterable[str]) -> NodeDescription:
    """Returns the node's description with an extra entry in its list of engine plugins, such as
    ``no-limit-memory``, for each of the task ``options`` that its host does not support. The managers learn of the
    limits from these entries.
    """
    return _with_plugins(description, [_LACKS_PREFIX + option for option in options])


def with_cpuset(description: NodeDescription, cpus: str) -> NodeDescription:
    """Returns the node's description with an extra entry in its list of engine plugins, such as ``cpus-0-3``,
    which tells the managers which CPUs a cpuset may name on this host. Adds nothing if ``cpus`` is empty,
    malformed or too long.
    """
    return _with_plugins(description, [_CPUS_PREFIX + cpus] if _CPU_LIST.fullmatch(cpus) else [])


def _with_plugins(description: NodeDescription, names: list[str]) -> NodeDescription:
    own = (PluginDescription(type=PLUGIN_TYPE, name=name) for name in names)
    return replace(description, engine=replace(description.engine, plugins=(*description.engine.plugins, *own)))


def lacks_memory_cgroup(description: NodeDescription) -> bool:
    """Returns whether a node has reported that its host cannot limit the memory of containers."""
    return _LACKS_MEMORY_CGROUP in description.engine.plugins


def ignores_memory_limit(spec: TaskSpec, description: NodeDescription) -> bool:
    """Returns whether tasks of ``spec`` have options for their memory that would not be in force on a node."""
    return lacks_memory_cgroup(description) and needs_of(spec).uses_memory_cgroup


def refusal(needs: EngineNeeds, description: NodeDescription) -> str:
    """Returns why a node cannot run a task with these needs, and what to do. Returns "" if nothing that the node
    has reported speaks against it.
    """
    engine = description.engine
    api = _API.fullmatch(engine.api_version)
    if api and (found := too_old(needs, (int(api[1]), int(api[2])), engine.engine_version)):
        return found
    reported = {plugin.name for plugin in engine.plugins if plugin.type == PLUGIN_TYPE}
    is_lenient = _LACKS_MEMORY_CGROUP.name in reported
    for option in needs.options:
        if _LACKS_PREFIX + option in reported and not (is_lenient and option in MEMORY_OPTIONS):
            return unsupported_message([option])
    cpus = next((name.removeprefix(_CPUS_PREFIX) for name in reported if name.startswith(_CPUS_PREFIX)), "")
    if all(map(_CPU_LIST.fullmatch, (needs.cpuset, cpus))) and not _cpus_in(needs.cpuset) <= _cpus_in(cpus):
        return f"this node has only the CPUs {cpus}; change --cpuset-cpus"
    return ""


def mounts_subpaths(description: NodeDescription) -> bool:
    """Returns whether a node's engine can mount a part of a volume. An unknown version does not count."""
    api = _API.fullmatch(description.engine.api_version)
    return api is not None and (int(api[1]), int(api[2])) >= _NEEDS_ENGINE["volume-subpath"][0]


def too_old(needs: EngineNeeds, api: Api, engine_version: str) -> str:
    """Returns a message about the first needed option that an engine with this API version would ignore because it
    is too old, or "".
    """
    for option in needs.options:
        needed, release = _NEEDS_ENGINE.get(option, (api, ""))
        if api < needed:
            version = engine_version.partition("+")[0] or "an older one"
            return f"{option} needs Docker Engine {release} or newer; this node has {version}"
    return ""


def unsupported_message(options: list[str]) -> str:
    """Returns the message that a node's kernel or engine does not support ``options``, with the usual cause where
    there is one.
    """
    if options[0] in NOT_WITH_USERNS:
        return f"this node's engine refuses {', '.join(options)}, as it runs with userns-remap"
    message = f"this node's kernel does not support {', '.join(options)}"
    cause = next((cause for option, cause in _USUAL_CAUSES.items() if option in options), "")
    return f"{message}: {cause}" if cause else message


def _cpus_in(cpu_list: str) -> set[int]:
    ranges = (part.partition("-") for part in cpu_list.split(","))
    return {cpu for first, _, last in ranges for cpu in range(int(first), int(last or first) + 1)}
