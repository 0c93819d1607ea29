"""Applies the options that ``service create`` and ``service update`` share to a service's spec."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Literal

from pyswarm.cli.shared.errors import CliError, not_supported
from pyswarm.cli.shared.json_objects import object_at, without_none
from pyswarm.cli.specs import capabilities
from pyswarm.common.docker.labels import AUTO, PROJECT_LABEL, ROLLBACK_ORDER_LABEL, UPDATE_ORDER_LABEL
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL
from pyswarm.common.values.durations import go_duration
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import (
        Bandwidth,
        ContainerSpec,
        HealthConfig,
        Limits,
        ResourceRequirements,
        Resources,
        RestartPolicy,
        ServiceExtras,
        ServiceSpec,
        TaskSpec,
        UpdateConfig,
    )


_SECOND_NS = 10**9
_DEFAULT_UPDATE: UpdateConfig = {
    "Parallelism": 1, "Delay": 0, "FailureAction": "pause", "Monitor": 5 * _SECOND_NS, "MaxFailureRatio": 0,
    "Order": "stop-first",
}  # fmt: skip
_DEFAULT_RESTART: RestartPolicy = {"Condition": "any", "Delay": 5 * _SECOND_NS, "MaxAttempts": 0}

_UPDATE_KINDS: tuple[tuple[str, Literal["UpdateConfig", "RollbackConfig"], str], ...] = (
    ("update", "UpdateConfig", UPDATE_ORDER_LABEL),
    ("rollback", "RollbackConfig", ROLLBACK_ORDER_LABEL),
)


def apply_shared(spec: ServiceSpec, given: Mapping[str, Any]) -> None:
    """Puts most of the options that ``service create`` and ``service update`` share into a service's ``spec``, in
    place: those for the container, health check, resources, restarts, logging, updates and so on.

    Other modules apply the rest, such as the number of tasks, the domains and the schedule.
    """
    template = spec.setdefault("TaskTemplate", {})
    container = template.setdefault("ContainerSpec", {})
    container.update(_container_fields(given))
    _apply_isolation(container, given)
    _apply_capabilities(container, given)
    _apply_health(container, given)
    _apply_resources(template, given)
    if policy := _restart_policy(given):
        template["RestartPolicy"] = {**(template.get("RestartPolicy") or _DEFAULT_RESTART), **policy}
    if given["log_driver"]:
        template["LogDriver"] = {"Name": given["log_driver"], "Options": dict(given["log_opt"])}
    if (max_replicas := given["replicas_max_per_node"]) is not None:
        template["Placement"] = {**(template.get("Placement") or {}), "MaxReplicas": max_replicas}
    _apply_update_configs(spec, given)
    if given["update_canary"] is not None or given["update_promote_after"] is not None:
        _apply_canaries(spec, given["update_canary"], given["update_promote_after"])
    if given["endpoint_mode"] is not None:
        spec["EndpointSpec"] = {**(spec.get("EndpointSpec") or {}), "Mode": given["endpoint_mode"]}
    if extras := _extras(given):
        spec["Pyswarm"] = {**(spec.get("Pyswarm") or {}), **extras}
    _apply_plain_options(template, given)
    _apply_bandwidth(template, given)


def _container_fields(given: Mapping[str, Any]) -> ContainerSpec:
    """Returns the given options whose values go unchanged into the container's spec."""
    fields: ContainerSpec = {
        "Command": given["entrypoint"],
        "Hostname": given["hostname"],
        "Init": given["init"],
        "ReadOnly": given["read_only"],
        "StopGracePeriod": given["stop_grace_period"],
        "StopSignal": given["stop_signal"],
        "TTY": given["tty"],
        "User": given["user"],
        "Dir": given["workdir"],
    }
    return without_none(fields)


def _restart_policy(given: Mapping[str, Any]) -> RestartPolicy:
    policy: RestartPolicy = {
        "Condition": given["restart_condition"],
        "Delay": given["restart_delay"],
        "MaxAttempts": given["restart_max_attempts"],
        "Window": given["restart_window"],
    }
    return without_none(policy)


def _extras(given: Mapping[str, Any]) -> ServiceExtras:
    """Returns the given options that belong in the spec's ``Pyswarm``, because Docker's services lack them."""
    extras: ServiceExtras = {
        "ProgressDeadline": given["update_progress_deadline"],
        "VolumePlacement": given["volume_placement"],
    }
    return without_none(extras)


def _update_config(given: Mapping[str, Any], kind: str) -> UpdateConfig:
    """Returns the given options ``--KIND-*``, where ``kind`` is ``update`` or ``rollback``."""
    config: UpdateConfig = {
        "Parallelism": given[f"{kind}_parallelism"],
        "Delay": given[f"{kind}_delay"],
        "Monitor": given[f"{kind}_monitor"],
        "FailureAction": given[f"{kind}_failure_action"],
        "MaxFailureRatio": given[f"{kind}_max_failure_ratio"],
        "Order": given[f"{kind}_order"],
    }
    return without_none(config)


