"""The command ``pyswarm compose up``, which creates or updates a project's services and waits until they are
healthy.
"""

import math
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, Literal

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.commands.compose.selection import Selection, plan_options, selected
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import typed_command, typed_compose, typed_up
from pyswarm.cli.shared.errors import UsageError
from pyswarm.cli.shared.messages import advise, conclude, warnings_last, withdraw_warnings
from pyswarm.cli.shared.output import warn
from pyswarm.cli.tasks.canaries import project_advice
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
    from pyswarm.cli.deploy.history.lock import HeldProjectLock
    from pyswarm.cli.deploy.planning.plan import ProjectPlan

_WAIT_LONGER = "The task keeps running. To wait longer, run 'up' again with --wait-timeout SECONDS."


@command(
    "up",
    "pyswarm compose up\npyswarm compose up -d --build web\npyswarm compose up --pull always --remove-orphans\n"
    "pyswarm compose up --move-in --keep-live ./certs",
)
@click.option("--build", is_flag=True, help="Build images even if their sources have not changed")
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the services")
@click.option("--keep-data", is_flag=True, help="Take data along if an image's VOLUME or a service's name changes")
@click.option(
    "--keep-live",
    metavar="PATH",
    multiple=True,
    help="Use a read-only ./PATH on the server from which the project moves in, and send no copy of it",
)
@click.option("--move-in", is_flag=True, help="Take the project over from Docker Compose, with its data")
@click.option("--no-backup", is_flag=True, help="Do not back up the data before an image changes or a job runs")
@click.option("--quiet-build", is_flag=True, help="Suppress the output of builds")
@click.option("--require-backup", is_flag=True, help="Change nothing unless the data is backed up first")
@click.option(
    "--send",
    metavar="PATH",
    multiple=True,
    help="Copy an edited file, or a directory's edits, to its live path on a host",
)
@click.option("--start-empty", is_flag=True, help="Start empty where --keep-data would take data along")
@click.option("--verbose", is_flag=True, help="Print all notices, and not only the new ones")
@click.option("--wait", is_flag=True, help="Wait for the services, even with --detach")
@click.option("--wait-timeout", type=click.IntRange(min=0), metavar="SECONDS", help="Fail after waiting this long")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before --move-in or --keep-live")
@plan_options
@pass_client
def up(
    client: Client,
    build: bool,
    detach: bool,
    keep_data: bool,
    keep_live: tuple[str, ...],
    move_in: bool,
    no_backup: bool,
    quiet_build: bool,
    require_backup: bool,
    send: tuple[str, ...],
    start_empty: bool,
    verbose: bool,
    wait: bool,
    wait_timeout: int | None,
    yes: bool,
    **options: Any,
) -> None:
    """Create or update a project's services, and wait until they are healthy."""
    from pyswarm.cli.deploy.elections.checks import outlast_elections
    from pyswarm.cli.deploy.history.record import Recorder
    from pyswarm.cli.deploy.project_data.capture import DeploymentBackup
    from pyswarm.cli.deploy.reporting.exposure import warn_of_open_databases
    from pyswarm.cli.deploy.reporting.lost_hosts import lost_host_warnings
    from pyswarm.cli.deploy.reporting.news import News
    from pyswarm.cli.deploy.rollout import build_mode, deploy_project, print_addresses
    from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice
    from pyswarm.cli.deploy.storage.data_guard.image_volumes import kept_with_data
    from pyswarm.cli.deploy.storage.data_guard.moved_volumes import with_moves
    from pyswarm.cli.deploy.storage.summary import print_protection
    from pyswarm.cli.deploy.waiting.image_copies import wait_for_copies
    from pyswarm.cli.deploy.waiting.watch import wait_until_up
    from pyswarm.cli.specs.certificates import warn_if_untrusted
    from pyswarm.cli.tasks.progress.promotion import pending_promotions, wait_for_project_promotions

    if build and options["no_build"]:
        raise UsageError("--build and --no-build are incompatible")
    if keep_data and start_empty:
        raise UsageError("--keep-data and --start-empty are incompatible")
    if build and move_in:
        raise UsageError("--move-in keeps the images that run: use --build afterwards")
    if send and (move_in or keep_live):
        raise UsageError("--send needs a path that is live already: use it in a further 'up'")
    if require_backup and no_backup:
        raise UsageError("--require-backup and --no-backup are incompatible")
    if require_backup and (move_in or keep_live):
        raise UsageError("--require-backup cannot back up data that --move-in or --keep-live has yet to take over")
    outlast_elections(client)
    waits, bare_command = wait or move_in or bool(keep_live) or not detach, typed_up()
    locked = _locked_selection(client, options, bare_command, keep_live, move_in=move_in, asks=not yes)
    with locked as (selection, lock), ExitStack() as afterwards:
        project, translation, choices = selection
        click.get_current_context().with_resource(warnings_last())
        news = News(lock.shown_notices, is_verbose=verbose)
        if choices.move_in is None:
            news.show_project(client, translation)
        else:
            news.mark_shown(translation.findings)  # The plan of the move has listed them.
        recorder = Recorder(client, lock)
        answer = DataChoice(_data_answer(keep_data=keep_data, start_empty=start_empty), typed_command())
        backup = DeploymentBackup.for_options(client, project.name, require_backup=require_backup)
        afterwards.enter_context(backup.checked_afterwards())
        # A move changes no image, and backs up at its end. Repeated after that, it is a plain ``up``.
        backs_up = not no_backup and choices.move_in is None
        choices = choices._replace(data=answer, command=bare_command, sent_paths=send)
        plan = deploy_project(
            client,
            project,
            translation,
            choices,
            build_mode(build=build, no_build=options["no_build"]),
            quiet_build=quiet_build,
            recorder=recorder,
            backup=backup if backs_up else None,
        )
        specs = [spec for spec in translation.stack.services if spec["Name"] not in choices.left_out]
        warn_of_open_databases(specs)
        names, snapshot = sorted(spec["Name"] for spec in specs), plan.before
        pending = pending_promotions(client, specs, snapshot.services.values()) if waits else []
        deadline_s = time.monotonic() + (wait_timeout or math.inf)
        if waits:
            way_back = recorder.way_back if choices.move_in is None else _way_back_from_move
            with recorder.waiting():
                snapshot = wait_until_up(
                    client,
                    project.name,
                    names,
                    plan.before,
                    is_changed=not plan.is_empty,
                    timeout_s=wait_timeout,
                    way_back=way_back,
                    listen_advice=_WAIT_LONGER if choices.move_in is None else "",
                )
        else:
            warn(None, lost_host_warnings(client, snapshot, names))
        kept = list(kept_with_data(snapshot, names))
        for notice in kept:
            # The managers have warned that this may happen. The notice says that it has, and on which host.
            withdraw_warnings(notice.subject, f"{IMAGE_VOLUMES_LABEL}:")
        news.show(kept)
        _conclude(selection, plan, snapshot, has_waited=waits, builds=not options["no_build"])
    wait_for_copies(client, names)
    if waits:
        print_addresses(client, names, snapshot)
    deployed = [with_moves(spec, plan.moves.get(spec["Name"], ())) for spec in specs]
    print_protection(client, deployed)
    warn_if_untrusted(client, deployed)
    news.count_old()
    wait_for_project_promotions(
        client, project.name, pending, recorder.way_back, timeout_s=deadline_s - time.monotonic()
    )


