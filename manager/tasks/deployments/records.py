"""The transactions that write the history of a Compose project's deployments. Pure.

1. ``begin`` stores a deployment before its client, the ``compose`` command, changes anything, so that the volume
   backups of the previous deployment are known even if the client is killed.
2. ``record`` gives the deployment its specs, once the client has made the changes.
3. ``judge`` stores whether the services have come up, for a client that has waited for them.

``observed.py`` has the transactions for the clients that do not report their deployments.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.services.readiness import CLIENT_STABLE_S
from pyswarm.common.types.deployment import (
    NOTICE_KEY_CHARS,
    Deployment,
    DeploymentFile,
    DeploymentNote,
    DeploymentSpec,
    DeploymentState,
)
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.tasks.deployments.health import state_of, was_undone
from pyswarm.manager.tasks.deployments.history import attempts, expired, history_of
from pyswarm.manager.tasks.deployments.snapshot import DeploymentSnapshot, credentials_of, name_of

#: How many notices a project remembers. One that is forgotten is merely printed again.
_MAX_NOTICES = 1000


def record_first(tx: Transaction, now: DeploymentSnapshot) -> None:
    """Records a project as it runs (``now``), if it has services but no history."""
    if now.spec.services and not history_of(tx.view, now.spec.name):
        note = DeploymentNote(changes=("deployed before the history began",))
        tx.create(_numbered(Deployment(id="", spec=now.spec, state=DeploymentState.STARTING, note=note), 1))


def begin(tx: Transaction, now: DeploymentSnapshot, new: Deployment, backups: Sequence[str]) -> None:
    """Adds the deployment ``new`` to its Compose project's history with the next number, and deletes the old
    deployments that the history no longer keeps.

    ``now`` is the project's state before the deployment. The previous deployment gets its final state, and the ids
    of the volume ``backups`` that were started just now. A project that has services but no history first gets an
    entry for ``now``; the copies of its secrets and configs must have been stored before. A repeated request
    changes nothing.
    """
    project = now.spec.name
    record_first(tx, now)
    history = history_of(tx.view, project)
    if history and new.token and history[-1].token == new.token:
        return  # The client repeats a request whose answer was lost.
    if history:
        previous = history[-1]
        new = replace(new, shown_notices=previous.shown_notices)
        is_repeated = previous.note.rollback_to == new.note.rollback_to > 0
        state = previous.state if is_repeated else state_of(tx.view, previous, tx.now, CLIENT_STABLE_S)
        stopped = tuple(
            name for name in previous.spec.stopped if name in now.spec.stopped or not now.spec.services
        )
        spec = replace(previous.spec, files=_with_rotated(tx.view, previous, now), stopped=stopped)
        declared = tx.view.declared_names.get(project)
        names = declared.names if declared is not None else previous.declared_names
        tx.update(replace(previous, spec=spec, state=state, backups=tuple(backups), declared_names=names))
    _delete(tx, (old for old in expired(history) if old.number != new.note.rollback_to))
    tx.create(_numbered(replace(new, spec=DeploymentSpec(name=project)), history[-1].number + 1 if history else 1))


def record(tx: Transaction, now: DeploymentSnapshot, state: DeploymentState) -> None:
    """Stores a Compose project's current specs (``now``) and ``state`` in its newest deployment, and deletes the
    old deployments that the history no longer keeps.

    A deployment that has not touched the volumes' data is deleted instead if it has left no services, or if
    ``now`` equals what the previous deployment has recorded. The previous deployment then becomes the newest one
    again. But a deployment with equal specs is recorded if it follows an unsuccessful rollback, and does not
    repeat that rollback, or if it follows a deployment that has failed by an automatic rollback.
    """
    *earlier, present = history_of(tx.view, now.spec.name)
    previous = earlier[-1] if earlier else None
    is_same = not now.spec.services
    # An 'up' must not complete a rollback that has changed nothing.
    if previous is not None and (
        previous not in attempts(earlier) or previous.note.rollback_to == present.note.rollback_to
    ):
        is_same = is_same or (previous.spec == now.spec and not _has_failed_for_good(tx.view, previous))
    if not is_same or present.note.data_changes or present.note.with_data:
        tx.update(replace(present, spec=now.spec, state=state))
    else:
        tx.delete(present)
        if previous is not None:
            is_retry = previous.state is not DeploymentState.HEALTHY and state is DeploymentState.STARTING
            # The backups were taken for a next deployment, which does not exist after all.
            resumed = replace(previous, backups=())
            tx.update(replace(resumed, state=state, token=present.token) if is_retry else resumed)
    delete_expired(tx, now.spec.name)


def judge(tx: Transaction, project: str, token: str, *, is_up: bool) -> None:
    """Updates the state of a Compose project's newest deployment after its ``compose`` command has waited for the
    services, unless that deployment has another ``token``. ``is_up`` says whether the services came up.

    If they did not, a deployment that is starting becomes FAILED. If they did, all services are checked before the
    deployment counts as healthy, because the command may have waited for only some.
    """
    history = history_of(tx.view, project)
    if not history or history[-1].token != token:
        return
    present = history[-1]
    if is_up:
        tx.update(replace(present, state=state_of(tx.view, present, tx.now, 0.0), token=""))
    elif present.state is DeploymentState.STARTING:
        tx.update(replace(present, state=DeploymentState.FAILED))


def add_shown_notices(tx: Transaction, project: str, keys: Sequence[str]) -> None:
    """Stores the keys of printed notices in the project's newest deployment, if it has one."""
    if history := history_of(tx.view, project):
        shown = dict.fromkeys([*history[-1].shown_notices, *(key[:NOTICE_KEY_CHARS] for key in keys)])
        tx.update(replace(history[-1], shown_notices=tuple(shown)[-_MAX_NOTICES:]))


