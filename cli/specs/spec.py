"""Applies the options that ``service create`` and ``service update`` share to a service's spec."""

from collections.abc import Mapping
from typing import Any

from pyswarm.cli.shared.errors import CliError, not_supported
from pyswarm.cli.specs import capabilities
from pyswarm.common.docker.labels import AUTO, PROJECT_LABEL, ROLLBACK_ORDER_LABEL, UPDATE_ORDER_LABEL
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

Spec = dict[str, Any]
Given = Mapping[str, Any]

_SECOND_NS = 10**9
_DEFAULT_UPDATE = {
    "Parallelism": 1, "Delay": 0, "FailureAction": "pause", "Monitor": 5 * _SECOND_NS, "MaxFailureRatio": 0,
    "Order": "stop-first",
}  # fmt: skip
_DEFAULT_RESTART = {"Condition": "any", "Delay": 5 * _SECOND_NS, "MaxAttempts": 0}

_CONTAINER = (
    ("entrypoint", "Command"), ("hostname", "Hostname"), ("init", "Init"), ("read_only", "ReadOnly"),
    ("stop_grace_period", "StopGracePeriod"), ("stop_signal", "StopSignal"), ("tty", "TTY"), ("user", "User"),
    ("workdir", "Dir"),
)  # fmt: skip
_RESOURCES = (
    ("Limits", "limit_cpu", "NanoCPUs"), ("Limits", "limit_memory", "MemoryBytes"),
    ("Limits", "limit_pids", "Pids"), ("Reservations", "reserve_cpu", "NanoCPUs"),
    ("Reservations", "reserve_memory", "MemoryBytes"),
)  # fmt: skip
_RESTART = (
    ("restart_condition", "Condition"), ("restart_delay", "Delay"), ("restart_max_attempts", "MaxAttempts"),
    ("restart_window", "Window"),
)  # fmt: skip
_UPDATE_KINDS = (
    ("update", "UpdateConfig", UPDATE_ORDER_LABEL),
    ("rollback", "RollbackConfig", ROLLBACK_ORDER_LABEL),
)
_UPDATE = (
    ("parallelism", "Parallelism"), ("delay", "Delay"), ("monitor", "Monitor"),
    ("failure_action", "FailureAction"), ("max_failure_ratio", "MaxFailureRatio"), ("order", "Order"),
)  # fmt: skip
_HEALTH = (
    ("health_interval", "Interval"), ("health_timeout", "Timeout"), ("health_start_period", "StartPeriod"),
    ("health_start_interval", "StartInterval"), ("health_retries", "Retries"),
)  # fmt: skip
_BANDWIDTH = (("limit_ingress", "IngressBps"), ("limit_egress", "EgressBps"))
#: Some of the options that Docker's services do not have, each with its field in the spec's ``Pyswarm``.
_EXTRAS = (("update_progress_deadline", "ProgressDeadline"), ("volume_placement", "VolumePlacement"))


def apply_shared(spec: Spec, given: Given) -> None:
    """Puts most of the options that ``service create`` and ``service update`` share into a service's ``spec``, in
    place: those for the container, health check, resources, restarts, logging, updates and so on.

    Other modules apply the rest, such as the number of tasks, the domains and the schedule.
    """
    template = spec.setdefault("TaskTemplate", {})
    container = template.setdefault("ContainerSpec", {})
    container.update(_given_fields(given, _CONTAINER))
    _apply_isolation(container, given)
    _apply_capabilities(container, given)
    _apply_health(container, given)
    _apply_resources(template, given)
    if policy := _given_fields(given, _RESTART):
        template["RestartPolicy"] = {**(template.get("RestartPolicy") or _DEFAULT_RESTART), **policy}
    if given["log_driver"]:
        template["LogDriver"] = {"Name": given["log_driver"], "Options": dict(given["log_opt"])}
    if placement := _given_fields(given, (("replicas_max_per_node", "MaxReplicas"),)):
        template["Placement"] = {**(template.get("Placement") or {}), **placement}
    _apply_update_configs(spec, given)
    if given["endpoint_mode"] is not None:
        spec["EndpointSpec"] = {**(spec.get("EndpointSpec") or {}), "Mode": given["endpoint_mode"]}
    if extras := _given_fields(given, _EXTRAS):
        spec["Pyswarm"] = {**(spec.get("Pyswarm") or {}), **extras}
    _apply_plain_options(template, given)
    _apply_bandwidth(template, given)


