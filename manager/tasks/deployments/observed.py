"""Decides how the history records the changes of clients that announce no deployment, such as Docker's client.
Such an entry is an *observed* deployment. Pure.

1. The first change *opens* an entry, which has the user but no specs yet. The entry is stored, so another leader
   continues it.
2. Each further update of the stack's services joins the open entry, even an update that changes nothing.
3. The entry *settles* after a while (``settle_s``) without such an update. It then gets the stack's specs, or is
   deleted if nothing differs from the previous entry.
4. The entry settles sooner if the next deployment clearly begins: a client announces one, another user makes a
   change, or a service changes for the second time after the stack has come up.
5. A stack without a history is recorded as it runs, and so is a stack that differs from its newest entry. That is
   the case after a takeover or an upgrade.
6. A stack's history ends once it has settled without a service. Docker's client prunes a stack before it creates
   the new services. A project's history stays.
"""

from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import SCHEDULE_LABEL
from pyswarm.common.services.readiness import CLIENT_STABLE_S
from pyswarm.common.types.deployment import Deployment, DeploymentNote, DeploymentSpec, DeploymentState, job_effect
from pyswarm.common.types.service import TakeoverStage
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.tasks.deployments import records
from pyswarm.manager.tasks.deployments.changes import changed_keys, changes_between
from pyswarm.manager.tasks.deployments.ended import ended_in, record_ended
from pyswarm.manager.tasks.deployments.health import is_open, state_of, was_undone
from pyswarm.manager.tasks.deployments.history import (
    attempts,
    awaits_client,
    history_of,
    is_of_project,
    is_settling,
)
from pyswarm.manager.tasks.deployments.snapshot import DeploymentSnapshot, services_of, take_snapshot

#: Docker's client asks a registry between two services, which usually takes about a second.
SETTLE_S = 10.0
#: An engine waits for up to 30 seconds for a registry that does not answer.
SETTLE_WITHOUT_REGISTRY_S = 40.0
#: An open entry is written at most this often to delay its settling.
_RENEWAL = timedelta(seconds=1)


class BeforeChange(NamedTuple):
    """The state of a stack just before a client changes its service ``name``."""

    name: str
    stack: DeploymentSnapshot
    service: DeploymentSnapshot
    #: Whether the stack was up. It is False if the history knows that already.
    was_up: bool
    #: The service's name, if it has run to its end.
    ended: tuple[str, ...]


def before_change(view: View, stack: str, name: str, now: datetime) -> BeforeChange:
    """Returns what the history has to know of a stack whose service ``name`` is about to change."""
    snapshot, history = take_snapshot(view, stack), history_of(view, stack)
    present = history[-1] if history else Deployment(id="", created_at=now)
    if not history or is_settling(present):
        present = replace(present, spec=snapshot.spec, state=DeploymentState.STARTING)
    is_judged = is_open(present) and not awaits_client(present)
    was_up = is_judged and state_of(view, present, now, CLIENT_STABLE_S) is DeploymentState.HEALTHY
    service = take_snapshot(view, stack, {name})
    return BeforeChange(name, snapshot, service, was_up, ended_in(view, replace(present, spec=service.spec)))


def open_entry(view: View, stack: str) -> Deployment | None:
    """Returns the stack's observed deployment that has not settled yet, or None if there is none."""
    return next(filter(is_settling, history_of(view, stack)[-1:]), None)


def settle_s(view: View, stack: str) -> float:
    """Returns for how long the stack's open entry waits for a further update.

    Docker's client sends an image without a digest if the registry has not answered. It may then wait for the
    registry again before each further service. Of a stack without services, that is not known yet.
    """
    specs = [service.spec for service in services_of(view, stack).values()]
    is_unresolved = any("@" not in spec.image and not spec.pyswarm.image_key for spec in specs)
    return SETTLE_WITHOUT_REGISTRY_S if is_unresolved or not specs else SETTLE_S


def is_locked(view: View, stack: str, now: datetime) -> bool:
    """Returns whether a command has stored its lock on the stack."""
    return (lock := view.project_locks.get(stack)) is not None and lock.is_valid(now)


def is_announced(view: View, stack: str, now: datetime) -> bool:
    """Returns whether a client is applying a deployment that it has announced, which will record all changes."""
    history = history_of(view, stack)
    if not history or history[-1].state is not DeploymentState.APPLYING or not is_locked(view, stack, now):
        return False
    return view.project_locks.find(stack).token == history[-1].token


def begins_next(view: View, entry: Deployment, before: BeforeChange, user: str) -> bool:
    """Returns whether a user's change belongs to a new deployment, and not to the open ``entry``."""
    if entry.user not in ("", user):
        return True
    recorded = {spec.name: spec for spec in _last_recorded(view, entry.spec.name).spec.services}
    return before.was_up and any(
        spec.name not in recorded or changed_keys(recorded[spec.name], spec)
        for spec in before.service.spec.services
    )


