"""Checks a spec's mode, its update settings and its dependencies. Pure; error texts are Docker's where Docker has
one."""

from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL, parse_promote_after
from pyswarm.common.services.schedules import read_schedule
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import (
    ReplicatedJob,
    ReplicatedMode,
    RestartPolicy,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
)
from pyswarm.common.types.service import CANARY_LABEL

#: The most replicas of a service. It is far more than one cluster runs, but keeps a typing error from making a
#: million tasks.
MAX_REPLICAS: Final = 100_000


def check_mode(spec: ServiceSpec) -> None:
    """Raises InvalidArgument if a spec has several modes, settings that do not fit its mode, or an invalid number
    of replicas.
    """
    mode = spec.mode
    chosen = (mode.replicated, mode.everywhere, mode.replicated_job, mode.global_job)
    if sum(setting is not None for setting in chosen) > 1:
        raise InvalidArgument("must specify only one service mode")
    if read_schedule(spec.labels) is not None and not mode.is_job:
        raise InvalidArgument("only a job can have a schedule: create it with --mode replicated-job or global-job")
    _check_canaries(spec)
    _check_promote_after(spec)
    if mode.is_job:
        if spec.update_config is not None or spec.rollback_config is not None:
            raise InvalidArgument("Jobs may not have an update config")
        if mode.replicated_job is not None:
            _check_number(spec.max_concurrent, "Maximum concurrent jobs must not be negative")
            _check_number(spec.completions, "Total completed jobs must not be negative")
    elif not mode.is_global:
        _check_number(spec.replicas, "Number of replicas must be non-negative")


def _check_canaries(spec: ServiceSpec) -> None:
    text = spec.labels.get(CANARY_LABEL)
    if text is None:
        return
    if not is_number(text) or len(text) > len(str(MAX_REPLICAS)):
        raise InvalidArgument(f'invalid label {CANARY_LABEL} "{excerpt(text)}": it must be a number of replicas')
    if spec.mode.is_job:
        raise InvalidArgument(f"a job cannot have canaries: leave out --update-canary or the label {CANARY_LABEL}")


def _check_promote_after(spec: ServiceSpec) -> None:
    text = spec.labels.get(PROMOTE_AFTER_LABEL, "0")
    try:
        parse_promote_after(text)
    except ValueError:
        raise InvalidArgument(
            f'invalid label {PROMOTE_AFTER_LABEL} "{excerpt(text)}": it must be a duration, such as 10m'
        ) from None


def _check_number(number: int, negative: str) -> None:
    if number < 0:
        raise InvalidArgument(f"invalid number of replicas {number}: {negative}")
    if number > MAX_REPLICAS:
        raise InvalidArgument(f"invalid number of replicas {number}: at most {MAX_REPLICAS} are supported")


def check_same_mode(old: ServiceMode, new: ServiceMode) -> None:
    """Raises InvalidArgument if an update would change a service's mode."""
    if old.kind != new.kind:
        raise InvalidArgument("service mode change is not allowed")


def with_numbers(spec: ServiceSpec) -> ServiceMode:
    """Returns the spec's mode with the defaults filled in for its replicas, or for a replicated job's concurrency
    and completions. A global mode is returned unchanged.
    """
    mode = spec.mode
    if mode.replicated_job is not None:
        job = ReplicatedJob(max_concurrent=spec.max_concurrent, total_completions=spec.completions)
        return ServiceMode(replicated_job=job)
    return mode if mode.is_global else ServiceMode(replicated=ReplicatedMode(replicas=spec.replicas))


def check_restart_policy(policy: RestartPolicy) -> None:
    """Raises InvalidArgument for an unknown condition or a negative number."""
    if policy.condition not in ("none", "on-failure", "any"):
        raise InvalidArgument(f'invalid RestartCondition: "{excerpt(policy.condition)}"')
    if policy.delay_ns is not None and policy.delay_ns < 0:
        raise InvalidArgument("TaskSpec: restart-delay cannot be negative")
    if policy.window_ns is not None and policy.window_ns < 0:
        raise InvalidArgument("TaskSpec: restart-window cannot be negative")
    if policy.max_attempts is not None and policy.max_attempts < 0:
        raise InvalidArgument("TaskSpec: restart-max-attempts cannot be negative")


def check_update_config(config: UpdateConfig, *, rollback: bool = False) -> None:
    """Raises InvalidArgument for an invalid setting of a rolling update, or of a rollback if ``rollback`` is set.

    A rollback may have the failure action ``rollback``, as in Docker, and then pauses when it fails.
    """
    kind = "rollback" if rollback else "update"
    if config.parallelism < 0:
        raise InvalidArgument(f"TaskSpec: {kind}-parallelism cannot be negative")
    if config.delay_ns < 0:
        raise InvalidArgument(f"TaskSpec: {kind}-delay cannot be negative")
    if config.monitor_ns < 0:
        raise InvalidArgument(f"TaskSpec: {kind}-monitor cannot be negative")
    if not 0 <= config.max_failure_ratio <= 1:
        raise InvalidArgument(f"TaskSpec: {kind}-maxfailureratio cannot be less than 0 or bigger than 1")
    if config.failure_action not in ("pause", "continue", "rollback"):
        raise InvalidArgument(f"unrecognized {kind} failure action {excerpt(config.failure_action)}")
    if config.order not in ("stop-first", "start-first"):
        raise InvalidArgument(f"unrecognized {kind} order {excerpt(config.order)}")


def check_extras(extras: ServiceExtras, name: str) -> None:
    """Raises InvalidArgument if the settings that pyswarm adds to the spec of the service ``name`` are invalid:
    its dependencies, how long an update may go without progress, or whether tasks stay on the node of their
    volumes. This does not look at other services.
    """
    seen: set[str] = set()
    for dependency in extras.depends_on:
        other = dependency.service
        if not other:
            raise InvalidArgument("depends-on: the name of a service is missing")
        if dependency.condition not in ("started", "healthy", "completed"):
            raise InvalidArgument(
                f'depends-on {excerpt(other)}: unknown condition "{excerpt(dependency.condition)}": '
                "it must be started, healthy or completed"
            )
        if other == name:
            raise InvalidArgument(f"depends-on: service {name} cannot depend on itself")
        if other in seen:
            raise InvalidArgument(f"depends-on: service {excerpt(other)} is given more than once")
        seen.add(other)
    if extras.progress_deadline_ns < 0:
        raise InvalidArgument("update-progress-deadline cannot be negative")
    if extras.volume_placement not in ("follow", "free"):
        raise InvalidArgument(
            f'invalid volume placement "{excerpt(extras.volume_placement)}": it must be follow or free'
        )
