"""Decides how the timeline tells of the changes that users request. Pure.

Left out are updates that change nothing, the services of ``compose run``, and swarm-cronjob's runs.
"""

from collections.abc import Iterator

from pyswarm.common.docker.labels import CRONJOB_ENABLE_LABEL, CRONJOB_SCALEDOWN_LABEL, ONE_OFF_LABEL
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.services.spec_changes import REPLICAS, RESTART, SpecChange
from pyswarm.common.types import Service
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.manager.access.audit.changes import changes_of, in_words, main_change
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import Stored, Transaction
from pyswarm.manager.consensus.state.naming import name_of
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.deployments.observed import is_announced, is_locked


def change_entries(tx: Transaction, user: str) -> Iterator[TimelineEntry]:
    """Yields an entry for each service, secret, config or node that a user's transaction changes, and for changed
    settings of the swarm.
    """
    for kind in ("service", "node", "cluster"):
        for old, new in tx.changed(kind):
            yield from _entry_of(tx, kind, old, new, user)
    for kind in ("secret", "config"):
        old, new = main_change(tx, kind)
        # The removal of an old version changes nothing that runs.
        if new is not None or (old is not None and not split_name(name_of(old))[1]):
            yield from _entry_of(tx, kind, old, new, user)


def _entry_of(
    tx: Transaction, kind: str, old: Stored | None, new: Stored | None, user: str
) -> Iterator[TimelineEntry]:
    obj, changes = new or old, changes_of(old, new)
    if obj is None or (isinstance(obj, Service) and _is_routine(obj, changes, is_update=bool(old and new))):
        return
    if new is None:
        action, text = "remove", "Removed"
    elif old is None and (kind == "service" or not changes):
        action, text = "create", "Joined the swarm" if kind == "node" else "Created"
    elif changes:
        action, text = "update", "Changed"
    else:
        return
    stack = stack_of(obj, tx.view)
    deployment = _announced(tx, stack, user)
    if deployment is None and new is None and isinstance(old, Service):
        deployment = _running_rollback(tx, stack, user)
    yield TimelineEntry(
        id=f"{obj.id}/{tx.view.index}",
        kind=TimelineKind.CHANGE,
        type="swarm" if kind == "cluster" else kind,
        name=split_name(name_of(obj))[0],
        text=f"{text}: {in_words(changes)}" if changes else text,
        at=tx.now,
        key=action,
        user=user,
        # A user must not learn what a service had before it came into the user's stack.
        stacks=tuple(dict.fromkeys((stack, stack_of(old or obj, tx.view)))),
        nodes=(name_of(obj),) if kind == "node" else (),
        deployment=deployment.number if deployment else 0,
        rollback_to=deployment.note.rollback_to if deployment else 0,
        changes=in_words(changes) if action == "update" else "",
    )


def _is_routine(service: Service, changes: list[SpecChange], *, is_update: bool) -> bool:
    labels = service.spec.labels
    if ONE_OFF_LABEL in labels:
        return True
    others = [
        change
        for change in changes
        if change.key not in (REPLICAS, RESTART) and change.detail.lstrip("+-") != CRONJOB_SCALEDOWN_LABEL
    ]
    return is_update and CRONJOB_ENABLE_LABEL in labels and not others


def _announced(tx: Transaction, stack: str, user: str) -> Deployment | None:
    """Returns the deployment that the user's client is applying to the stack, or None."""
    deployment = history_of(tx.view, stack)[-1] if is_announced(tx.view, stack, tx.now) else None
    return deployment if deployment is not None and deployment.user == user else None


def _running_rollback(tx: Transaction, stack: str, user: str) -> Deployment | None:
    """Returns the user's rollback of the stack while its command runs, or None. A rollback removes the services
    that were added since its target only after it is applied, once its other services are up.
    """
    if not is_locked(tx.view, stack, tx.now) or not (history := history_of(tx.view, stack)):
        return None
    newest = history[-1]
    is_running = newest.token == tx.view.project_locks.find(stack).token
    return newest if is_running and newest.note.rollback_to and newest.user == user else None
