"""The command ``pyswarm compose drill``, which proves a project's backups by starting a sealed copy from them.
``pyswarm stack`` has the same command.
"""

from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.elections.checks import outlast_elections
from pyswarm.cli.deploy.history.lock import project_path
from pyswarm.cli.deploy.history.rehearsal import change_lines, last_rehearsal
from pyswarm.cli.deploy.project_data.requests import operation
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import project_noun, typed_listing
from pyswarm.cli.shared.errors import CliError, DaemonError, RemoteExit, ReportedError
from pyswarm.cli.shared.messages import advise, conclude, warn_last
from pyswarm.cli.shared.output import emit, emit_lines, note, table
from pyswarm.cli.shared.units import ago
from pyswarm.cli.specs.image_checks import check_images, left_out_lines, unchecked_lines
from pyswarm.cli.tasks.progress.operation import show_until_ended, wait_ended
from pyswarm.common.docker.labels import DRILL_SKIP_LABEL, IMAGE_CHECK_LABEL
from pyswarm.common.text import abridged, escaped

_INTERRUPTED_EXIT_CODE = 130
#: More backups than this are counted, and only ``--dry-run`` lists them.
_MAX_LISTED = 3


@command("drill", "pyswarm compose drill\npyswarm compose -p shop drill --dry-run\npyswarm compose drill --pull")
@click.option("--all", "includes_large", is_flag=True, help="Include the services with large data")
@click.option("--dry-run", is_flag=True, help="Only show what would be restored and started, and where")
@click.option("--pull", is_flag=True, help="Rehearse an update: start the copy with the newer images of its tags")
@pass_client
def drill(client: Client, includes_large: bool, dry_run: bool, pull: bool) -> None:
    """Test the project's newest backups by starting a copy of its services from them.

    The copy runs on one host, reaches nothing but itself, and is removed afterwards. A command in a service's
    label pyswarm.drill.check runs in its copy, and must exit with 0. A service with the label
    pyswarm.drill.skip=true is not started. Ctrl-C cancels the drill.

    With --pull, the copy has today's settings and the newer images, and runs the jobs that the services wait for.
    If it passes, 'update' deploys exactly these images.
    """
    project = project_name()
    outlast_elections(client)
    if pull and not _has_newer_images(client, project):
        conclude(
            f"No checked tag of {project_noun()} {project} has a newer image, so there is nothing to rehearse."
        )
        return
    query = {"all": str(int(includes_large)), "plan": str(int(dry_run)), "pull": str(int(pull))}
    plan = client.post(project_path(project, "drill"), None, **query)
    emit_lines(change_lines(plan.get("Images", ())))
    if dry_run:
        _show_backups(plan, "Would restore")
        checked = dict.fromkeys(plan.get("Checked", ()), "would start, and run its check")
        jobs = dict.fromkeys(plan.get("Jobs", ()), "would run to its end")
        _show_services(plan, dict.fromkeys(plan.get("Services", ()), "would start") | checked | jobs)
        return
    try:
        _show_backups(plan, "Restoring", is_brief=len(plan.get("Backups", ())) > _MAX_LISTED)
        ended = show_until_ended(client, operation(client, plan["OperationID"]))
    except KeyboardInterrupt:
        _cancel(client, plan["OperationID"])
        raise RemoteExit(_INTERRUPTED_EXIT_CODE) from None
    results = _rehearsals(client, project) if pull else client.get("/pyswarm/drills")
    if (
        result := next((last for last in results if last["Plan"].get("OperationID") == ended["ID"]), None)
    ) is None:
        raise CliError(f"the drill has no result: {ended['Error'] or 'it was cancelled'}")
    if pull:
        _show_rehearsal(result)
    else:
        _show_result(result)


def _has_newer_images(client: Client, project: str) -> bool:
    """Has the swarm check the project's tags, and returns whether one has a newer image. Raises CliError if the
    project has no services, or if a tag cannot be checked.
    """
    if not listed(client, "services", project):
        raise CliError(f"{project_noun()} {project} has no services: {typed_listing()}")
    answer = check_images(client, project)
    if lines := unchecked_lines(answer):
        raise CliError(
            f"{abridged(lines, _MAX_LISTED)}. Nothing was rehearsed: try again, or keep the image of a "
            f"service with the label {IMAGE_CHECK_LABEL}=false"
        )
    for line in left_out_lines(answer):
        note(line)
    return bool(answer["Images"])


