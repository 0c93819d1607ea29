"""Checks the host options of a spec, such as devices, which Docker's services do not have, and its use of the
engine's own networks. Pure.
"""

import re
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import ENGINE_NETWORKS, DeviceMapping, EndpointSpec, HostOptions, TaskSpec
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: The smallest memory reservation that the engine accepts.
MIN_ENGINE_MEMORY_BYTES: Final = 6 * 1024 * 1024
MAX_CPUS: Final = 1024
MIN_BANDWIDTH_BPS: Final = 8_000
#: The highest bandwidth limit, in bits per second. The kernel's token bucket has 32 bits for the bytes per second.
MAX_BANDWIDTH_BPS: Final = 32_000_000_000
_CPUS = re.compile(r"[0-9]{1,4}(?:-[0-9]{1,4})?(?:,[0-9]{1,4}(?:-[0-9]{1,4})?)*")
_SECURITY = re.compile(
    r"no-new-privileges(?:[=:](?:true|false))?|seccomp[=:]unconfined|apparmor[=:][\w./-]+|label[=:]\S+"
    r"|systempaths=unconfined"
)
_RATES = ("device_read_bps", "device_write_bps", "device_read_iops", "device_write_iops")


def check_host_options(spec: TaskSpec) -> None:
    """Raises InvalidArgument for the first invalid host option of a task spec, such as a device, a security option
    or a bandwidth limit.
    """
    options = spec.pyswarm
    for device in options.devices:
        _check_device(device)
    for option in options.security_opt:
        if not _SECURITY.fullmatch(option):
            raise InvalidArgument(
                f'invalid security option "{excerpt(option)}": no-new-privileges, seccomp=unconfined, '
                "apparmor=PROFILE, label=... and systempaths=unconfined are allowed"
            )
    if options.privileged and (spec.container_spec.capability_drop or options.security_opt):
        raise InvalidArgument("--privileged conflicts with --cap-drop and --security-opt")
    if options.cpuset_cpus:
        _check_cpus(options.cpuset_cpus)
    _check_device_rates(options)
    _check_memory_reservation(spec)
    _check_bandwidth(spec)
    for plain in PLAIN_OPTIONS:
        try:
            plain.check(plain.value_in(spec), plain.noun.lower())
        except ValueError as exc:
            raise InvalidArgument(str(exc)) from exc


def _check_device(device: DeviceMapping) -> None:
    for path in (device.path_on_host, device.path_in_container):
        if not path.startswith("/"):
            raise InvalidArgument(f'invalid device "{excerpt(path)}": it must be an absolute path')
    rights = device.cgroup_permissions
    if not rights or set(rights) - set("rwm") or len(set(rights)) != len(rights):
        raise InvalidArgument(f'invalid device permissions "{excerpt(rights)}": they must be of r, w and m')


def _check_cpus(text: str) -> None:
    if not _CPUS.fullmatch(text):
        raise InvalidArgument(f'invalid cpuset "{excerpt(text)}": it must be like 0-3,5')
    for part in text.split(","):
        first, _, last = part.partition("-")
        if int(first) > int(last or first):
            raise InvalidArgument(f'invalid cpuset "{excerpt(text)}": {part} begins above its end')
        if int(last or first) >= MAX_CPUS:
            raise InvalidArgument(f'invalid cpuset "{excerpt(text)}": cpus must be below {MAX_CPUS}')


def _check_device_rates(options: HostOptions) -> None:
    for field in _RATES:
        flag = "--" + field.replace("_", "-")
        for limit in getattr(options, field):
            if not limit.path.startswith("/"):
                raise InvalidArgument(f'invalid {flag} "{excerpt(limit.path)}": it must be an absolute path')
            if limit.rate <= 0:
                raise InvalidArgument(f"invalid {flag} rate {limit.rate}: it must be greater than 0")


def _check_memory_reservation(spec: TaskSpec) -> None:
    reserved, limit = spec.pyswarm.memory_reservation_bytes, spec.resources.limits.memory_bytes
    if reserved != 0 and reserved < MIN_ENGINE_MEMORY_BYTES:
        raise InvalidArgument(f"invalid memory reservation {reserved}: Must be at least 6MiB")
    if limit and reserved > limit:
        raise InvalidArgument(f"invalid memory reservation {reserved}: it is above the memory limit {limit}")


def _check_bandwidth(spec: TaskSpec) -> None:
    given = spec.pyswarm.bandwidth
    for flag, bps in (("--limit-ingress", given.ingress_bps), ("--limit-egress", given.egress_bps)):
        if bps and not MIN_BANDWIDTH_BPS <= bps <= MAX_BANDWIDTH_BPS:
            raise InvalidArgument(f"invalid {flag} {bps}: it must be from 8kbit to 32gbit, or 0 for no limit")
        if bps and any(attachment.target == "host" for attachment in spec.networks):
            raise InvalidArgument(f"{flag} cannot be combined with network host")


def check_networks(spec: TaskSpec, endpoint: EndpointSpec) -> None:
    """Raises InvalidArgument if a task uses the Docker engine's network ``host``, ``bridge`` or ``none`` together
    with a setting that such a network does not support.

    Such a task has no other network, no aliases, no driver options, no endpoint mode ``dnsrr`` and no ports on the
    routing mesh. Only on ``bridge`` may it publish ports in host mode.
    """
    engine = next((a for a in spec.networks if a.target in ENGINE_NETWORKS), None)
    if engine is None:
        return
    name = engine.target
    if engine.driver_opts:
        raise InvalidArgument(f"network {name} takes no driver options")
    if len(spec.networks) > 1:
        raise InvalidArgument(f"network {name} cannot be combined with other networks")
    if engine.aliases:
        raise InvalidArgument(f"network {name} has no aliases: its tasks are not in the cluster's DNS")
    if endpoint.mode == "dnsrr":
        raise InvalidArgument(f"network {name} cannot be combined with endpoint mode dnsrr")
    for port in endpoint.ports:
        if port.publish_mode == "ingress" or name != "bridge":
            raise InvalidArgument(
                f"network {name} cannot be combined with a port published in mode {port.publish_mode}"
            )
