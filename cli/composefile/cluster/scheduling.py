"""Translates the keys of a Compose service that say where, when and how often its tasks run, such as ``deploy``,
``restart`` and ``depends_on``, into their form for a stack. Pure.
"""

from collections.abc import Collection

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import picked, with_nanoseconds
from pyswarm.cli.composefile.convert.schedule import schedule_labels
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.specs.mode import MODES
from pyswarm.common.docker.labels import KEPT_RESTART_LABEL

#: The swarm's restart conditions for the values of ``restart``, which Compose also accepts as a ``condition``.
_CONDITIONS = {"no": "none", "always": "any", "unless-stopped": "any"}
_COMPLETED = "service_completed_successfully"
_UPDATES = ("update_config", "rollback_config")


def awaited(project: Project) -> set[str]:
    """Returns the names of the services for which another service waits with ``service_completed_successfully``.
    They run as swarm jobs.

    Waiting services that profiles or the command line have left out count too, so that starting a job alone does
    not make it a long-running service.
    """
    return {
        name
        for service in {**project.disabled, **project.model["services"]}.values()
        for name, dependency in service.get("depends_on", {}).items()
        if dependency.get("condition") == _COMPLETED
    }


def deploy(name: str, service: Config, jobs: Collection[str], notices: Notices, kept_restart: str = "") -> Config:
    """Returns a Compose service's ``deploy`` section in the form for a stack, without its resources. A service
    that has a ``pyswarm.schedule`` label or is among ``jobs`` gets the mode ``replicated-job`` or ``global-job``.
    ``kept_restart`` is the restart condition that the service has brought from a stack, and applies unless the
    file names another. Raises InvalidValue.
    """
    given = service.get("deploy", {})
    found = picked(given, ("endpoint_mode", "labels", "replicas"))
    mode = given.get("mode") or "replicated"
    if mode not in MODES:
        raise InvalidValue(f'"{mode}" is none of {", ".join(MODES)}', "services", name, "deploy", "mode")
    if schedule_labels(name, service) and not mode.endswith("-job"):
        mode += "-job"
    if name in jobs and not mode.endswith("-job"):
        notices.declare("awaited-job", name)
        mode += "-job"
    found["mode"] = mode
    if "scale" in service:
        found["replicas"] = service["scale"]
    for key, config in picked(given, _UPDATES).items():
        if mode.endswith("-job"):
            notices.declare("job-update", name, key=key)
        else:
            found[key] = with_nanoseconds(config, "delay", "monitor")
    if kept_restart and not (given.get("restart_policy") or service.get("restart")):
        found["restart_policy"] = {"condition": kept_restart}
        found["labels"] = {**found.get("labels", {}), KEPT_RESTART_LABEL: kept_restart}
    elif policy := _restart_policy(name, service, notices):
        found["restart_policy"] = policy
    found["placement"] = _placement(name, service, notices)
    return found


def _restart_policy(name: str, service: Config, notices: Notices) -> Config:
    """Returns a Compose service's ``deploy.restart_policy`` in the form for a stack.

    Without that section, the condition is ``on-failure`` if ``restart`` is not set, and ``none`` for ``restart:
    "no"``. For other values of ``restart`` the result is empty, and a later step derives the policy from that key.
    """
    policy = with_nanoseconds(service.get("deploy", {}).get("restart_policy", {}), "delay", "window")
    if policy:
        condition = policy.get("condition") or "any"
        return {**policy, "condition": _CONDITIONS.get(condition, condition)}
    if not service.get("restart"):
        notices.declare("no-restart", name)
        return {"condition": "on-failure"}
    return {"condition": "none"} if service["restart"] == "no" else {}


def _placement(name: str, service: Config, notices: Notices) -> Config:
    """Returns the service's ``placement``, with a constraint on the architecture if its ``platform`` names one.
    Raises InvalidValue for a platform ``SYSTEM/ARCHITECTURE`` whose system is not Linux.
    """
    placement: Config = service.get("deploy", {}).get("placement", {})
    platform = service.get("platform", "").lower()
    system, _, rest = platform.partition("/")
    if rest and system != "linux":
        raise InvalidValue(f'"{platform}" is not supported: hosts run Linux', "services", name, "platform")
    architecture = rest.partition("/")[0] or system
    if architecture in ("", "linux"):
        return placement
    notices.declare("platform", name, architecture=architecture)
    constraints = [*placement.get("constraints", []), f"node.platform.arch=={architecture}"]
    return {**placement, "constraints": constraints}


def depends_on(name: str, services: dict[str, Config], notices: Notices) -> Config:
    """Returns the services on which the service ``name`` depends, each with its ``condition``. Dependencies that
    are not in ``services`` or have no replicas are dropped. Raises InvalidValue if the service waits for the
    completion of a service that runs on a schedule.
    """
    service, found = services[name], {}
    # Compose adds these dependencies itself, with restart.
    implied = {text.partition(":")[0] for key in ("links", "volumes_from") for text in service.get(key, [])}
    implied.add(str(service.get("network_mode", "")).partition(":")[2])
    for other, dependency in service.get("depends_on", {}).items():
        if other not in services or replicas(services[other]) == 0:
            continue
        if dependency.get("condition") == _COMPLETED and schedule_labels(other, services[other]):
            text = (
                f"{name} would not start before the first scheduled run of {other}: "
                "remove this dependency, or wait for a copy of the job without a schedule"
            )
            raise InvalidValue(text, "services", name, "depends_on", other)
        if dependency.get("restart") and other not in implied:
            notices.declare("dependency-restart", name)
        if not dependency.get("required", True):
            notices.declare("optional-dependency", name, service=other)
        found[other] = picked(dependency, ("condition",))
    return found


def replicas(service: Config) -> int:
    """Returns how many tasks the file asks for, with ``scale`` or ``deploy.replicas``."""
    return int(service.get("scale", service.get("deploy", {}).get("replicas", 1)))
