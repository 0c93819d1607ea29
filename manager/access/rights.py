"""What users of the swarm may see and change. Pure."""

from collections.abc import Iterator

from pyswarm.common.errors import PermissionDenied
from pyswarm.common.files import key_of
from pyswarm.common.fileversions import file_of
from pyswarm.common.labels import STACK_LABEL
from pyswarm.common.policy import WORDS, permissions_of
from pyswarm.common.types import Config, Network, Secret, Service, TaskSpec, User
from pyswarm.common.volumedrivers import lies_elsewhere
from pyswarm.manager.access.visibility import sees
from pyswarm.manager.fileversions.following import followed
from pyswarm.manager.state import Stored, Transaction, View
from pyswarm.manager.state.references import users_of

#: What operators change. Everything else that changes something is for admins.
_FOR_OPERATORS = frozenset(
    f"{verb}{kind}"
    for kind in ("Service", "Network", "Secret", "Config")
    for verb in ("Create", "Update", "Remove")
)
#: Lets an operator's services use the swarm's own credentials for registries.
LOGINS = "registry-login"
#: Permissions that give no access to the host or to other containers: only shares of its processors and memory.
_HARMLESS = frozenset({"blkio", "cpu-shares", "cpuset", "memory-reservation", "network-none", "shm-size"})
#: These log drivers send nothing anywhere.
_LOCAL_LOGS = frozenset({"", "none", "json-file", "local", "journald"})


def require_method(user: User, method: str) -> None:
    """Raises PermissionDenied unless the user's role may call a method of the Control service that changes
    something."""
    if user.role == "admin" or (user.role == "operator" and method in _FOR_OPERATORS):
        return
    may = "services, networks, secrets and configs" if user.role == "operator" else "nothing"
    raise PermissionDenied(f"user {user.name} has the role {user.role}, which may change {may}")


def may_use_logins(user: User | None) -> bool:
    """Whether images that somebody chooses may be pulled with the swarm's own credentials."""
    return user is None or user.role == "admin" or LOGINS in user.allowed


def require_owner(user: User | None, obj: Stored) -> None:
    """Raises PermissionDenied if the user is limited to stacks, and the object belongs to none of them."""
    if user is not None and user.role != "admin" and user.stacks and _stack_of(obj) not in user.stacks:
        raise PermissionDenied(
            f"user {user.name} may only change what belongs to {_stacks(user)}: what has the label "
            f"{STACK_LABEL} with that value"
        )


def check_change(user: User, tx: Transaction, kind: str) -> None:
    """Raises PermissionDenied if the transaction changes an object of ``kind`` that is not the user's to change,
    or gives a service more than the user's services may have. What follows from the request, such as the network
    for published ports, is no concern of the user."""
    if user.role == "admin":
        return
    for old, new in tx.changed(kind):
        for obj in (old, new):
            if obj is not None:
                require_owner(user, obj)
        if isinstance(new, Service):
            former = old.spec.task_template if isinstance(old, Service) else None
            # As with the swarm's policy, a service may still be scaled when its user could not create it.
            if new.spec.task_template != former:
                _check_tasks(user, new.spec.task_template, tx.view)
        elif isinstance(new, Secret | Config) and old is None and new.number > 1:
            # Services that follow the secret or config are updated to the new version.
            file = key_of(new)[0], file_of(new.id)
            for service in users_of(tx.view, new):
                if file in followed(service.spec.task_template):
                    _check_tasks(user, service.spec.task_template, tx.view)


def _stack_of(obj: Stored) -> str:
    return obj.spec.labels.get(STACK_LABEL, "") if isinstance(obj, Service | Network | Secret | Config) else ""


def _stacks(user: User) -> str:
    return f"the stack{'s' if len(user.stacks) > 1 else ''} {', '.join(user.stacks)}"


def _check_tasks(user: User, spec: TaskSpec, view: View) -> None:
    needed = {name: WORDS[name] for name in permissions_of(spec) - _HARMLESS} | _done_by_the_host(spec)
    for name in sorted(needed.keys() - set(user.allowed)):
        raise PermissionDenied(
            f"user {user.name} may not use {needed[name]} in services; "
            f"'pyswarm user update {user.name} --allow {name}' by an admin allows it"
        )
    if user.stacks:
        for what in _of_others(user, spec, view):
            raise PermissionDenied(f"user {user.name} may not use {what}: it does not belong to {_stacks(user)}")


def _done_by_the_host(spec: TaskSpec) -> dict[str, str]:
    """What a host's engine would reach for a task with the host's own address, which others may trust: by the
    permission for that."""
    driver = spec.log_driver
    if driver is not None and driver.name not in _LOCAL_LOGS:
        return {"network-host": f"the log driver {driver.name}"}
    for mount in spec.container_spec.mounts:
        volume = mount.volume_options.driver_config if mount.volume_options is not None else None
        if volume is None or not lies_elsewhere(volume):
            continue
        if volume.name not in ("", "local") or volume.options.get("type") != "tmpfs":
            return {"network-host": "a volume on another machine"}
    return {}


def _of_others(user: User, spec: TaskSpec, view: View) -> Iterator[str]:
    """What a task would use of other stacks: it could read their secrets and data, and reach their services."""
    container = spec.container_spec
    for reference in container.secrets:
        secret = view.secrets.get(reference.secret_id)
        if secret is not None and not sees(user, secret, view):
            yield f"secret {secret.spec.name}"
    for config_reference in container.configs:
        config = view.configs.get(config_reference.config_id)
        if config is not None and not sees(user, config, view):
            yield f"config {config.spec.name}"
    for attachment in spec.networks:
        network = view.networks.get(attachment.target)
        if network is not None and not sees(user, network, view):
            yield f"network {network.spec.name}"
    for mount in container.mounts:
        if mount.type == "volume" and mount.source and not _has_volume(user, mount.source, view):
            yield f"volume {mount.source}"


def _has_volume(user: User, name: str, view: View) -> bool:
    """Whether a volume is of the user's stacks. Volumes have no owner but in their names, which ``stack deploy``
    begins with the stack's; the name of one stack may begin with that of another."""
    return name.startswith(tuple(f"{stack}_" for stack in user.stacks)) and not any(
        mount.source == name
        for service in view.services.values()
        for mount in service.spec.task_template.container_spec.mounts
        if not sees(user, service, view)
    )