def _health_settings(given: Mapping[str, Any]) -> HealthConfig:
    """Returns the given options ``--health-*``, except for the command."""
    settings: HealthConfig = {
        "Interval": given["health_interval"],
        "Timeout": given["health_timeout"],
        "StartPeriod": given["health_start_period"],
        "StartInterval": given["health_start_interval"],
        "Retries": given["health_retries"],
    }
    return without_none(settings)


def _apply_update_configs(spec: ServiceSpec, given: Mapping[str, Any]) -> None:
    """Puts the options ``--update-*`` and ``--rollback-*``, except for ``--update-progress-deadline``, into the
    service's spec, in place.

    If a service of a Compose project gets its first such settings without an order, a label is added so that the
    managers go on choosing between start-first and stop-first. A given ``--update-order`` or ``--rollback-order``
    removes that label.
    """
    for kind, field, label in _UPDATE_KINDS:
        if config := _update_config(given, kind):
            labels = spec.get("Labels") or {}
            if "Order" in config:
                labels.pop(label, None)
            elif PROJECT_LABEL in labels and not spec.get(field):
                labels[label] = AUTO
            spec[field] = {**_DEFAULT_UPDATE, **(spec.get(field) or {}), **config}


def _apply_canaries(spec: ServiceSpec, count: int | None, promote_after_ns: int | None) -> None:
    """Sets the labels for ``--update-canary`` and ``--update-promote-after`` in the service's spec, in place. 0
    removes a label, and None leaves it.
    """
    # Imported here, so that other commands start without the stored types.
    from pyswarm.common.types.service import CANARY_LABEL

    labels = spec["Labels"] = spec.get("Labels") or {}
    if count:
        labels[CANARY_LABEL] = str(count)
    elif count is not None:
        labels.pop(CANARY_LABEL, None)
    if promote_after_ns:
        labels[PROMOTE_AFTER_LABEL] = go_duration(promote_after_ns)
    elif promote_after_ns is not None:
        labels.pop(PROMOTE_AFTER_LABEL, None)


def _apply_plain_options(template: TaskSpec, given: Mapping[str, Any]) -> None:
    for option in PLAIN_OPTIONS:
        if (value := given[option.flag.replace("-", "_")]) is not None:
            part, field = option.api_path
            object_at(template, [part])[field] = value


def _apply_bandwidth(template: TaskSpec, given: Mapping[str, Any]) -> None:
    limits: Bandwidth = {"IngressBps": given["limit_ingress"], "EgressBps": given["limit_egress"]}
    if bandwidth := without_none(limits):
        extras = template.get("Pyswarm") or {}
        template["Pyswarm"] = {**extras, "Bandwidth": {**(extras.get("Bandwidth") or {}), **bandwidth}}


def _apply_isolation(container: ContainerSpec, given: Mapping[str, Any]) -> None:
    """Puts ``--isolation`` into the container's spec. Refuses any value but the default, as Linux containers have
    no other.
    """
    if given["isolation"] not in (None, "", "default"):
        raise not_supported(f"--isolation {given['isolation']}")
    if given["isolation"] is not None:
        container["Isolation"] = given["isolation"]


def _apply_capabilities(container: ContainerSpec, given: Mapping[str, Any]) -> None:
    add, drop = given["cap_add"], given["cap_drop"]
    if add or drop:
        if twice := capabilities.contradictory(add, drop):
            raise CliError(f"capability {twice[0]} cannot be added and dropped at once")
        present = (container.get("CapabilityAdd") or (), container.get("CapabilityDrop") or ())
        container["CapabilityAdd"], container["CapabilityDrop"] = capabilities.updated(present, add, drop)


def _apply_health(container: ContainerSpec, given: Mapping[str, Any]) -> None:
    command, settings = given["health_cmd"], _health_settings(given)
    if given["no_healthcheck"]:
        if command is not None or settings:
            raise CliError("--no-healthcheck conflicts with --health-* options")
        container["Healthcheck"] = {"Test": ["NONE"]}
    elif command is not None or settings:
        check: HealthConfig = {**(container.get("Healthcheck") or {}), **settings}
        if check.get("Test") == ["NONE"]:
            del check["Test"]
        if command is not None:
            check["Test"] = ["CMD-SHELL", command] if command else []
        container["Healthcheck"] = check


def _apply_resources(template: TaskSpec, given: Mapping[str, Any]) -> None:
    resources = template.setdefault("Resources", {})
    limits: Limits = {
        "NanoCPUs": given["limit_cpu"],
        "MemoryBytes": given["limit_memory"],
        "Pids": given["limit_pids"],
    }
    if limits := without_none(limits):
        resources["Limits"] = {**(resources.get("Limits") or {}), **limits}
    reservations: Resources = {"NanoCPUs": given["reserve_cpu"], "MemoryBytes": given["reserve_memory"]}
    if reservations := without_none(reservations):
        resources["Reservations"] = {**(resources.get("Reservations") or {}), **reservations}
    swap: ResourceRequirements = {
        "SwapBytes": given["memory_swap"],
        "MemorySwappiness": given["memory_swappiness"],
    }
    resources.update(without_none(swap))
    if resources.get("SwapBytes") and not (resources.get("Limits") or {}).get("MemoryBytes"):
        raise CliError("memory swap provided, but no memory-limit was set")
