"""Chooses the services of a project by profiles and by name, and the objects that they use. Pure."""

from collections.abc import Collection, Iterator
from typing import Any

from pyswarm.cli.composefile.convert.domains import domain_secrets
from pyswarm.cli.composefile.project.model import OBJECT_KINDS, Project
from pyswarm.cli.shared.errors import CliError

#: The top-level keys that services refer to.
REFERABLE = (*OBJECT_KINDS, "models")


def with_profiles(project: Project, profiles: Collection[str], named: Collection[str]) -> Project:
    """Returns the project with the services whose profiles are not active moved to ``disabled``. A service that is
    ``named`` on the command line activates its profiles, unless one of them is among ``profiles`` already. Raises
    CliError for an unknown name.
    """
    services = project.model["services"]
    active = set(profiles)
    for name in named:
        if name not in services:
            raise CliError(f"no such service: {name}")
        if not _is_enabled(services[name], profiles):
            active.update(services[name]["profiles"])
    return _with_only(project, {name for name, service in services.items() if _is_enabled(service, active)})


def with_services(project: Project, named: Collection[str]) -> Project:
    """Returns the project with only the ``named`` services and all that they depend on, except dependencies that
    are in ``disabled`` already. The other services move to ``disabled``. If no service is named, all stay.
    """
    if not named:
        return project
    services = project.model["services"]
    chosen, waiting = set(), list(named)
    while waiting:
        name = waiting.pop()
        if name in services and name not in chosen:
            chosen.add(name)
            waiting += services[name].get("depends_on", ())
    for name in chosen:
        if needed := {k: v for k, v in services[name].pop("depends_on", {}).items() if k in chosen}:
            services[name]["depends_on"] = needed
    return _with_only(project, chosen)


def without_unused_objects(project: Project) -> Project:
    """Returns the project without the networks, volumes, secrets, configs and models that no selected service
    uses.
    """
    services = project.model["services"].values()
    used = {(kind, name) for service in services for kind, name, _ in references(service)}
    used |= {("secrets", key) for service in services for key in domain_secrets(service).values()}
    model = {key: value for key, value in project.model.items() if key not in REFERABLE}
    for kind in REFERABLE:
        if objects := {k: v for k, v in sorted(project.model.get(kind, {}).items()) if (kind, k) in used}:
            model[kind] = objects
    return project._replace(model=model)


def references(service: dict[str, Any]) -> Iterator[tuple[str, str, tuple[str | int, ...]]]:
    """Yields the kind and name of each top-level object that the service uses, with the keys in the service that
    refer to it, such as ``("volumes", "data", ("volumes", 0))``. Secrets that only the service's labels name are
    not included.
    """
    for kind in ("networks", "models"):
        for name in service.get(kind, ()):
            yield kind, name, (kind, name)
    for index, mount in enumerate(service.get("volumes", ())):
        if mount.get("type") == "volume" and "source" in mount:
            yield "volumes", mount["source"], ("volumes", index)
    for kind in ("secrets", "configs"):
        for index, reference in enumerate(service.get(kind, ())):
            yield kind, reference.get("source", ""), (kind, index)
    for index, reference in enumerate(service.get("build", {}).get("secrets", ())):
        yield "secrets", reference.get("source", ""), ("build", "secrets", index)


def _is_enabled(service: dict[str, Any], profiles: Collection[str]) -> bool:
    return (
        "profiles" not in service or "*" in profiles or any(profile in profiles for profile in service["profiles"])
    )


def _with_only(project: Project, names: Collection[str]) -> Project:
    services = project.model["services"]
    left_out = {name: service for name, service in services.items() if name not in names}
    chosen = {name: service for name, service in services.items() if name in names}
    return project._replace(model={**project.model, "services": chosen}, disabled={**project.disabled, **left_out})