def _rehearsals(client: Client, project: str) -> list[Any]:
    """Returns the project's last rehearsal in a list, which is empty if there was none."""
    try:
        return [last_rehearsal(client, project)]
    except DaemonError as exc:
        if exc.status != HTTPStatus.NOT_FOUND:
            raise
        return []


def _show_backups(plan: Any, verb: str, *, is_brief: bool = False) -> None:
    now, backups = datetime.now(UTC), plan.get("Backups", {})
    lines = [f"  {name}, from {ago(at, now).lower()}" for name, at in sorted(backups.items())]
    if is_brief:
        oldest = ago(min(backups.values()), now).lower()
        lines = [f"  {len(lines)} volumes, the oldest from {oldest}"]
    host = plan["Hostname"]
    emit_lines(
        [f"{verb} these backups on {host}:", *lines] if lines else [f"The copy on {host} restores no data."]
    )
    warn_last(plan.get("Notes", ()))


def _show_services(plan: Any, texts: dict[str, str]) -> None:
    """Prints a line for each service: its text in ``texts``, or why it is left out."""
    rows = [[name, text] for name, text in texts.items()]
    for left in plan.get("LeftOut", ()):
        effect = "; the drill fails without its check" if left["Name"] in plan.get("Blocked", ()) else ""
        rows.append([left["Name"], f"left out: {left['Reason']}{effect}"])
    if rows:
        emit(table(rows))


def _cancel(client: Client, operation_id: str) -> None:
    """Cancels the drill unless it has ended, and waits until its copy is removed."""
    if (running := operation(client, operation_id))["State"] == "running":
        note("Cancelling the drill, and removing its copy")
        running = client.post(f"/pyswarm/operations/{operation_id}/cancel")
    wait_ended(client, running, quiet=True)


def _show_result(result: Any) -> None:
    """Prints what the drill has seen of each service, and its outcome. Raises CliError unless it has passed."""
    plan = result["Plan"]
    if result["Outcome"] == "not run":
        raise CliError(f"the drill could not run on {plan['Hostname']}: {result['Error']}")
    _show_copies(result)
    # A result without counts has no summary.
    summary = result.get("Summary") or f"It reached the level '{result['Level']}'"
    if result["Outcome"] == "passed":
        conclude(f"The drill passed{' in part' if result.get('Partial') else ''}. {summary}.")
        return
    unstarted = (copy for copy in result["Services"] if copy.get("Error") and "HealthyAfter" not in copy)
    if result.get("Summary") and any(copy["Name"] not in plan.get("Checked", ()) for copy in unstarted):
        advise(
            f"To leave out a service that needs the internet, deploy it with the label {DRILL_SKIP_LABEL}=true."
        )
    raise CliError(f"the drill failed: {result['Error'].rstrip('.')}. {summary}.")


def _show_rehearsal(result: Any) -> None:
    """Prints what a rehearsal has seen, and its verdict. Raises ReportedError unless it has passed."""
    if result["Outcome"] != "not run":
        _show_copies(result)
    conclude(escaped(result["Verdict"]), is_failure=result["Outcome"] != "passed")
    if result["Outcome"] != "passed":
        raise ReportedError
    if not result["IsCurrent"]:
        raise CliError(
            f"the {project_noun()} has changed during the rehearsal, so its images cannot be deployed: "
            "rehearse again"
        )
    advise(f"To deploy exactly these images: {result['Command']}")


def _show_copies(result: Any) -> None:
    _show_services(result["Plan"], {copy["Name"]: _seen_of(copy) for copy in result["Services"]})
    for copy in result["Services"]:
        if copy.get("Log"):
            emit_lines(
                [f"The last output of {copy['Name']}:", *(f"  {line}" for line in copy["Log"].splitlines())]
            )


def _seen_of(copy: Any) -> str:
    """Returns what the drill has seen of a service's copy, such as ``healthy after 9 s; its check passed``."""
    if copy.get("State") == "completed":
        return f"completed after {copy['HealthyAfter']:.0f} s"
    seen = []
    if (after_s := copy.get("HealthyAfter")) is not None:
        has_check = copy.get("HasHealthCheck")
        seen.append(
            f"healthy after {after_s:.0f} s" if has_check else f"ran for {after_s:.0f} s (no health check)"
        )
    if copy.get("State") == "checked":
        seen.append("its check passed")
    if copy.get("Error"):
        seen.append(f"failed: {copy['Error']}")
    return "; ".join(seen) or ("was still starting" if copy.get("State") == "starting" else "not started")
