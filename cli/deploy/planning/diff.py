"""Shows a plan, for ``compose diff`` and ``stack diff``."""

from collections.abc import Iterable, Iterator

from pyswarm.cli.deploy.planning.plan import ProjectPlan
from pyswarm.cli.deploy.planning.spec_diff import added_values, difference_lines
from pyswarm.cli.shared.errors import ReportedError
from pyswarm.cli.shared.output import emit_lines


def show_diff(lines: list[str], unchanged: str, *, exit_code: bool) -> None:
    """Prints the lines of a diff, or else the line ``unchanged``. With ``exit_code``, a diff fails the command."""
    emit_lines(lines or [unchanged])
    if lines and exit_code:
        raise ReportedError


def plan_lines(plan: ProjectPlan, started: Iterable[str]) -> Iterator[str]:
    """Yields the lines that show what a deployment would do: ``+`` for what is created, ``~`` for what changes,
    and ``-`` for what is removed. ``started`` are the stopped services that it would start without a change.
    """
    steps = plan.steps
    yield from (
        f"+ volume {directory.volume} on {host.name}, from {directory.portable}" for directory, host in plan.seeds
    )
    yield from (
        f"+ volume {ref}, with its present files" for recording in plan.recordings for ref in recording.new_refs
    )
    yield from (f"~ {change}" for change in plan.volumes)
    yield from (line for edits in plan.edits for line in edits.lines())
    yield from (f"+ network {spec['Name']}" for spec in steps.networks)
    yield from (f"~ {change}" for change in steps.isolations)
    yield from (f"+ {file.kind} {file.spec['Name']}" for file in steps.new_files)
    yield from (f"~ {file.kind} {file.spec['Name']}" for file in steps.present_files)
    yield from (
        f"- service {name}" for service in steps.gone if (name := service["Spec"]["Name"]) not in plan.services
    )
    for name, change in sorted(plan.services.items()):
        note = ": remove and create, as a mode cannot be changed" if change.action == "replace" else ""
        yield f"{'+' if change.action == 'create' else '~'} service {name}{note}"
        yield from difference_lines(
            added_values(change.request.spec) if change.action == "create" else change.differences
        )
        yield from (f"    ~ {reason}" for reason in change.reasons)
    yield from (f"~ service {name}: start" for name in started)