def add_file(tx: Transaction, file: DeploymentFile) -> bool:
    """Stores the copy of a secret or config unless it exists, and returns True."""
    if file.id not in tx.view.deployment_files:
        tx.create(file)
    return True


def delete_expired(tx: Transaction, project: str) -> None:
    """Deletes the old deployments that the project's history no longer keeps."""
    _delete(tx, expired(history_of(tx.view, project)))


def delete_history(tx: Transaction, project: str) -> None:
    """Deletes all of a project's deployments, with their copies of secrets and configs."""
    _delete(tx, history_of(tx.view, project))
    delete_unused_files(tx, project)


def delete_unused_files(tx: Transaction, project: str) -> None:
    """Deletes the copies of the project's secrets and configs that none of its deployments uses."""
    used = {file_id for deployment in history_of(tx.view, project) for file_id in deployment.spec.files}
    for file in list(tx.view.deployment_files.values()):
        if file.project == project and file.id not in used:
            tx.delete(file)


def _has_failed_for_good(view: View, deployment: Deployment) -> bool:
    """Returns whether a failed deployment cannot become healthy, as one of its updates has been rolled back."""
    services = filter(None, (view.services.by_name(spec.name) for spec in deployment.spec.services))
    is_undone = any(was_undone(service, deployment.created_at) for service in services)
    return deployment.state is DeploymentState.FAILED and is_undone


def _with_rotated(view: View, previous: Deployment, now: DeploymentSnapshot) -> tuple[str, ...]:
    """Returns the ids of the stored copies of secrets and configs to record for ``previous``, the deployment that
    is being replaced. For each credential (a secret that the user has declared, such as a password), the copy in
    ``now`` replaces the recorded copy.

    The data in the deployment's backups needs the passwords that are in use by now.
    """
    credentials = credentials_of(previous.spec.services)
    rotated = {name_of(file): file.id for file in now.files if name_of(file) in credentials}
    files = filter(None, map(view.deployment_files.get, previous.spec.files))
    return tuple(sorted(rotated.get(name_of(file), file.id) for file in files))


def _numbered(deployment: Deployment, number: int) -> Deployment:
    """Returns the deployment with this number, and with the id that follows from the number."""
    return replace(deployment, id=f"{deployment.spec.name}/{number}", number=number)


def _delete(tx: Transaction, deployments: Iterable[Deployment]) -> None:
    for deployment in deployments:
        tx.delete(deployment)
