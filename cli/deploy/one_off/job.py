"""Derives the job of ``compose run``, a temporary service that runs once, from one of a project's services.
Pure.
"""

from typing import Any, NamedTuple

from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.convert.domains import without_domain_labels
from pyswarm.cli.composefile.convert.schedule import without_schedule_labels
from pyswarm.cli.composefile.project.model import Project
from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, ONE_OFF_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.docker.object_names import MAX_SERVICE_NAME_CHARS
from pyswarm.common.services.known_labels import CANARY_LABELS

#: Keys that the job does not inherit, except ``ports`` with ``--service-ports``. They would send the service's
#: requests to the job, run the job several times, or end it for not being the usual server.
_LEFT_OUT = ("container_name", "healthcheck", "ports", "scale")
_KEPT_OF_DEPLOY = ("placement", "resources")


class OneOffJob(NamedTuple):
    """What ``compose run`` is asked to run: a job that is derived from the project's ``service``.

    ``key`` is the job's name among the project's services. ``overrides`` replace the service's keys, except that
    their ``environment`` is added to the service's.
    """

    service: str
    key: str
    overrides: dict[str, Any]
    with_dependencies: bool
    with_ports: bool


def job_key(project: str, service: str, unique: str) -> str:
    """Returns the name that the job of ``compose run`` has among the project's services, such as
    ``web-run-3f9a1c``. The service's name is shortened if the job's name would be too long for the DNS.
    """
    suffix = f"-run-{unique}"
    return service[: max(1, MAX_SERVICE_NAME_CHARS - len(f"{project}_{suffix}"))] + suffix


def with_job(project: Project, job: OneOffJob) -> Project:
    """Returns the project with the job of ``compose run`` in place of the service that it is derived from. The
    other services stay enabled only if ``job.with_dependencies`` is set.

    The replaced service counts as disabled instead of removed, so that the job gets that service's data.
    """
    services = project.model["services"]
    given = services[job.service]
    deploy = {key: value for key, value in given.get("deploy", {}).items() if key in _KEPT_OF_DEPLOY}
    own_labels = without_schedule_labels(without_domain_labels(given.get("labels", {})))
    labels = {ONE_OFF_LABEL: job.service, IMAGE_VOLUMES_LABEL: "cache"}
    if job.with_ports and (allow := given.get("deploy", {}).get("labels", {}).get(PORTS_ALLOW_LABEL)):
        labels[PORTS_ALLOW_LABEL] = allow
    job_service = {
        **{key: value for key, value in given.items() if key not in _LEFT_OUT},
        **({"ports": given.get("ports", [])} if job.with_ports else {}),
        **job.overrides,
        "image": project.image_of(job.service),
        "environment": {**given.get("environment", {}), **job.overrides.get("environment", {})},
        "labels": {label: value for label, value in own_labels.items() if label not in CANARY_LABELS},
        "volumes": _with_own_anonymous_volumes(project, job.service),
        "networks": dict.fromkeys(given.get("networks", ())),
        "healthcheck": {"disable": True},
        "restart": "no",
        "deploy": {**deploy, "mode": "replicated-job", "labels": labels},
    }
    kept = {key: other for key, other in services.items() if job.with_dependencies and key != job.service}
    # Errors in the job then name the service's lines.
    written = project.position("services").data
    written[job.key] = written[job.service]
    return project._replace(
        model={**project.model, "services": {**kept, job.key: job_service}},
        disabled={**project.disabled, **{key: other for key, other in services.items() if key not in kept}},
    )


def _with_own_anonymous_volumes(project: Project, service: str) -> list[dict[str, Any]]:
    """Returns the service's mounts for the job of ``compose run``, in which anonymous volumes have no names. In a
    project that was taken over from Docker Compose, they have the names of the old containers' volumes, but the
    job must get new volumes.
    """
    moved_volumes = {} if project.moved_in is None else project.moved_in.volumes.get(service, {})
    mounts = []
    for mount in project.model["services"][service].get("volumes", ()):
        is_moved = mount["type"] == "volume" and mount.get("source") in moved_volumes.values()
        mounts.append({**mount, "source": ""} if is_moved else mount)
    return mounts


def finish_spec(translation: Translation, name: str, service: dict[str, Any], *, is_attached: bool) -> None:
    """Changes the swarm spec of the ``compose run`` job ``name`` in ``translation`` in place, for what a Compose
    file has no key for. The job's anonymous volumes get no names. With ``is_attached``, its container starts only
    once the client has attached.
    """
    template = next(spec for spec in translation.stack.services if spec["Name"] == name)["TaskTemplate"]
    if is_attached:
        template.setdefault("Pyswarm", {})["AwaitAttach"] = True
    # Anonymous volumes of services get names to survive updates. Those of the job are to go with its task.
    anonymous = {
        volume["target"]
        for volume in service.get("volumes", ())
        if volume["type"] == "volume" and not volume.get("source")
    }
    for mount in template["ContainerSpec"].get("Mounts", ()):
        if unescaped(mount["Target"]) in anonymous:
            del mount["Source"]
