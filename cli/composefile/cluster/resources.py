"""Translates a Compose service's resource limits and reservations, from ``deploy.resources`` and from keys such as
``mem_limit``, into their form for a stack. Pure.
"""

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import CPU_PERIOD_US, picked
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue

_RATES = ("device_read_bps", "device_write_bps", "device_read_iops", "device_write_iops")
_GPU_CAPABILITIES = {"gpu", "nvidia", "compute", "compat32", "graphics", "utility", "video", "display"}


def host_limits(name: str, service: Config) -> Config:
    """Returns the service's limits that only the engine applies and the scheduler ignores: CPU shares, cpuset,
    soft memory limit and block I/O. Raises InvalidValue.
    """
    found = picked(service, ("cpu_shares", "cpuset", "mem_reservation"))
    blkio = service.get("blkio_config", {})
    if "weight" in blkio:
        found["blkio_weight"] = blkio["weight"]
    for key, rates in picked(blkio, _RATES).items():
        if not all(rate.keys() >= {"Path", "Rate"} for rate in rates):
            raise InvalidValue("each needs a path and a rate above 0", "services", name, "blkio_config", key)
        found[key] = [{"Path": rate["Path"], "Rate": int(rate["Rate"])} for rate in rates]
    return found


def resources(name: str, service: Config, notices: Notices) -> Config:
    """Returns a Compose service's ``deploy.resources`` in the form for a stack, with the values of keys such as
    ``mem_limit``, ``cpus`` and ``gpus`` merged in. Raises InvalidValue.
    """
    given = service.get("deploy", {}).get("resources", {})
    limits, reserved = given.get("limits", {}), given.get("reservations", {})
    quota_cpus = service.get("cpu_quota", 0) / (service.get("cpu_period") or CPU_PERIOD_US)
    memory_bytes = max(int(limits.get("memory") or service.get("mem_limit", 0)), 0)
    found: Config = {
        "limits": {
            "cpus": _cpus(limits.get("cpus") or service.get("cpus") or quota_cpus),
            "memory": memory_bytes,
            "pids": max(limits.get("pids") or service.get("pids_limit", 0), 0),
        },
        "reservations": {
            "cpus": _cpus(reserved.get("cpus", 0)),
            "memory": int(reserved.get("memory", 0)),
            "generic_resources": [*reserved.get("generic_resources", []), *_gpus(name, service, notices)],
        },
    }
    if "mem_swappiness" in service:
        found["swappiness"] = int(service["mem_swappiness"])
    # Compose's number is memory and swap together.
    total_bytes = int(service.get("memswap_limit", 0))
    if total_bytes > 0 and not 0 < memory_bytes <= total_bytes:
        raise InvalidValue("needs a mem_limit that is not above it", "services", name, "memswap_limit")
    if total_bytes and memory_bytes:
        found["swap"] = max(total_bytes - memory_bytes, -1)
    return found


def _cpus(cpus: float) -> str:
    return f"{max(cpus, 0):.9f}"


def _gpus(name: str, service: Config, notices: Notices) -> list[Config]:
    """Returns a list with one reservation of the swarm's generic resource ``gpu``, for the number of GPUs that the
    service asks for, or an empty list if it asks for none. Raises InvalidValue for a reserved device that is no
    GPU, or has the driver ``cdi``.
    """
    devices = service.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", [])
    for index, device in enumerate(devices):
        if device.get("driver") == "cdi" or not _GPU_CAPABILITIES.intersection(device.get("capabilities", ())):
            where = ("services", name, "deploy", "resources", "reservations", "devices", str(index))
            raise InvalidValue("not supported in a swarm: only GPUs can be reserved, and not by CDI", *where)
    # A request for "all" GPUs has the count -1. It reserves one GPU, because hosts differ in how many they have.
    count = sum(
        max(request.get("count", 0), len(request.get("device_ids", ())), 1)
        for request in (*devices, *service.get("gpus", ()))
    )
    if not count and service.get("runtime") == "nvidia":
        # This runtime is the default on the hosts that advertise GPUs.
        count = 1
    if not count:
        return []
    notices.declare("gpus", name, count=count)
    return [{"discrete_resource_spec": {"kind": "gpu", "value": count}}]
