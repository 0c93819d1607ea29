"""Versions of secrets and configs that services rolled back from.

Each version remembers these services, so that they do not follow to it again by themselves.
"""

from collections.abc import Collection

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import number_of, split_name, versioned
from pyswarm.common.docker.secrets_configs import FileKey
from pyswarm.common.types import Config, LeftBy, Secret, Service, TaskSpec
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.following import STAYS, followed

#: For how many services a version says why they left it: no object may grow without end.
MAX_REASONS = 100


def leave(
    tx: Transaction, service: Service, template: TaskSpec, why: str = "", only: Collection[FileKey] | None = None
) -> str:
    """Notes which versions the service gives up when it goes back to an earlier spec. Returns what its update
    status says of the ones that it has then; empty if it gives up none. ``only`` names the secrets and configs
    with which it is noted, if not with all."""
    before = followed(template)
    said = []
    for (kind, file_id), version in followed(service.spec.task_template).items():
        kept = before.get((kind, file_id), version)
        file = file_content(tx.view, kind, version)
        if file is None or number_of(version) <= number_of(kept):
            continue
        if only is None or (kind, file_id) in only:
            others = tuple(one for one in file.left if one.service != service.id)
            reason = why if len(others) < MAX_REASONS else ""
            tx.update(replace(file, left=(*others, LeftBy(service=service.id, why=reason))))
        name = split_name(file.spec.name)[0]
        because = f": with {versioned(name, number_of(version))}, {why}" if why else ""
        said.append(f"{versioned(name, number_of(kept))}{because}")
    return f"{STAYS}{'; '.join(said)}" if said else ""


def has_left(version: Secret | Config, service_id: str) -> bool:
    """Whether the service went back from this version."""
    return any(one.service == service_id for one in version.left)
