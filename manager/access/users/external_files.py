"""Decides what a limited user may do with secrets and configs from outside the user's stacks. Pure.

- The user may use such a file in a service if an admin has granted its name. A grant never covers a file of a
  confined stack, whose operator could have taken that name.
- The user may look up the name and the ID of such a file if it is granted, or if one of the user's services has it
  already. Clients do that for each external file, also when they deploy an unchanged stack.
- The user may never change or remove such a file.
"""

from functools import cache

from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.docker.secrets_configs import file_keys
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Config, ConfigSpec, Object, Secret, SecretSpec, Service, User
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.access.users.visibility import require_caller, sees, stack_of, view_for
from pyswarm.manager.consensus.state import Stored, View


def can_be_granted(file: Secret | Config, view: View) -> bool:
    """Returns whether an admin's grant of its name would cover a secret or config."""
    return stack_of(file, view) not in confined_stacks(view)


def may_use(user: User, file: Secret | Config, view: View) -> bool:
    """Returns whether the user may give a secret or config to a service."""
    granted = user.secrets if isinstance(file, Secret) else user.configs
    is_granted = split_name(file.spec.name)[0].casefold() in map(str.casefold, granted)
    return sees(user, file, view) or (is_granted and can_be_granted(file, view))


def with_external_files(view: View, service: Service | None = None) -> View:
    """Returns ``callers_view`` with the secrets and configs that the caller may only look up. Use it to resolve
    the references in a spec, and never to find an object that is to be changed.
    """
    if (user := require_caller(view, ORIGIN.get())) is None:
        return view

    @cache
    def in_use() -> set[str]:
        found = set()
        for own in view_for(user, view).services.values():
            found |= {file_of(version) for _, version in file_keys(own.spec.task_template.container_spec)}
            found |= {file_of(own.endpoint.domain_certificate), file_of(own.endpoint.domain_options.auth)}
        return found

    def is_known(obj: Stored) -> bool:
        return isinstance(obj, Secret | Config) and (may_use(user, obj, view) or file_of(obj.id) in in_use())

    return view_for(user, view, service, is_known)


def as_seen_by(user: User | None, obj: Object, view: View) -> Object:
    """Returns an object for a reply. A secret or config that the user may not use lacks its labels and content."""
    if user is None or not isinstance(obj, Secret | Config) or may_use(user, obj, view):
        return obj
    if isinstance(obj, Secret):
        return Secret(id=obj.id, created_at=obj.created_at, spec=SecretSpec(name=obj.spec.name))
    return Config(id=obj.id, created_at=obj.created_at, spec=ConfigSpec(name=obj.spec.name))