def _apply_update_configs(spec: Spec, given: Given) -> None:
    """Puts the options ``--update-*`` and ``--rollback-*``, except for ``--update-progress-deadline``, into the
    service's spec, in place.

    If a service of a Compose project gets its first such settings without an order, a label is added so that the
    managers go on choosing between start-first and stop-first. A given ``--update-order`` or ``--rollback-order``
    removes that label.
    """
    for kind, field, label in _UPDATE_KINDS:
        if config := _given_fields(given, [(f"{kind}_{option}", name) for option, name in _UPDATE]):
            labels = spec.get("Labels") or {}
            if "Order" in config:
                labels.pop(label, None)
            elif PROJECT_LABEL in labels and not spec.get(field):
                labels[label] = AUTO
            spec[field] = {**_DEFAULT_UPDATE, **(spec.get(field) or {}), **config}


def _apply_plain_options(template: Spec, given: Given) -> None:
    for option in PLAIN_OPTIONS:
        if (value := given[option.flag.replace("-", "_")]) is not None:
            part, field = option.api_path
            template[part] = {**(template.get(part) or {}), field: value}


def _apply_bandwidth(template: Spec, given: Given) -> None:
    if bandwidth := _given_fields(given, _BANDWIDTH):
        extras = template.get("Pyswarm") or {}
        template["Pyswarm"] = {**extras, "Bandwidth": {**(extras.get("Bandwidth") or {}), **bandwidth}}


def _given_fields(given: Given, options: Any) -> Spec:
    """Returns the values of those ``options`` that were given, by their field names in the API.

    ``options`` are pairs of an option's name and its field's name.
    """
    return {name: given[option] for option, name in options if given[option] is not None}


def _apply_isolation(container: Spec, given: Given) -> None:
    """Puts ``--isolation`` into the container's spec. Refuses any value but the default, as Linux containers have
    no other.
    """
    if given["isolation"] not in (None, "", "default"):
        raise not_supported(f"--isolation {given['isolation']}")
    if given["isolation"] is not None:
        container["Isolation"] = given["isolation"]


def _apply_capabilities(container: Spec, given: Given) -> None:
    add, drop = given["cap_add"], given["cap_drop"]
    if add or drop:
        if twice := capabilities.contradictory(add, drop):
            raise CliError(f"capability {twice[0]} cannot be added and dropped at once")
        present = (container.get("CapabilityAdd") or (), container.get("CapabilityDrop") or ())
        container["CapabilityAdd"], container["CapabilityDrop"] = capabilities.updated(present, add, drop)


def _apply_health(container: Spec, given: Given) -> None:
    command, settings = given["health_cmd"], _given_fields(given, _HEALTH)
    if given["no_healthcheck"]:
        if command is not None or settings:
            raise CliError("--no-healthcheck conflicts with --health-* options")
        container["Healthcheck"] = {"Test": ["NONE"]}
    elif command is not None or settings:
        check = {**(container.get("Healthcheck") or {}), **settings}
        if check.get("Test") == ["NONE"]:
            del check["Test"]
        if command is not None:
            check["Test"] = ["CMD-SHELL", command] if command else []
        container["Healthcheck"] = check


def _apply_resources(template: Spec, given: Given) -> None:
    resources = template.setdefault("Resources", {})
    for part, option, name in _RESOURCES:
        if given[option] is not None:
            resources[part] = {**(resources.get(part) or {}), name: given[option]}
    resources.update(
        _given_fields(given, (("memory_swap", "SwapBytes"), ("memory_swappiness", "MemorySwappiness")))
    )
    if resources.get("SwapBytes") and not (resources.get("Limits") or {}).get("MemoryBytes"):
        raise CliError("memory swap provided, but no memory-limit was set")
