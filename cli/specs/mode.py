"""Reads and builds a service's mode, from ``--mode``, ``--replicas`` and ``--max-concurrent``. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from pyswarm.cli.shared.errors import CliError, UsageError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ReplicatedJob, ServiceMode, ServiceSpec


#: The name of each mode in the API, by its name on the command line.
MODES = {
    "replicated": "Replicated", "global": "Global", "replicated-job": "ReplicatedJob", "global-job": "GlobalJob",
}  # fmt: skip
_REPLICATED = "can only be used with replicated or replicated-job mode"
_CONCURRENT = "max-concurrent can only be used with replicated-job mode"


def mode_of(spec: ServiceSpec) -> str:
    """Returns the mode of a service's spec, by its name on the command line, such as ``replicated-job``."""
    present = spec.get("Mode") or {}
    return next((name for name, field in MODES.items() if present.get(field) is not None), "replicated")


def is_job(mode: str) -> bool:
    """Returns whether the mode is that of a job, whose tasks are supposed to end."""
    return mode.endswith("-job")


def concurrent_of(spec: ServiceSpec) -> int:
    """Returns how many tasks of a replicated job may run at once."""
    return spec["Mode"]["ReplicatedJob"].get("MaxConcurrent", 1)


def completions_of(spec: ServiceSpec) -> int:
    """Returns how many tasks of a replicated job are to complete."""
    return spec["Mode"]["ReplicatedJob"].get("TotalCompletions", concurrent_of(spec))


def new_mode(given: dict[str, Any]) -> ServiceMode:
    """Returns the ``Mode`` of a new service's spec, from the options of ``service create``.

    Raises CliError for options that do not fit the mode.
    """
    modes = given["mode"] or ("replicated",)
    if len(set(modes)) > 1:
        raise CliError("must specify only one service mode")
    mode = modes[0]
    if mode not in MODES:
        raise UsageError(f"unknown mode: {mode}, the modes are {', '.join(MODES)}")
    replicas, concurrent = given["replicas"], given["max_concurrent"]
    if mode in ("global", "global-job"):
        if replicas is not None:
            raise CliError(f"replicas {_REPLICATED}")
        if given["replicas_max_per_node"]:
            raise CliError(f"replicas-max-per-node {_REPLICATED}")
    if mode != "replicated-job" and concurrent is not None:
        raise CliError(_CONCURRENT)
    return mode_with(mode, replicas, concurrent)


def mode_with(mode: str, replicas: int | None, concurrent: int | None = None) -> ServiceMode:
    """Returns the ``Mode`` of a spec, from a name in ``MODES`` and the numbers that apply to that mode. A number
    that is None is left out, except that a job then runs all of its ``replicas`` at once.
    """
    if mode == "global":
        return {"Global": {}}
    if mode == "global-job":
        return {"GlobalJob": {}}
    if mode == "replicated":
        return {"Replicated": {} if replicas is None else {"Replicas": replicas}}
    job: ReplicatedJob = {} if replicas is None else {"MaxConcurrent": replicas, "TotalCompletions": replicas}
    if concurrent is not None:
        job["MaxConcurrent"] = concurrent
    return {"ReplicatedJob": job}


def updated_mode(spec: ServiceSpec, given: dict[str, Any]) -> ServiceMode:
    """Returns the spec's ``Mode`` with the numbers that were given to ``service update``. The kind of mode never
    changes.

    Raises CliError for options that do not fit the mode.
    """
    mode = mode_of(spec)
    content = spec["Mode"]
    if given["replicas"] is not None:
        if mode != "replicated":
            raise CliError("replicas can only be used with replicated mode")
        content = {"Replicated": {"Replicas": given["replicas"]}}
    if given["replicas_max_per_node"] and mode in ("global", "global-job"):
        raise CliError(f"replicas-max-per-node {_REPLICATED}")
    if given["max_concurrent"] is not None:
        if mode != "replicated-job":
            raise CliError(_CONCURRENT)
        content = {"ReplicatedJob": {**content["ReplicatedJob"], "MaxConcurrent": given["max_concurrent"]}}
    return content


def scaled(spec: ServiceSpec, number: int) -> ServiceMode:
    """Returns the spec's ``Mode`` with ``number`` replicas, or for a job with so many completions.

    Raises CliError for a global mode, which has no such number.
    """
    mode = mode_of(spec)
    if mode == "replicated":
        return {"Replicated": {"Replicas": number}}
    if mode == "replicated-job":
        return {"ReplicatedJob": {**spec["Mode"]["ReplicatedJob"], "TotalCompletions": number}}
    raise CliError(f"scale {_REPLICATED}")
