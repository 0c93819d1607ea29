"""Waits for the outcome of updates whose canaries the leader promotes by itself (``--update-promote-after``).

The wait needs no lock, and outlasts elections. It fails if the canaries fail, or if a rollback or another
deployment replaces them. Scaling and restarts do not end it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.causes import update_facts
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import note_outage, read_with_retries
from pyswarm.cli.api.polling import polls
from pyswarm.cli.parsing.typed_command import project_noun
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, Detached
from pyswarm.cli.shared.messages import advise, conclude, warn_last
from pyswarm.cli.tasks.canaries import awaits_promotion, has_canaries, project_advice, wait_text
from pyswarm.cli.tasks.progress.convergence import awaited_service, wait_converged
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.canaries import promote_after_ns, promotion_text
from pyswarm.common.text import abridged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec

_POLL_S = 1.0


class _Replaced(CliError):
    """Another deployment has replaced an awaited update."""


class PendingPromotion(NamedTuple):
    """An update that the running command has begun, and that the leader is to promote."""

    service_id: str
    name: str
    release: int


def pending_promotions(
    client: Client, sent: Iterable[ServiceSpec], before: Iterable[Service]
) -> list[PendingPromotion]:
    """Returns the updates that the leader is to promote, among those that the ``sent`` specs have just begun or
    resumed. ``before`` are the services as they were before.
    """
    names = {spec["Name"] for spec in sent if promote_after_ns(spec.get("Labels") or {})}
    pending = []
    for earlier in (service for service in before if service["Spec"]["Name"] in names):
        service = read_with_retries(partial(awaited_service, client, earlier["ID"]), note_outage)
        is_resumed = _has_failed(earlier) and not _has_failed(service)
        is_begun = is_resumed or _release_of(service) != _release_of(earlier)
        # An update has no release number while a manager runs the previous release.
        if has_canaries(service) and _release_of(service) and is_begun:
            pending.append(PendingPromotion(service["ID"], service["Spec"]["Name"], _release_of(service)))
    return pending


def wait_for_promotions(
    client: Client, pending: Iterable[PendingPromotion], *, quiet: bool, timeout_s: float = math.inf
) -> list[str]:
    """Waits until the updates have been promoted and have reached all replicas, and returns the names of the
    promoted services. An update that has lost its label meanwhile waits for a user, and is left out.

    Raises CliError for the first update that ends in another way, or is not promoted within ``timeout_s``. Raises
    Detached for Ctrl-C.
    """
    waiting, promoted, display = list(pending), [], Display(quiet)
    if not waiting:
        return []
    advise()  # The user has nothing to do.
    update = waiting[0]

    def ask() -> list[tuple[PendingPromotion, Service]]:
        return [(update, awaited_service(client, update.service_id)) for update in waiting]

    try:
        for answers in polls(ask, _POLL_S, timeout_s, display.show_outage):
            for update, service in answers:
                if _is_undecided(update, service):
                    after_ns = promote_after_ns(service["Spec"]["Labels"])
                    display.set(update.name, f"{wait_text(service)}, {promotion_text(after_ns)}")
                    continue
                waiting.remove(update)
                if _follow_outcome(client, update, service, display, quiet=quiet):
                    promoted.append(update.name)
            if not waiting:
                return promoted
    except KeyboardInterrupt:
        display.say("The leader goes on judging the canaries. 'pyswarm status' shows them.")
        raise Detached from None
    except _Replaced:
        raise
    except CliError:
        if others := [other.name for other in waiting if other != update]:
            warn_last([f"the leader still promotes the canaries of {abridged(others)} unless you roll them back"])
        raise
    raise CliError(f"the canaries of {abridged([update.name for update in waiting])} were not promoted in time")


def wait_for_project_promotions(
    client: Client,
    project: str,
    pending: list[PendingPromotion],
    way_back: Callable[[], str],
    *,
    quiet: bool = False,
    timeout_s: float = math.inf,
) -> None:
    """Does what ``wait_for_promotions`` does for a project or stack, and sets the command's last lines.
    ``way_back`` returns the command that undoes the deployment, if there is one.
    """
    if not pending:
        return
    conclude()
    try:
        promoted = wait_for_promotions(client, pending, quiet=quiet, timeout_s=timeout_s)
    except _Replaced:
        raise  # A rollback would now undo the other deployment.
    except CliError:
        if command := way_back():
            advise(f"To undo the whole deployment: {command}")
        raise
    if promoted:
        conclude(f"{project_noun().capitalize()} {project} is up: promoted {abridged(promoted)}")
    services = client.listed("services", {"label": [f"{STACK_LABEL}={project}"]})
    advise(*project_advice(project, services))


def _follow_outcome(
    client: Client, update: PendingPromotion, service: Service, display: Display, *, quiet: bool
) -> bool:
    """Waits for the rolling update or the rollback that follows the wait of canaries. Returns True after a
    promotion, and False if the canaries now wait for a user. Raises CliError for every other end.
    """
    is_promoted = not has_canaries(service) and _release_of(service) == update.release
    display.say(f"{update.name}: {'promoted' if is_promoted else 'not promoted'}")
    # This raises the error of an update that is paused or rolled back.
    if not wait_converged(client, update.service_id, quiet=quiet):
        raise Detached
    if _release_of(service) != update.release:
        raise CliError(f"the update of {update.name} was rolled back")
    return is_promoted


def _release_of(service: Service) -> int:
    return service.get("Pyswarm", {}).get("Release", 0)


def _has_failed(service: Service) -> bool:
    """Returns whether the service's update is paused by a failure, or waits although its canaries are worse."""
    status = service.get("UpdateStatus") or {}
    return bool(update_facts(status).reason) if awaits_promotion(service) else status.get("State") == "paused"


def _is_undecided(update: PendingPromotion, service: Service) -> bool:
    """Returns whether the leader may still promote the update. Raises CliError for the ends that the state of a
    rolling update does not show: another deployment, and a verdict that the failure action has tolerated.
    """
    status = service.get("UpdateStatus") or {}
    state = status.get("State", "")
    if state.startswith("rollback"):
        return False
    if _release_of(service) != update.release:
        raise _Replaced(f"another deployment has replaced the update of {update.name}")
    if awaits_promotion(service) and (verdict := update_facts(status).reason):
        raise CliError(f"the update of {update.name} is not promoted, because {verdict}")
    has_time = bool(promote_after_ns(service["Spec"].get("Labels") or {}))
    return has_canaries(service) and has_time and not _has_failed(service)
