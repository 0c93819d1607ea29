"""Explains why a task has failed or is not ready, and what helps. Pure."""

from typing import NamedTuple

from pyswarm.common.causes import TaskCause
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import REACH_STARTING_LABEL
from pyswarm.common.services.start_times import SLOW_START_S
from pyswarm.common.services.starting_peers import lets_peers_in
from pyswarm.common.services.task_texts import after_label, health_outputs, without_task_prefix
from pyswarm.common.types import ENGINE_NETWORKS, Service, Task, TaskState
from pyswarm.common.values.sizes import human_bytes
from pyswarm.manager.access.registries import ANONYMOUS
from pyswarm.manager.monitoring.status.wording import sentence

_MIB = 1 << 20


class Explanation(NamedTuple):
    """The texts and commands of a service's problem that depend on its cause.

    ``what`` follows the service's name in the problem's title, as in "has crashed".
    """

    what: str
    cause: str
    remedy: str
    commands: tuple[str, ...] = ()
    detail: str = ""
    #: Whether the application itself failed, so that its log helps and another service may be to blame.
    is_in_application: bool = False


def explain_failure(service: Service, task: Task, host: str, *, is_repeated: bool) -> Explanation:
    """Returns the cause of a task's failure and a remedy, judged from the task's state and causes. ``host`` is the
    name of the task's node, and ``is_repeated`` says that earlier tasks have failed too.
    """
    name, status = service.spec.name, task.status
    error = without_task_prefix(status.err or status.message)
    logs = command_line("pyswarm service logs --tail 50", name)
    tasks = command_line("pyswarm service ps --no-trunc", name)
    if TaskCause.NO_IMAGE in status.causes:
        image = task.spec.container_spec.image
        names_image = after_label(error).startswith(image)
        advice = "For a private registry, run 'pyswarm login'."
        if service.pull_auth.given_by or service.pull_auth.value == ANONYMOUS.value:
            # Whether the swarm's login counts depends on the rights of a user, but own credentials always work.
            advice = "For a private registry, run 'docker login', and add --with-registry-auth to the update."
        return Explanation(
            "cannot get its image",
            f"Node {host} cannot pull the image {image}.",
            f"Correct the image's name or tag, or push the image. {advice}",
            (command_line("pyswarm service update --image IMAGE", name),),
            after_label(error).removeprefix(image).removeprefix(": ") if names_image else error,
        )
    if TaskCause.OUT_OF_MEMORY in status.causes:
        explanation = explain_lack_of_memory(task, host, "the task")
        return explanation._replace(cause=explanation.cause + _exit_code(task))
    if TaskCause.UNHEALTHY in status.causes:
        return Explanation(
            "fails its health check",
            f"The health check failed on {host}, so the task was stopped.{_exit_code(task)}",
            "Fix the application or its health check. If the application starts slowly, "
            f"raise --health-start-period.{_advice_for_peers(service)}",
            (logs,),
            _check_output(error),
            is_in_application=True,
        )
    if TaskCause.EVICTED in status.causes:
        raise_limit = command_line("pyswarm service update --limit-disk SIZE", name)
        cause = f"The task was stopped on {host}: {after_label(error)}."
        return Explanation(
            "exceeds its disk limit", cause, "Write to a volume, or raise the limit.", (raise_limit,)
        )
    if status.was_interrupted:
        cause = f"The container was stopped on {host}: {after_label(status.message)}."
        cause += _exit_code(task)
        remedy = "Wait for the new task. Unless the host has restarted, find out who stopped the container."
        return Explanation("was interrupted", cause, remedy, (tasks,))
    if status.state is TaskState.COMPLETE:
        return Explanation(
            "keeps exiting" if is_repeated else "has exited",
            f"Its command ended with exit code 0 on {host}, but a service has to keep running.",
            "Run the command in the foreground. For work that ends, use --mode replicated-job.",
            (logs,),
            is_in_application=True,
        )
    if TaskCause.NON_ZERO_EXIT in status.causes and status.container_status is not None:
        crashes = "is in a crash loop" if is_repeated else "has crashed"
        return Explanation(
            "has failed" if service.spec.mode.is_job else crashes,
            f"Its command ended with exit code {status.container_status.exit_code} on {host}.",
            "Fix the error that its log shows.",
            (logs,),
            is_in_application=True,
        )
    cause = sentence(f"the task {'was rejected' if status.state is TaskState.REJECTED else 'failed'} on {host}")
    return Explanation(
        "cannot start", cause, "Correct the setting or the file that the error names.", (tasks,), error
    )


def explain_unready(service: Service, task: Task, host: str) -> Explanation:
    """Returns why a task whose container runs on ``host`` is overdue to become ready, and a remedy."""
    error, logs = task.status.err, command_line("pyswarm service logs --tail 50", task.service_name)
    if TaskCause.NOT_LISTENING in task.status.causes:
        return Explanation(
            "has a new task that does not listen",
            f"The new task on {host} {error}. The previous release listened.",
            "The task gets traffic once it listens on 0.0.0.0. If it is not meant to listen, deploy the service "
            "without its ports, expose and domains.",
            (logs,),
        )
    return Explanation(
        "is not healthy yet",
        f"The health check has not passed on {host} since the task started.",
        f"Wait, or fix the application or its health check. A start that takes over {SLOW_START_S / 60:.0f} "
        f"minutes needs a longer start_period.{_advice_for_peers(service)}",
        (logs,),
        _check_output(error),
    )


def _advice_for_peers(service: Service) -> str:
    """Returns a sentence with the label for health checks that need other tasks, if the label could help."""
    is_on_overlay = any(network.target not in ENGINE_NETWORKS for network in service.spec.task_template.networks)
    if not is_on_overlay or lets_peers_in(service.spec):
        return ""
    return f" If its peers must reach it before it is healthy, give it the label {REACH_STARTING_LABEL}=true."


def _check_output(error: str) -> str:
    printed = health_outputs(error)
    return f"The check printed: {printed[0].strip()}" if printed else ""


def _exit_code(task: Task) -> str:
    """Returns a sentence with the task's exit code to append to a cause, or "" if the code is 0 or unknown."""
    container = task.status.container_status
    return f" Its exit code was {container.exit_code}." if container is not None and container.exit_code else ""


def explain_lack_of_memory(task: Task, host: str, victim: str) -> Explanation:
    """Returns why the kernel has killed ``victim``, which is the task or some of its processes, and a remedy."""
    limit_bytes = task.spec.resources.limits.memory_bytes
    if limit_bytes:
        cause = f"The kernel killed {victim} on {host} at its memory limit of {human_bytes(limit_bytes)}."
        remedy = "Raise the limit, or make the application use less."
        memory = option("--limit-memory", f"{2 * limit_bytes // _MIB}M")
    else:
        cause = f"The kernel killed {victim}, as node {host} had no memory left."
        remedy = "Reserve the memory that the service needs, so that it is placed on a node with enough."
        memory = option("--reserve-memory", "SIZE")
    return Explanation(
        "runs out of memory",
        cause,
        remedy,
        (command_line("pyswarm service update", memory, task.service_name),),
    )
