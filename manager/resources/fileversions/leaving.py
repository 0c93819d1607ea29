"""Records the versions of secrets and configs that services have rolled back from.

Each version lists these services, so that they are not updated to it again automatically.
"""

from collections.abc import Collection

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import number_of, split_name, versioned
from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.types import Config, LeftBy, Secret, Service, TaskSpec
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.following import followed, followed_by, following_specs

#: For how many services a version says why they left it: no object may grow without end.
MAX_REASONS = 100


def leave(
    tx: Transaction, service: Service, template: TaskSpec, why: str = "", only: Collection[FileKey] | None = None
) -> list[str]:
    """Records that the service, by rolling back to the earlier task ``template``, gives up newer versions of the
    secrets and configs that it does not pin to a version number. Each such version notes the service, so that the
    service is not updated to it again automatically. The note has the reason ``why``, unless the version lists
    ``MAX_REASONS`` other services already. If ``only`` is given, just the versions of these secrets and configs
    get the note.

    Returns a text for the service's update status about each older version to which the service returns, such as
    ``db@1``.
    """
    before = followed(template)
    messages = []
    for (kind, file_id), version in followed_by(following_specs(service)).items():
        kept = before.get((kind, file_id), version)
        file = file_content(tx.view, kind, version)
        if file is None or number_of(version) <= number_of(kept):
            continue
        if only is None or (kind, file_id) in only:
            others = tuple(left for left in file.left if left.service != service.id)
            reason = why if len(others) < MAX_REASONS else ""
            tx.update(replace(file, left=(*others, LeftBy(service=service.id, why=reason))))
        name = split_name(file.spec.name)[0]
        because = f": with {versioned(name, number_of(version))}, {why}" if why else ""
        messages.append(f"{versioned(name, number_of(kept))}{because}")
    return messages


def has_left(version: Secret | Config, service_id: str) -> bool:
    """Returns whether the service has rolled back from this version of a secret or config."""
    return any(left.service == service_id for left in version.left)
