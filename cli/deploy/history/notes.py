"""Summarizes what a ``compose up``, ``compose update`` or ``stack deploy`` changes, for the project's history."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.planning.data_changes import runs_job, runs_once
from pyswarm.cli.deploy.planning.plan import ProjectPlan, ServiceChange
from pyswarm.cli.deploy.storage.data_guard.renames import Rename
from pyswarm.common.text import abridged
from pyswarm.common.types.deployment import job_effect

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import ServiceSpec

_GIT_TIMEOUT_S = 5.0
_MAX_KEYS = 3


def describe(project: str, directory: Path, plan: ProjectPlan, renames: Sequence[Rename]) -> dict[str, Any]:
    """Returns the summary of a deployment for the project's history, as fields of a ``DeploymentNote``: the
    Git commit, the changes of the plan, their effects on data, and the old names of renamed services. The texts
    name what has changed, but contain no values.
    """
    return {
        "Commit": _commit(directory),
        "Changes": ["completes the last one"] if plan.is_empty else list(_changes(f"{project}_", plan, renames)),
        "DataChanges": list(_data_changes(plan)),
        "Renamed": [rename.old for rename in renames],
    }


def describe_update(project: str, specs: Sequence[ServiceSpec], before: ProjectSnapshot) -> dict[str, Any]:
    """Returns the summary of a ``compose update`` that gives these specs their new images."""
    changes = [f"{spec['Name'].removeprefix(f'{project}_')} (rehearsed image)" for spec in specs]
    return {"Changes": changes, "DataChanges": list(_job_effects(specs, before))}


def _changes(prefix: str, plan: ProjectPlan, renames: Sequence[Rename]) -> Iterator[str]:
    """Yields a short text, such as ``+web`` or ``db (image)``, for each service that the plan of a ``compose up``
    creates, changes or removes, and for each existing secret, config, volume and project directory that the plan
    changes. The names lack the project's ``prefix``.
    """
    for name, change in sorted(plan.services.items()):
        short_name = name.removeprefix(prefix)
        yield f"+{short_name}" if change.action == "create" else f"{short_name} ({_changed_keys(change)})"
    gone = {service["Spec"]["Name"] for service in plan.steps.gone} | {rename.old for rename in renames}
    yield from (f"-{name.removeprefix(prefix)}" for name in sorted(gone - plan.services.keys()))
    yield from (f"{file.kind} {file.spec['Name'].removeprefix(prefix)}" for file in plan.steps.present_files)
    yield from (f"volume {change.volume['Name'].removeprefix(prefix)}" for change in plan.volumes)
    yield from (f"files in {path}" for path in plan.edited_paths)


def _changed_keys(change: ServiceChange) -> str:
    """Returns a short list of what changes in a service, such as ``image, env``. Returns ``restart`` if neither
    its spec, its image nor the content of its secrets and configs changes.
    """
    keys = {
        difference.path.partition(".")[0].lower()
        for difference in change.differences
        if not difference.path.endswith(".image")
    }
    others = ["files"] if change.has_new_content else []
    found = [*(["image"] if change.has_new_image else []), *sorted(keys - {"image"}), *others]
    return abridged(found, _MAX_KEYS) or "restart"


def _data_changes(plan: ProjectPlan) -> Iterator[str]:
    """Yields notes on two effects of a ``compose up`` that stay after a rollback without ``--data``: the work of
    each job service without a schedule that the plan creates or changes, and the edited project files that are
    sent to volumes.
    """
    yield from _job_effects((change.request.spec for _, change in sorted(plan.services.items())), plan.before)
    for path in plan.edited_paths:
        yield f"the edits that were sent to {path} stay"


def _job_effects(specs: Iterable[ServiceSpec], before: ProjectSnapshot) -> Iterator[str]:
    for spec in specs:
        if runs_job(spec) or runs_once(spec, before):
            yield job_effect(spec["Name"])


def _commit(directory: Path) -> str:
    """Returns the Git commit that is checked out in the directory, with ``-dirty`` if tracked files in it differ;
    empty outside a repository, or if ``git`` fails.
    """
    import subprocess

    def git(*words: str) -> str:
        argv = ["git", "--no-optional-locks", "-C", str(directory), *words]
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=_GIT_TIMEOUT_S, check=True
        )
        return done.stdout.decode(errors="replace").strip()

    try:
        return git("rev-parse", "HEAD") + ("-dirty" if git("status", "--porcelain", "-uno", ".") else "")
    except (OSError, subprocess.SubprocessError):
        return ""
