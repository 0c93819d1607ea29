"""Tells whether a stack's file for a secret or config has changed since the stack was last deployed. Pure.

Clients send every file with each deployment, so an unchanged file would undo ``secret update``. The content that
was last deployed is that of the newest version that a deployment brought. If that version is removed, a digest of
it stays with a newer one. The digest never leaves the managers, as it would allow guesses at the content.
"""

import hmac

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import Config, ConfigSpec, Secret, SecretSpec
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content, file_versions, users_of
from pyswarm.manager.resources.fileversions.following import followed


def last_deployed(view: View, kind: FileKind, file_id: str) -> bytes:
    """The digest of the content that was last deployed; empty if it is not known."""
    for version in reversed(file_versions(view, kind, file_id)):
        # Clients create a stack's secrets with its label.
        stack = version.spec.labels.get(STACK_LABEL, "") if version.number == 1 else version.deployed_with
        if stack:
            return _digest(file_id, stack, version.spec)
        if version.deployed_digest:
            return version.deployed_digest
    return b""


def has_same_content(present: SecretSpec | ConfigSpec, given: SecretSpec | ConfigSpec) -> bool:
    """Whether an update with ``given`` has the present content, or none."""
    return not given.data or (given.data, given.templating) == (present.data, present.templating)


def makes_version(view: View, kind: FileKind, file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bool:
    """Whether an update with ``spec`` makes a new version. ``stack`` is empty outside a deployment."""
    if has_same_content(file_versions(view, kind, file_id)[-1].spec, spec):
        return False
    return not (stack and would_undo_update(view, kind, file_id, stack, spec))


def would_undo_update(view: View, kind: FileKind, file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bool:
    """Whether a deployment of ``stack`` sends the same file as the last one, and so must not replace the newest
    version. There is nothing to undo if that version failed and all services have the file's content again."""
    sent = _digest(file_id, stack, spec)
    if not hmac.compare_digest(sent, last_deployed(view, kind, file_id)):
        return False
    newest = file_versions(view, kind, file_id)[-1]
    return not newest.left or any(
        _digest(file_id, stack, used.spec) != sent for used in _in_use(view, kind, file_id)
    )


def _in_use(view: View, kind: FileKind, file_id: str) -> list[Secret | Config]:
    """The versions that the services have which follow the secret or config."""
    users = users_of(view, file_versions(view, kind, file_id)[-1])
    ids = {followed(service.spec.task_template).get((kind, file_id), "") for service in users}
    return [found for version in ids if (found := file_content(view, kind, version)) is not None]


def _digest(file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bytes:
    driver = spec.templating.name if spec.templating is not None else ""
    return hmac.digest(f"{file_id} {driver} {stack}".encode(), spec.data, "sha256")