def _conclude(
    selection: Selection, plan: "ProjectPlan", after: "ProjectSnapshot", *, has_waited: bool, builds: bool
) -> None:
    """Sets the last lines of a deployment that has succeeded."""
    from pyswarm.cli.deploy.planning.outcome import changed_line
    from pyswarm.cli.deploy.rollout import to_start, unchanged_line

    project, translation, choices = selection
    started = to_start(plan, translation, choices)
    advise(*project_advice(project.name, after.services.values()))
    if plan.is_empty and not started:
        conclude(unchanged_line(project, translation, choices, plan._replace(before=after), builds=builds))
        return
    conclude(changed_line(project.name, plan, started, has_waited=has_waited))
    if not has_waited:
        advise(f"To see whether it is up: {command_line('pyswarm compose', option('-p', project.name), 'ps')}")


def _way_back_from_move() -> str:
    """Returns the command that gives a project back to Docker Compose while its move is unfinished."""
    return command_line(typed_compose(), "down")


def _data_answer(*, keep_data: bool, start_empty: bool) -> Literal["keep", "empty", ""]:
    """Returns what the user has chosen for data that a service would lose when its name or its image's ``VOLUME``
    changes: ``"keep"`` to take it along, ``"empty"`` to start without it, or ``""`` if neither option is given.
    """
    if keep_data:
        return "keep"
    return "empty" if start_empty else ""


@contextmanager
def _locked_selection(
    client: Client,
    options: dict[str, Any],
    command: str,
    live_paths: tuple[str, ...],
    *,
    move_in: bool,
    asks: bool,
) -> Iterator[tuple[Selection, "HeldProjectLock"]]:
    """Takes the project's lock, for which commands such as ``compose up``, ``down`` and ``rollback`` wait, and
    yields what is to be deployed together with the lock.

    With ``move_in``, the move-in from Docker Compose surrounds the ``with`` block, and with only ``live_paths``
    the steps of ``--keep-live`` do. The lock is then held from before the hosts are examined until those steps
    have ended. ``asks`` says whether the user must confirm them.
    """
    from pyswarm.cli.deploy.history.lock import project_lock

    if not move_in and not live_paths:
        selection = selected(client, options)
        with project_lock(client, selection.project.name, "compose up", may_change_nothing=True) as lock:
            yield selection, lock
        return
    from pyswarm.cli.commands.compose.move_in import MoveRequest, keeping_live, moving_in

    steps, option = (moving_in, "--move-in") if move_in else (keeping_live, "--keep-live")
    with (
        project_lock(client, project_name(), f"compose up {option}") as lock,
        steps(client, MoveRequest(options, command, live_paths, asks)) as selection,
    ):
        yield selection, lock
