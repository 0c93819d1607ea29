"""Lists for each key of the Compose specification whether a swarm applies, adapts, ignores or refuses it. Pure.

``docs/reference/compose.md`` has the same table for users, and a test compares the two.
"""

from collections.abc import Iterator
from typing import Any, Literal, NamedTuple

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.syntax.advice import INSTEAD_OF_HOOKS, INSTEAD_OF_JOBS
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue


class KeySupport(NamedTuple):
    """How a swarm treats one key of a Compose file. ``effect`` is one of:

    - ``applied``: the key works as on one host. Some of its values, such as ``pid: service:NAME``, may still be
      refused or adapted when the key is translated.
    - ``adapted``: it works differently, and the code that translates the key says how.
    - ``no effect``: nothing that runs depends on it.
    - ``ignored``: the user gets a notice.
    - ``refused``: the user gets an error.
    """

    effect: Literal["applied", "adapted", "no effect", "ignored", "refused"]
    #: The end of the notice or the error: the reason, or what to do instead.
    advice: str = ""
    #: The values that are neither refused nor ignored, because they need no support or are translated.
    exceptions: tuple[Any, ...] = ()


APPLIED, ADAPTED, NO_EFFECT = KeySupport("applied"), KeySupport("adapted"), KeySupport("no effect")
_WINDOWS = KeySupport("refused", "it is for Windows containers", ("default",))
_REAL_TIME = KeySupport("refused", "tasks have no real-time scheduling")
_MAC_ADDRESS = KeySupport("ignored", "a task's MAC address follows from its IP address")
_IPV4_ONLY = KeySupport("ignored", "overlay networks have IPv4 only")
_ONE_GATEWAY = KeySupport("ignored", "tasks reach the outside through their host, whatever their networks")
_NO_DRIVERS = KeySupport("refused", "the swarm stores secrets itself; use file or environment")


def _all(decision: KeySupport, keys: str) -> dict[str, KeySupport]:
    """Returns a dict that maps each of the Compose ``keys``, which are separated by spaces, to the same
    ``decision`` about how a swarm treats the key.
    """
    return dict.fromkeys(keys.split(), decision)


