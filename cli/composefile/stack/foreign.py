"""Refuses keys that Compose files have and stack files do not, and says what to use instead. Pure.

Docker's stack commands refuse them too.
"""

from pyswarm.cli.composefile.syntax.advice import INSTEAD_OF_HOOKS
from pyswarm.cli.composefile.syntax.matching import matching
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member

_LIMITS = "set limits under deploy.resources.limits: cpus, memory, pids"
_LATER = "give it to the service once it is deployed, with 'pyswarm service update"
_LEAVE_OUT = "leave it out"

#: What to do instead of each key, by the pattern of the mapping that has the key, and then by key.
_KEYS: dict[str, dict[str, str]] = {
    "": {
        "name": "the name of a stack is given to the command",
        "include": "give several files to the command",
        "jobs": "move each job to services, with deploy.mode: replicated-job",
        "models": _LEAVE_OUT,
    },
    "services.*": {
        "annotations": "use labels",
        "attach": "'pyswarm service logs' shows what a service prints",
        "blkio_config": f"{_LATER} --blkio-weight' and the like",
        "cgroup": _LEAVE_OUT,
        "cpu_count": _LIMITS,
        "cpu_percent": _LIMITS,
        "cpu_period": _LIMITS,
        "cpu_quota": _LIMITS,
        "cpu_rt_period": _LIMITS,
        "cpu_rt_runtime": _LIMITS,
        "cpu_shares": f"{_LIMITS}, or {_LATER} --cpu-shares'",
        "cpus": _LIMITS,
        "cpuset": f"{_LATER} --cpuset-cpus'",
        "develop": _LEAVE_OUT,
        "device_cgroup_rules": "use devices",
        "dns_opt": f"{_LATER} --dns-option-add'",
        "extends": "use YAML anchors, or several files",
        "gpus": "reserve them under deploy.resources.reservations.generic_resources",
        "group_add": f"{_LATER} --group-add'",
        "label_file": "write its lines under labels",
        "mem_limit": _LIMITS,
        "mem_reservation": "use deploy.resources.reservations.memory",
        "mem_swappiness": f"{_LATER} --memory-swappiness'",
        "memswap_limit": f"{_LATER} --memory-swap'",
        "models": "run the model's server as a service",
        "oom_kill_disable": "use oom_score_adj",
        "pids_limit": _LIMITS,
        "platform": "choose nodes with deploy.placement.constraints: [node.platform.arch == ...]",
        "post_start": INSTEAD_OF_HOOKS["post_start"],
        "pre_start": "run the hook as a service with deploy.mode: replicated-job",
        "pre_stop": INSTEAD_OF_HOOKS["pre_stop"],
        "profiles": "all services of a stack are deployed; put those that are not always wanted into a file of "
        "their own",
        "provider": _LEAVE_OUT,
        "pull_policy": "nodes pull what they lack; 'pyswarm stack deploy --resolve-image' says when to look for a "
        "newer image",
        "pull_refresh_after": _LEAVE_OUT,
        "runtime": "choose it in the settings of the engines, as default-runtime",
        "scale": "use deploy.replicas",
        "use_api_socket": "mount the socket under volumes",
        "uts": _LEAVE_OUT,
        "volume_driver": "name the driver of a volume at the top level, in volumes",
        "volumes_from": "define a volume at the top level and name it in each service that shares it",
    },
    "services.*.deploy.resources.reservations": {"devices": "use generic_resources"},
    "services.*.depends_on.*": {"required": _LEAVE_OUT, "restart": _LEAVE_OUT},
    "services.*.volumes.*": {"image": "copy the files into the service's own image"},
    "services.*.volumes.*.volume": {"labels": "give the volume its labels at the top level, in volumes"},
    "services.*.ports.*": {
        "app_protocol": _LEAVE_OUT,
        "name": _LEAVE_OUT,
    },
    "services.*.networks.*": {
        "gw_priority": _LEAVE_OUT,
        "interface_name": _LEAVE_OUT,
        "link_local_ips": _LEAVE_OUT,
        "mac_address": _LEAVE_OUT,
        "priority": _LEAVE_OUT,
    },
    "networks.*": {"enable_ipv4": _LEAVE_OUT, "enable_ipv6": "overlay networks have IPv4 only; leave it out"},
    "networks.*.ipam": {"options": _LEAVE_OUT},
    "networks.*.ipam.config.*": {
        "aux_addresses": _LEAVE_OUT,
        "gateway": "the subnet alone is given",
        "ip_range": "the subnet alone is given",
    },
    "secrets.*": {"environment": "write the value to a file and name that under file"},
    "configs.*": {
        "content": "write it to a file and name that under file",
        "environment": "write the value to a file and name that under file",
    },
}


def check_foreign(file: Value) -> None:
    """Raises ComposeError, with advice, if a stack file has one of the keys in ``_KEYS``, which only Compose files
    may have.
    """
    for pattern, keys in _KEYS.items():
        for path, mapping in matching(file, pattern):
            for key, item in mapping.items():
                if key in keys:
                    text = f"this key of Compose is not supported in stack files: {keys[key]}"
                    raise ComposeError(item, member(path, key), text)
