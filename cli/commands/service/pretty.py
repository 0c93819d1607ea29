"""Formats a service for ``service inspect --pretty``, in Docker's layout, with further lines for the settings that
only pyswarm has.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from pyswarm.cli.shared.units import ago, format_bit_rate, go_duration, human_bytes
from pyswarm.cli.specs.domains import pretty_domains
from pyswarm.cli.specs.mode import MODES, completions_of, concurrent_of, mode_of
from pyswarm.cli.specs.ports import pretty_ports
from pyswarm.cli.specs.schedule import pretty_schedule
from pyswarm.common.docker.engine_socket import leads_to_swarm
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, UpdateStatus
    from pyswarm.cli.api.types.specs import (
        ContainerSpec,
        Driver,
        FileReference,
        HealthConfig,
        HostOptions,
        Limits,
        Placement,
        ResourceRequirements,
        Resources,
        ServiceExtras,
        ServiceSpec,
        UpdateConfig,
    )


def pretty_service(service: Service, networks: dict[str, str]) -> list[str]:
    """Returns the lines that ``service inspect --pretty`` prints for a service. ``networks`` maps network ids to
    names.
    """
    spec = service["Spec"]
    template = spec["TaskTemplate"]
    container = template["ContainerSpec"]
    lines = ["", f"ID:\t\t{service['ID']}", f"Name:\t\t{spec['Name']}"]
    if spec.get("Labels"):
        lines += ["Labels:", *_pairs(spec["Labels"], "=")]
    lines += [*_mode(spec), *pretty_schedule(service)]
    lines += _update_status(service.get("UpdateStatus") or {})
    lines += _placement(template.get("Placement") or {})
    lines += _update_config("Update", spec.get("UpdateConfig"))
    lines += _update_config("Rollback", spec.get("RollbackConfig"))
    lines += _container(container)
    lines += _files(container)
    lines += _log_driver(template.get("LogDriver"))
    lines += _resources(template.get("Resources") or {})
    attached = []
    for network in template.get("Networks") or []:
        attached.append(networks.get(network["Target"], network["Target"]))
        if address := network.get("IPv4Address"):
            attached.append(f"({address})")
    if attached:
        lines.append(f"Networks: {' '.join(attached)}")
    lines.append(f"Endpoint Mode:\t{(spec.get('EndpointSpec') or {}).get('Mode', 'vip')}")
    lines += pretty_ports(service)
    lines += _healthcheck(container.get("Healthcheck"))
    lines += pretty_domains(service)
    lines += _extras(spec.get("Pyswarm") or {})
    lines += _host_options(template.get("Pyswarm") or {})
    lines += _swarm_socket(container, spec.get("Labels") or {})
    return [*lines, ""]


def _swarm_socket(container: ContainerSpec, labels: dict[str, str]) -> list[str]:
    """Returns a line for each mount of Docker's socket at which the containers get the swarm's API instead of the
    engine's.
    """
    return [
        f"Swarm API:\tat {mount.get('Target', '')}, not the engine's own socket"
        for mount in container.get("Mounts") or []
        if leads_to_swarm(mount.get("Type", ""), mount.get("Source", ""), labels, container.get("Labels") or {})
    ]


def _pairs(pairs: dict[str, str], separator: str) -> list[str]:
    return [f" {key}{separator}{value}" if value else f" {key}" for key, value in sorted(pairs.items())]


def _mode(spec: ServiceSpec) -> list[str]:
    mode = mode_of(spec)
    lines = [f"Service Mode:\t{MODES[mode]}"]
    if mode == "replicated":
        lines.append(f" Replicas:\t{(spec['Mode'].get('Replicated') or {}).get('Replicas', 1)}")
    if mode == "replicated-job":
        lines += [f" Max Concurrent:\t{concurrent_of(spec)}", f" Total Completions:\t{completions_of(spec)}"]
    return lines


def _update_status(status: UpdateStatus) -> list[str]:
    if not status.get("State"):
        return []
    now = datetime.now(UTC)
    lines = ["UpdateStatus:", f" State:\t\t{status['State']}"]
    if status.get("StartedAt"):
        lines.append(f" Started:\t{ago(status['StartedAt'], now)}")
    if status["State"] == "completed" and status.get("CompletedAt"):
        lines.append(f" Completed:\t{ago(status['CompletedAt'], now)}")
    return [*lines, f" Message:\t{status.get('Message', '')}"]


def _placement(placement: Placement) -> list[str]:
    lines = ["Placement:"]
    if placement.get("Constraints"):
        lines.append(f" Constraints:\t[{' '.join(placement['Constraints'])}]")
    spread = [p["Spread"]["SpreadDescriptor"] for p in placement.get("Preferences") or [] if p.get("Spread")]
    if spread:
        lines.append(f" Preferences:   [{' '.join(f'spread={label}' for label in spread)}]")
    if placement.get("MaxReplicas"):
        lines.append(f" Max Replicas Per Node:   {placement['MaxReplicas']}")
    return lines


def _update_config(kind: str, config: UpdateConfig | None) -> list[str]:
    if config is None:
        return []
    order = f" {kind} order:"
    return [
        f"{kind}Config:",
        f" Parallelism:\t{config['Parallelism']}",
        *([f" Delay:\t\t{go_duration(config['Delay'])}"] if config["Delay"] else []),
        f" On failure:\t{config['FailureAction']}",
        *([f" Monitoring Period: {go_duration(config['Monitor'])}"] if config["Monitor"] else []),
        f" Max failure ratio: {config['MaxFailureRatio']:g}",
        f"{order:<20}{config['Order']}",
    ]


def _container(container: ContainerSpec) -> list[str]:
    lines = ["ContainerSpec:", f" Image:\t\t{container['Image']}"]
    for key in ("Command", "Args", "Env"):
        if container.get(key):
            lines.append(f" {key}:\t\t{' '.join(container[key])}")
    if container.get("Dir"):
        lines.append(f" Dir:\t\t{container['Dir']}")
    if container.get("Init") is not None:
        lines.append(f" Init:\t\t{str(container['Init']).lower()}")
    if container.get("User"):
        lines.append(f" User: {container['User']}")
    lines += _capabilities(container)
    if container.get("Sysctls"):
        lines += ["SysCtls:", *_pairs(container["Sysctls"], ": ")]
    if container.get("Ulimits"):
        limits = [f" {u['Name']}: {u.get('Soft', 0)}:{u.get('Hard', 0)}" for u in container["Ulimits"]]
        lines += ["Ulimits:", *limits]
    return lines + _mounts(container)


def _capabilities(container: ContainerSpec) -> list[str]:
    lines = []
    if added := container.get("CapabilityAdd"):
        lines.append(f" Add: {', '.join(added)}")
    if dropped := container.get("CapabilityDrop"):
        lines.append(f" Drop: {', '.join(dropped)}")
    return ["Capabilities:", *lines] if lines else []


def _mounts(container: ContainerSpec) -> list[str]:
    mounts = container.get("Mounts") or []
    lines = ["Mounts:"] if mounts else []
    for mount in mounts:
        lines += [
            f" Target:\t{mount.get('Target', '')}",
            f"  Source:\t{mount.get('Source', '')}",
            f"  ReadOnly:\t{str(mount.get('ReadOnly', False)).lower()}",
            f"  Type:\t\t{mount.get('Type', '')}",
        ]
    return lines


def _files(container: ContainerSpec) -> list[str]:
    configs = [(ref["ConfigName"], ref) for ref in container.get("Configs") or []]
    secrets = [(ref["SecretName"], ref) for ref in container.get("Secrets") or []]
    return _references("Configs", configs) + _references("Secrets", secrets)


def _references(title: str, named: Sequence[tuple[str, FileReference]]) -> list[str]:
    lines = [f"{title}:"] if named else []
    for name, reference in named:
        lines += [f" Target:\t{reference['File']['Name']}", f"  Source:\t{name}"]
        if version := (reference.get("Pyswarm") or {}).get("Version"):
            lines.append(f"  Version:\t{version}")
    return lines


def _log_driver(driver: Driver | None) -> list[str]:
    if driver is None:
        return []
    lines = ["Log Driver:"]
    if driver.get("Name"):
        lines.append(f" Name:\t\t{driver['Name']}")
    if options := driver.get("Options"):
        lines += [" LogOpts:", *(f" {line}" for line in _pairs(options, ":       "))]
    return lines


def _resources(resources: ResourceRequirements) -> list[str]:
    lines = []
    if reservations := resources.get("Reservations"):
        lines += [" Reservations:", *_cpu_and_memory(reservations)]
        for resource in reservations.get("GenericResources") or []:
            discrete = resource.get("DiscreteResourceSpec") or {}
            lines.append(f"  {discrete.get('Kind', '')}:\t\t{discrete.get('Value', 0)}")
    if limits := resources.get("Limits"):
        lines += [" Limits:", *_cpu_and_memory(limits)]
        if limits.get("Pids"):
            lines.append(f"  PIDs:\t\t{limits['Pids']}")
    if resources.get("SwapBytes") is not None:
        swap = resources["SwapBytes"]
        lines.append(f" Swap:\t\t{'unlimited' if swap < 0 else human_bytes(swap)}")
    if resources.get("MemorySwappiness") is not None:
        lines.append(f" Swappiness:\t{resources['MemorySwappiness']}")
    return ["Resources:", *lines] if lines else []


def _cpu_and_memory(amounts: Resources | Limits) -> list[str]:
    lines = [f"  CPU:\t\t{amounts['NanoCPUs'] / 10**9:g}"] if amounts.get("NanoCPUs") else []
    if amounts.get("MemoryBytes"):
        lines.append(f"  Memory:\t{human_bytes(amounts['MemoryBytes'])}")
    return lines


def _healthcheck(check: HealthConfig | None) -> list[str]:
    if check is None:
        return []
    lines = [
        " Healthcheck:",
        f"  Interval = {go_duration(check.get('Interval', 0))}",
        f"  Retries = {check.get('Retries', 0)}",
        f"  StartPeriod =\t{go_duration(check.get('StartPeriod', 0))}",
        f"  Timeout =\t{go_duration(check.get('Timeout', 0))}",
    ]
    if tests := check.get("Test"):
        lines += ["  Tests:", *(f"\t Test = {test}" for test in tests)]
    return lines


def _extras(extras: ServiceExtras) -> list[str]:
    depends_on = [f"{d['Service']}:{d.get('Condition', 'started')}" for d in extras.get("DependsOn") or []]
    lines = [f"Depends On:\t{' '.join(depends_on)}"] if depends_on else []
    if "ProgressDeadline" in extras:
        deadline = extras["ProgressDeadline"]
        lines.append(f"Update Progress Deadline: {go_duration(deadline) if deadline else 'none'}")
    if "VolumePlacement" in extras:
        lines.append(f"Volume Placement: {extras['VolumePlacement']}")
    return lines


def _host_options(options: HostOptions) -> list[str]:
    lines = []
    for device in options.get("Devices") or []:
        inside = device.get("PathInContainer") or device["PathOnHost"]
        lines.append(f" Device:\t{device['PathOnHost']}:{inside}:{device.get('CgroupPermissions', 'rwm')}")
    for option in PLAIN_OPTIONS:
        if option.title and (value := options.get(option.api_path[1])):
            shown = human_bytes(value) if option.kind == "bytes" and isinstance(value, int) else str(value).lower()
            lines.append(f" {option.title}:\t{shown}")
    bandwidth = options.get("Bandwidth") or {}
    for title, bps in (("Ingress", bandwidth.get("IngressBps")), ("Egress", bandwidth.get("EgressBps"))):
        if bps:
            lines.append(f" {title} Limit:\t{format_bit_rate(bps)}")
    lines += [f" Security Option:\t{option}" for option in options.get("SecurityOpt") or []]
    for title, rates in (
        ("Read Bytes", options.get("DeviceReadBps")),
        ("Written Bytes", options.get("DeviceWriteBps")),
        ("Reads", options.get("DeviceReadIops")),
        ("Writes", options.get("DeviceWriteIops")),
    ):
        lines += [f" {title} Per Second:\t{rate['Path']}:{rate['Rate']}" for rate in rates or []]
    return ["Host Options:", *lines] if lines else []