def is_unrecorded(view: View, now: DeploymentSnapshot) -> bool:
    """Returns whether a stack runs with other specs (``now``) than its history has, although no deployment is
    unfinished. A failed update that the swarm has rolled back belongs to the deployment that has failed.
    """
    services, history = services_of(view, now.spec.name).values(), history_of(view, now.spec.name)
    if not services or any(service.move_in is TakeoverStage.PREPARED for service in services):
        return False
    if not history:
        return True
    present = history[-1]
    if awaits_client(present) or attempts(history) or any(was_undone(s, present.created_at) for s in services):
        return False
    return bool(changes_between(_last_recorded(view, now.spec.name), now))


def begin(
    tx: Transaction, before: DeploymentSnapshot, user: str, *, was_up: bool = False, ended: tuple[str, ...] = ()
) -> None:
    """Opens an entry for a user's changes, unless an entry is open or announced by now. ``before`` is the stack's
    state before these changes, and ``was_up`` says that the previous deployment has become healthy with it.
    ``ended`` is as in ``BeforeChange``.
    """
    stack = before.spec.name
    if open_entry(tx.view, stack) is not None or is_announced(tx.view, stack, tx.now):
        return
    records.begin(tx, before, Deployment(id="", user=user, is_observed=True), ())
    record_ended(tx, stack, ended)
    for previous in history_of(tx.view, stack)[-2:-1]:
        if was_up and is_open(previous):
            tx.update(replace(previous, state=DeploymentState.HEALTHY))


def renew(tx: Transaction, stack: str, user: str) -> None:
    """Delays the settling of the stack's open entry, if there is one. An entry without a user gets ``user``."""
    if (entry := open_entry(tx.view, stack)) is None:
        return
    if abs(tx.now - entry.updated_at) >= _RENEWAL or (user and not entry.user):
        tx.update(replace(entry, user=entry.user or user, updated_at=tx.now))


def settle(tx: Transaction, now: DeploymentSnapshot) -> None:
    """Gives the stack's open entry the specs ``now``, or deletes the entry if it has changed nothing."""
    stack = now.spec.name
    if (entry := open_entry(tx.view, stack)) is None:
        return
    last = _last_recorded(tx.view, stack)
    changes = changes_between(last, now)
    for name, service in services_of(tx.view, stack).items():
        if was_undone(service, entry.created_at):
            changes.append(f"{name.removeprefix(f'{stack}_')} (rolled back)")
    if changes and now.spec.services:
        note = DeploymentNote(changes=tuple(changes), data_changes=_job_effects(last.spec, now.spec))
        tx.update(replace(entry, spec=now.spec, state=DeploymentState.STARTING, note=note))
    else:
        tx.delete(entry)


def drop(tx: Transaction, stack: str) -> None:
    """Deletes the stack's open entry, if there is one."""
    if (entry := open_entry(tx.view, stack)) is not None:
        tx.delete(entry)


def end(tx: Transaction, stack: str) -> None:
    """Deletes the history of a stack that has no service any more, with its copies of secrets. A project only
    loses its open entry, as its removal is no deployment.
    """
    if services_of(tx.view, stack):
        return
    if is_of_project(history_of(tx.view, stack)):
        drop(tx, stack)
    else:
        records.delete_history(tx, stack)


def clean_up(tx: Transaction, stack: str) -> None:
    """Deletes the entries and the copies of secrets that the stack's history no longer keeps. An open entry may
    yet come to nothing, and so pushes no entry out.
    """
    if open_entry(tx.view, stack) is None:
        records.delete_expired(tx, stack)
    records.delete_unused_files(tx, stack)


def _last_recorded(view: View, stack: str) -> DeploymentSnapshot:
    """Returns the state that the stack's history has recorded last, which is empty if there is none."""
    specs = (deployment.spec for deployment in reversed(history_of(view, stack)) if deployment.spec.services)
    spec = next(specs, DeploymentSpec(name=stack))
    return DeploymentSnapshot(spec, list(filter(None, map(view.deployment_files.get, spec.files))))


def _job_effects(before: DeploymentSpec, after: DeploymentSpec) -> tuple[str, ...]:
    """Returns a note for each job without a schedule that is new or has changed, and so has run."""
    old = {spec.name: spec for spec in before.services}
    jobs = (spec for spec in after.services if spec.mode.is_job and SCHEDULE_LABEL not in spec.labels)
    return tuple(job_effect(job.name) for job in jobs if job.name not in old or changed_keys(old[job.name], job))
