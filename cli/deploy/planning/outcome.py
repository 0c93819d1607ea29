"""Words the line with which ``compose up`` says what it has changed. Pure."""

from collections.abc import Collection

from pyswarm.cli.deploy.planning.plan import ProjectPlan

#: More services than this are counted. The lines of the progress have named each of them.
_MAX_NAMED = 3


def changed_line(project: str, plan: ProjectPlan, started: Collection[str], *, has_waited: bool) -> str:
    """Returns a line such as ``Project shop is up: created cache; updated web``."""
    created = {name for name, change in plan.services.items() if change.action == "create"}
    services: dict[str, Collection[str]] = {
        "created": created,
        "updated": plan.services.keys() - created,
        "started": started,
        "removed": {service["Spec"]["Name"] for service in plan.steps.gone} - plan.services.keys(),
    }
    changes = [f"{verb} {_named(project, names)}" for verb, names in services.items() if names]
    if plan.steps.isolations:
        changes.append(f"updated network {', '.join(change.network for change in plan.steps.isolations)}")
    if plan.edited_paths:
        changes.append(f"sent the edits in {', '.join(plan.edited_paths)}")
    state = "is up" if has_waited else "is deployed"
    return f"Project {project} {state}: {'; '.join(changes) or 'updated its volumes, secrets or configs'}"


def _named(project: str, names: Collection[str]) -> str:
    if len(names) > _MAX_NAMED:
        return f"{len(names)} services"
    return ", ".join(sorted(name.removeprefix(f"{project}_") for name in names))