#: The decisions, by the path of a mapping in the file and then by key. ``*`` stands for any name or list item. A
#: decision covers everything below its key, except for mappings that are listed themselves.
KEYS: dict[str, dict[str, KeySupport]] = {
    "": {
        **_all(APPLIED, "configs include name networks secrets services volumes"),
        **_all(NO_EFFECT, "models version"),
        "jobs": KeySupport("refused", INSTEAD_OF_JOBS),
    },
    "services.*": {
        **_all(
            APPLIED,
            "blkio_config build cap_add cap_drop command configs cpu_period cpu_quota cpu_shares cpus "
            "cpuset depends_on deploy devices dns dns_opt dns_search entrypoint env_file environment extends "
            "extra_hosts group_add healthcheck hostname image init ipc label_file labels logging mem_limit "
            "mem_reservation mem_swappiness memswap_limit networks oom_score_adj pid pids_limit privileged "
            "profiles read_only scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal "
            "storage_opt sysctls tmpfs tty ulimits user working_dir",
        ),
        **_all(
            ADAPTED,
            "container_name expose gpus links network_mode platform ports pull_policy restart volumes "
            "volumes_from",
        ),
        **_all(NO_EFFECT, "attach cpu_count cpu_percent develop pull_refresh_after"),
        "annotations": KeySupport("ignored", "use labels"),
        "cgroup_parent": KeySupport("ignored", "tasks are in the engine's own cgroup"),
        "domainname": KeySupport("ignored", "write the full name as hostname"),
        "external_links": KeySupport("ignored", "services on a shared network find each other by their own names"),
        "mac_address": _MAC_ADDRESS,
        "oom_kill_disable": KeySupport("ignored", "use oom_score_adj"),
        "userns_mode": KeySupport("ignored", "tasks are in the user namespace that their engine is set to use"),
        "cgroup": KeySupport("refused", "tasks have the engine's default cgroup namespace", ("private",)),
        "cpu_rt_period": _REAL_TIME,
        "cpu_rt_runtime": _REAL_TIME,
        "credential_spec": _WINDOWS,
        "device_cgroup_rules": KeySupport("refused", "name each device under devices"),
        "isolation": _WINDOWS,
        "models": KeySupport("refused", "run the model's server as a service"),
        **{hook: KeySupport("refused", advice) for hook, advice in INSTEAD_OF_HOOKS.items()},
        "provider": KeySupport("refused", "a swarm runs containers only"),
        "runtime": KeySupport("refused", "set default-runtime in the engines' daemon.json", ("runc", "nvidia")),
        "use_api_socket": KeySupport("refused", "mount the socket under volumes"),
        "uts": KeySupport("refused", "for the host's name, write hostname: '{{.Node.Hostname}}'"),
    },
    "services.*.blkio_config": {
        **_all(APPLIED, "device_read_bps device_read_iops device_write_bps device_write_iops weight"),
        "weight_device": KeySupport("refused", "use weight, which holds for all devices"),
    },
    "services.*.depends_on.*": {"condition": APPLIED, **_all(ADAPTED, "required restart")},
    "services.*.deploy.resources.reservations": {
        **_all(APPLIED, "cpus generic_resources memory"),
        "devices": ADAPTED,
    },
    "services.*.networks.*": {
        **_all(APPLIED, "aliases driver_opts interface_name ipv4_address"),
        "gw_priority": _ONE_GATEWAY,
        "priority": _ONE_GATEWAY,
        "ipv6_address": _IPV4_ONLY,
        "link_local_ips": KeySupport("ignored", "a task has one address on each network"),
        "mac_address": _MAC_ADDRESS,
    },
    "services.*.ports.*": {
        **_all(APPLIED, "mode protocol published target"),
        "host_ip": ADAPTED,
        **_all(NO_EFFECT, "app_protocol name"),
    },
    "networks.*": {
        **_all(APPLIED, "attachable external internal ipam labels name"),
        **_all(ADAPTED, "driver driver_opts enable_ipv4"),
        "enable_ipv6": _IPV4_ONLY,
    },
    "networks.*.ipam": {
        "config": APPLIED,
        "driver": KeySupport("refused", "the swarm allocates addresses itself", ("default",)),
        "options": KeySupport("ignored", "the swarm allocates addresses itself"),
    },
    "networks.*.ipam.config.*": {
        **_all(APPLIED, "gateway ip_range subnet"),
        "aux_addresses": KeySupport("ignored", "use ip_range to keep addresses free"),
    },
    "volumes.*": _all(APPLIED, "driver driver_opts external labels name"),
    "secrets.*": {
        **_all(APPLIED, "environment external file labels name template_driver"),
        **_all(_NO_DRIVERS, "driver driver_opts"),
    },
    "configs.*": _all(APPLIED, "content environment external file labels name template_driver"),
}
_UNKNOWN = KeySupport("refused", "leave it out")


def check_keys(model: Config, notices: Notices) -> None:
    """Checks the keys of a loaded Compose project (``model``) against what a swarm supports. Adds a notice to the
    user for each key that a swarm ignores, and raises InvalidValue for the first key that it refuses.

    A key passes if its value is empty, or needs no support, such as ``isolation: default``.
    """
    for pattern, decisions in KEYS.items():
        for path, mapping in _matching(model, pattern.split(".") if pattern else [], ()):
            for key, value in mapping.items():
                decision = decisions.get(key, NO_EFFECT if key.startswith("x-") else _UNKNOWN)
                if not value or value in decision.exceptions:
                    continue
                if decision.effect == "refused":
                    raise InvalidValue(f"not supported in a swarm: {decision.advice}", *path, key)
                if decision.effect == "ignored":
                    subject = path[1] if path[0] == "services" else f"{path[0].removesuffix('s')} {path[1]}"
                    notices.add(f"{key} is ignored: {decision.advice}", subject)


def _matching(value: Any, pattern: list[str], path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], Config]]:
    """Yields the path and content of each mapping below ``value`` whose path matches the pattern. ``*`` matches
    any name or list item.
    """
    members = {str(index): item for index, item in enumerate(value)} if isinstance(value, list) else value
    if not isinstance(members, dict):
        return
    if not pattern:
        yield path, members
        return
    for key, item in members.items():
        if pattern[0] in ("*", key):
            yield from _matching(item, pattern[1:], (*path, key))
