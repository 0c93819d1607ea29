"""Tells whether a stack's file for a secret or config has changed since the stack was last deployed. Pure.

Clients send every file with each deployment, so an unchanged file would undo ``secret update``. The content that
was last deployed is that of the newest version that a deployment brought. If that version is removed, a digest of
it stays with the newest version. The digest is left out of replies to clients and of assignments to agents,
as it would allow guesses at the content.
"""

import hmac

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import Config, ConfigSpec, Secret, SecretSpec
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content, file_versions, users_of
from pyswarm.manager.resources.fileversions.following import followed


def last_deployed(view: View, kind: FileKind, file_id: str) -> bytes:
    """Returns the digest of the content that a stack's deployment has last given this secret or config, or empty
    bytes if that is not known.
    """
    for version in reversed(file_versions(view, kind, file_id)):
        # Clients create a stack's secrets with its label.
        stack = version.spec.labels.get(STACK_LABEL, "") if version.number == 1 else version.deployed_with
        if stack:
            return _digest(file_id, stack, version.spec)
        if version.deployed_digest:
            return version.deployed_digest
    return b""


def has_same_content(present: SecretSpec | ConfigSpec, given: SecretSpec | ConfigSpec) -> bool:
    """Returns whether updating a secret or config from the spec ``present`` to the spec ``given`` leaves its
    content as it is: ``given`` has no data, or the same data and templating as ``present``.
    """
    return not given.data or (given.data, given.templating) == (present.data, present.templating)


def makes_version(view: View, kind: FileKind, file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bool:
    """Returns whether updating a secret or config with ``spec`` creates a new version of its content. It does not
    if the content is the same as now, or if a stack's deployment only sends its unchanged file again and would
    thereby undo a ``secret update``. ``stack`` is the name of the stack that is being deployed, or empty outside a
    deployment.
    """
    if has_same_content(file_versions(view, kind, file_id)[-1].spec, spec):
        return False
    return not (stack and would_undo_update(view, kind, file_id, stack, spec))


def would_undo_update(view: View, kind: FileKind, file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bool:
    """Returns whether a deployment of ``stack`` sends the same content for a secret or config as the last
    deployment did, and so must not replace the newest version, which ``secret update`` may have made.

    Returns False if services have rolled back from the newest version, and all services that are not pinned to a
    version number have the deployed content again, as there is nothing to undo then.
    """
    sent = _digest(file_id, stack, spec)
    if not hmac.compare_digest(sent, last_deployed(view, kind, file_id)):
        return False
    newest = file_versions(view, kind, file_id)[-1]
    return not newest.left or any(
        _digest(file_id, stack, used.spec) != sent for used in _in_use(view, kind, file_id)
    )


def _in_use(view: View, kind: FileKind, file_id: str) -> list[Secret | Config]:
    """Returns the versions of a secret or config that services have in their specs, counting only references that
    are not pinned to a version number.
    """
    users = users_of(view, file_versions(view, kind, file_id)[-1])
    ids = {followed(service.spec.task_template).get((kind, file_id), "") for service in users}
    return [found for version in ids if (found := file_content(view, kind, version)) is not None]


def _digest(file_id: str, stack: str, spec: SecretSpec | ConfigSpec) -> bytes:
    driver = spec.templating.name if spec.templating is not None else ""
    return hmac.digest(f"{file_id} {driver} {stack}".encode(), spec.data, "sha256")
