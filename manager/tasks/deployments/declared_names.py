"""Keeps the short names that a stack declares, which never resolve to another stack's service. Pure.

1. pyswarm's client sends all names of the stack's files with each deployment, even if it deploys only some
   services. They replace the stored names.
2. A service that is removed adds its names, because Docker's client sends none. It does not during a deployment by
   pyswarm's client, whose files no longer have the service.
3. A rollback returns to the names of its deployment, if those are known. The services that it removes add none.
4. The names end with the stack's last service.
5. Nothing is stored while a manager runs the previous release.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.docker.labels import ONE_OFF_LABEL, STACK_LABEL
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Service
from pyswarm.common.types.deployment import DeclaredNames
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.deployments.observed import is_announced

_MAX_NAME_CHARS = 63


def declare_names(tx: Transaction, stack: str, names: Iterable[str]) -> None:
    """Replaces the names that a stack declares. Only short names are stored: those that are one DNS label."""
    short = tuple(sorted({name.lower() for name in names if "." not in name and 0 < len(name) <= _MAX_NAME_CHARS}))
    stored = tx.view.declared_names.get(stack)
    if stored is None:
        if short and tx.can_store(NEW_FORMAT):
            tx.create(DeclaredNames(id=stack, names=short))
    elif not short:
        tx.delete(stored)
    elif short != stored.names:
        tx.update(replace(stored, names=short))


def return_to_names(tx: Transaction, stack: str, number: int) -> None:
    """Gives a stack the names of its deployment ``number``, to which a rollback returns."""
    for deployment in history_of(tx.view, stack):
        if deployment.number == number and deployment.declared_names:
            declare_names(tx, stack, deployment.declared_names)


def keep_names_of(tx: Transaction, removed: Service) -> None:
    """Updates the declared names of the stack from which ``tx`` has deleted the service ``removed``."""
    stack = removed.spec.labels.get(STACK_LABEL, "")
    if not stack or is_announced(tx.view, stack, tx.now):
        return
    if not any(service.spec.labels.get(STACK_LABEL) == stack for service in tx.view.services.values()):
        declare_names(tx, stack, ())
    elif ONE_OFF_LABEL not in removed.spec.labels:
        stored = tx.view.declared_names.get(stack)
        templates = [version.template for version in versions_of(removed).running]
        names = [alias for template in templates for attached in template.networks for alias in attached.aliases]
        names += [template.container_spec.hostname for template in templates]
        declare_names(tx, stack, [*names, *(stored.names if stored is not None else ())])
