"""Decides what users of the swarm may change. A user has the role admin, operator or viewer. Pure.

- These rules do not limit an admin, or a caller on a host's socket, for whom the user is None. A viewer changes
  nothing.
- An operator may, for example, change services, networks, secrets and configs, and back up and restore volumes. An
  operator who is limited to certain stacks may do that only within those stacks.
- For an option that gives access to the host, an operator needs a permission in ``User.allowed``.
- A limited operator may not give tasks a secret, config, network or volume of another stack. An admin can grant
  single secrets and configs (``external_files``).
- An operator may still scale a service that has more than the operator could give it. The operator may not change
  its tasks, expose more of its ports, update the secrets and configs whose new versions it gets automatically, or
  start processes in it.
- The options that need ``oom-score-adj``, ``ulimit`` or ``host-port`` are an exception. If a service has them
  already, they only keep the operator from starting processes in it.

The module ``visibility`` decides what users see.
"""

from collections.abc import Iterator

from pyswarm.common.docker.labels import MOVED_IN_LABEL, STACK_LABEL
from pyswarm.common.docker.log_drivers import LOCAL_LOG_DRIVERS
from pyswarm.common.docker.recorded_paths import bound_path
from pyswarm.common.docker.secret_versions import file_of, split_name
from pyswarm.common.docker.secrets_configs import file_uses, key_of
from pyswarm.common.docker.volume_drivers import is_off_host_disk
from pyswarm.common.errors import NotFound, PermissionDenied
from pyswarm.common.security.user_rules import EXEC, LOGINS
from pyswarm.common.services.drill_labels import check_command
from pyswarm.common.services.sidecars import sharing_network
from pyswarm.common.types import (
    Config,
    Domain,
    Endpoint,
    Network,
    Secret,
    Service,
    ServiceSpec,
    TaskSpec,
    User,
    Volume,
)
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.access.policy import WORDS, permissions_of
from pyswarm.manager.access.users.allowance import needs_more_space, require_allowance
from pyswarm.manager.access.users.confined_stacks import is_named_for_stack
from pyswarm.manager.access.users.external_files import can_be_granted, may_use
from pyswarm.manager.access.users.grants import file_grant, permission_grant
from pyswarm.manager.access.users.patterns import reads_labels
from pyswarm.manager.access.users.visibility import owns, sees, stacks_in_words, view_for
from pyswarm.manager.access.users.volumes import require_own_volumes
from pyswarm.manager.consensus.state import Stored, Transaction, View
from pyswarm.manager.consensus.state.references import file_object, users_of
from pyswarm.manager.resources.fileversions.following import followed, following_specs
from pyswarm.manager.resources.volume_records.groups import group_of

#: What the permission of a call allows, for the error message.
_ACTIONS = {EXEC: "start processes in containers"}
#: The usual ports of Docker's API, which a host may not report while its daemon starts.
_API_PORTS = frozenset({"tcp/2375", "tcp/2376"})
#: The highest ulimits that take nothing from other processes: the kernel's defaults.
_FREE_ULIMITS = {"memlock": 8 * 1024 * 1024, "nice": 0, "rtprio": 0}
#: Permissions of the swarm's policy that an operator does not need to be granted. They give no access to the host
#: or to other containers: they set shares of processors, memory or disk I/O, or take the network away.
_HARMLESS = frozenset({"blkio", "cpu-shares", "cpuset", "memory-reservation", "network-none", "shm-size"})


def require_role(user: User, role: str, permission: str = "") -> None:
    """Raises PermissionDenied unless the user is an admin, or has the role and the permission that a call needs
    (``proto.control.calls``).
    """
    if user.role == "admin":
        return
    if user.role != role:
        may = "services, networks, secrets and configs" if user.role == "operator" else "nothing"
        raise PermissionDenied(f"user {user.name} has the role {user.role}, which may change {may}")
    if permission and permission not in user.allowed:
        raise PermissionDenied(
            f"user {user.name} may not {_ACTIONS[permission]}; "
            f"{permission_grant(user, permission)} by an admin allows it"
        )


def require_bind(user: User | None, what: str = WORDS["bind"]) -> None:
    """Raises PermissionDenied if the user may not mount paths of the hosts. ``what`` is named in the error."""
    if user is not None and not may_bind(user):
        _require_permission(user, "bind", what)


def require_writable(user: User | None, volume: Volume) -> None:
    """Raises PermissionDenied if the volume stands for a directory or file of a host, and the user may not use
    bind mounts.

    That applies to a volume whose name is a host's path, and to a volume with the option ``o: bind``. So call this
    with the stored volume that a name was resolved to, as the name alone does not show it.
    """
    if is_path(volume.spec.name) or bound_path(volume.spec.options):
        require_bind(user)


def require_own_group(user: User | None, volume: Volume, view: View) -> None:
    """Raises PermissionDenied if the user does not see all volumes that have to stay on one node with this volume,
    for example because one task mounts them. Moving the volume would move another stack's data too.
    """
    if user is not None and not all(sees(user, member, view) for member in group_of(view, volume).volumes):
        raise PermissionDenied(
            f"volume {volume.spec.name} stays on one host with data that does not belong to "
            f"{stacks_in_words(user)} alone: ask an admin"
        )


def may_bind(user: User | None) -> bool:
    """Returns whether the user may mount paths of the hosts."""
    return user is None or user.role == "admin" or "bind" in user.allowed


def may_use_logins(user: User | None) -> bool:
    """Returns whether the images that this user chooses may be pulled with the swarm's own credentials for
    registries.
    """
    return user is None or user.role == "admin" or LOGINS in user.allowed


def require_owner(user: User | None, obj: Stored, view: View) -> None:
    """Raises PermissionDenied if the user is limited to certain stacks, and the object does not belong to those
    stacks alone or is the ingress network, which all stacks share.
    """
    if user is None or not user.stacks:
        return
    if not owns(user, obj, view):
        raise PermissionDenied(
            f"user {user.name} may only change what belongs to {stacks_in_words(user)}: what has the label "
            f"{STACK_LABEL} with that value"
        )
    if isinstance(obj, Network) and obj.spec.ingress:
        raise PermissionDenied(f"user {user.name} may not change the ingress network: all stacks share it")


def check_change(user: User, tx: Transaction, kind: str) -> None:
    """Raises an error if the transaction changes an object of ``kind``, such as ``service``, in a way that the
    user may not. A new or changed object is checked by ``check_object``. A deletion is refused only for the record
    of a move-in from Docker Compose, and only if the user is no admin.

    Whether the user sees the objects that the transaction replaces or deletes is not checked again, as they were
    looked up among those that the user sees. Objects of other kinds are not checked: they follow from the request,
    as the network for published ports does.
    """
    for old, new in tx.changed(kind):
        if new is not None:
            check_object(user, old, new, tx.view)
        elif user.role != "admin":
            _require_no_move_record(old)


def _require_no_move_record(obj: Stored | None) -> None:
    """Raises PermissionDenied if the object is the config that records how the swarm has taken a project over from
    Docker Compose.

    Only admins may change that config, as it says which paths of a host the next ``compose up`` mounts.
    """
    if isinstance(obj, Config) and MOVED_IN_LABEL in obj.spec.labels:
        raise PermissionDenied(f"a config with the label {MOVED_IN_LABEL} needs the role admin")


def check_object(user: User | None, old: Stored | None, new: Stored, view: View) -> None:
    """Raises PermissionDenied if creating the object ``new``, or changing ``old`` into it, goes beyond the user's
    stacks, permissions or allowance of disk space, or touches the record of a move-in from Docker Compose. Admins
    and the user None always pass. The role that a call needs, and the names of a service's domains, are checked
    elsewhere.

    Raises NotFound if a user who is limited to certain stacks adds a dependency on a service that the user does
    not see, unless that service's name begins with ``STACK_`` for the dependent service's stack.

    ``old`` is None for a new object. ``view`` is the swarm's whole state, and has ``new`` already.
    """
    if user is None or user.role == "admin":
        return
    require_owner(user, new, view)
    _require_no_move_record(old)
    _require_no_move_record(new)
    if isinstance(new, Service):
        before = old if isinstance(old, Service) else None
        _check_service(user, before, new.spec, view)
        if _routes(new) - _routes(before):
            _check_tasks(user, new.spec, before.spec if before is not None else None, view)
        if user.stacks and needs_more_space(before, new, view):
            require_allowance(user, view)
    elif isinstance(new, Secret | Config) and old is None and new.number > 1:
        _check_followers(user, new, view)


def check_exec(user: User, service: Service, running: ServiceSpec, view: View) -> None:
    """Raises PermissionDenied if a container of ``service``, created from the spec ``running``, has a privilege,
    mount, secret, config or network that the user could not give to a service. A process that the user starts in
    the container would have that too.

    Do not call this for an admin, as the function makes no exception for that role.
    """
    _check_tasks(user, running, service.spec, view)
    for name, what in sorted(_host_resource_options(running, view)):
        _require_permission(user, name, what)


def _check_service(user: User, old: Service | None, spec: ServiceSpec, view: View) -> None:
    """Raises PermissionDenied if the user lacks a permission or a stack that is needed to give ``spec`` to a
    service. ``old`` is the service before the change, or None for a new service.

    Raises NotFound if a user who is limited to certain stacks adds a dependency that the user does not see, and
    whose name does not begin with ``STACK_`` for the spec's stack.
    """
    before = old.spec if old is not None else None
    # As with the swarm's policy, a service may still be scaled when its user could not create it.
    if before is None or _changes_tasks(before, spec, view) or _ports(spec) - _ports(before):
        _check_tasks(user, spec, before, view)
    earlier = [former for former in (before, old.previous_spec if old is not None else None) if former is not None]
    kept = {option for former in earlier for option in _host_resource_options(former, view)}
    for name, what in sorted(set(_host_resource_options(spec, view)) - kept):
        _require_permission(user, name, what)
    if user.stacks:
        _require_visible_dependencies(user, spec, earlier, view)


def _require_visible_dependencies(user: User, spec: ServiceSpec, earlier: list[ServiceSpec], view: View) -> None:
    """Raises NotFound if ``spec`` newly depends on a service whose name does not begin with ``STACK_`` for the
    spec's stack, and the user sees no service of that name.

    ``earlier`` are the service's current and previous spec, whose dependencies are not new.
    """
    known = {dependency.service for former in earlier for dependency in former.pyswarm.depends_on}
    for dependency in spec.pyswarm.depends_on:
        name = dependency.service
        if name in known or is_named_for_stack(name, spec):
            continue
        # Tasks that wait for any other name would report on whichever service has it, now or later.
        if view_for(user, view).services.by_name(name) is None:
            raise NotFound(
                f"depends-on: service {name} not found: create it first, or give it a name that begins with "
                f"{spec.labels[STACK_LABEL]}_"
            )


def _ports(spec: ServiceSpec) -> set[tuple[str, int]]:
    """Returns the protocol and container port of each port that a service publishes. A newly published port may
    expose what an admin gave the service.
    """
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return {(port.protocol or "tcp", port.target_port) for port in ports}


def _routes(service: Service | None) -> set[tuple[Domain, int]]:
    """Returns the domains that are routed to a service, each with the container port that it reaches. Domains that
    only redirect are left out. Domains expose a service as published ports do.
    """
    endpoint = service.endpoint if service is not None else Endpoint()
    ports, redirects = endpoint.domain_target.ports, endpoint.domain_options.redirects
    return {
        (domain, ports.get(str(domain), endpoint.domain_port))
        for domain in endpoint.domains
        if domain.name not in redirects
    }


def _check_followers(user: User, new: Secret | Config, view: View) -> None:
    """Raises PermissionDenied if a service is updated automatically to each new version of the secret or config,
    and the user may not change that service's tasks.
    """
    kind = key_of(new)[0]
    for service in users_of(view, new, previous=True):
        try:
            for spec in following_specs(service):
                if (kind, file_of(new.id)) in followed(spec.task_template):
                    _check_tasks(user, spec, spec, view)
        except PermissionDenied:
            if sees(user, service, view):
                raise
            raise PermissionDenied(
                f"user {user.name} may not update this {kind}: a service of another stack uses it; ask an admin"
            ) from None


def _changes_tasks(before: ServiceSpec, spec: ServiceSpec, view: View) -> bool:
    """Returns whether tasks of ``spec`` may differ from tasks of ``before``.

    They may differ if the task template does, if changed labels may affect a Go template in the spec or in one of
    its secrets or configs, or if the service changes its stack while it shares a network namespace with another
    service. The check for drills counts too, because it runs with all the data and secrets of the tasks.
    """
    if spec.task_template != before.task_template or check_command(spec) != check_command(before):
        return True
    if spec.labels == before.labels:
        return False
    if spec.labels.get(STACK_LABEL) != before.labels.get(STACK_LABEL) and sharing_network(
        spec, view.services.values()
    ):
        return True
    container = spec.task_template.container_spec
    files = (file_object(view, use.kind, use.id) for use in file_uses(container))
    texts = [container.hostname, *container.env]
    for mount in container.mounts:
        texts += (mount.source, mount.target)
        if (options := mount.volume_options) is not None:
            texts += options.labels.values()
            if options.driver_config is not None:
                texts += options.driver_config.options.values()
    return reads_labels(texts, spec) or any(file and file.spec.templating for file in files)


def _check_tasks(user: User, spec: ServiceSpec, before: ServiceSpec | None, view: View) -> None:
    """Raises PermissionDenied if tasks of ``spec`` need a permission that the user lacks, such as ``bind``, or use
    a secret, config, network or volume of a stack that the user does not see. The permissions ``oom-score-adj``,
    ``ulimit`` and ``host-port``, and those in ``_HARMLESS``, are not checked here.

    The permissions and networks of services that share the tasks' network namespace count too. ``before`` is the
    service's spec before the change, or None.
    """
    template = spec.task_template
    # Tasks that share a network namespace reach each other's listening ports, also on the loopback interface.
    for other in sharing_network(spec, view.services.values()):
        for name in sorted(permissions_of(other.spec.task_template) - _HARMLESS):
            _require_permission(user, name, f"the network of {other.spec.name}, which has {WORDS[name]},")
        for joined in possible_specs(other, view):
            if what := next(_networks_of_other_stacks(user, joined, view), ""):
                raise PermissionDenied(
                    f"user {user.name} may not use the network of {other.spec.name}: that has {what}, "
                    f"which does not belong to {stacks_in_words(user)}"
                )
    needed = {name: WORDS[name] for name in permissions_of(template) - _HARMLESS} | _permissions_for_remote_access(
        template
    )
    for name, what in sorted(needed.items()):
        _require_permission(user, name, what)
    require_usable_files(user, template, view)
    if what := next(_networks_of_other_stacks(user, template, view), ""):
        raise PermissionDenied(
            f"user {user.name} may not use {what}: it does not belong to {stacks_in_words(user)}"
        )
    require_own_volumes(user, spec, before, view)


def possible_specs(service: Service, view: View) -> Iterator[TaskSpec]:
    """Yields the task specs that the service's tasks have, or may get without a further request. An update may
    stall, which keeps old tasks, or roll back to the previous spec.
    """
    yield service.spec.task_template
    yield from (task.spec for task in view.tasks.by_service(service.id) if not task.status.state.ended)
    status = service.update_status
    if service.previous_spec is not None and (status is None or not status.state.endswith("completed")):
        yield service.previous_spec.task_template


def _require_permission(user: User, name: str, what: str) -> None:
    if name not in user.allowed:
        raise PermissionDenied(
            f"user {user.name} may not use {what} in services; "
            f"{permission_grant(user, name)} by an admin allows it"
        )


def _host_resource_options(spec: ServiceSpec, view: View) -> Iterator[tuple[str, str]]:
    """Yields the spec's options that take resources or ports from the host's own processes. Each is a pair of the
    permission that it needs and words for an error message, such as ``("ulimit", "--ulimit nice=5")``.

    Release 0.2 required no permission for these options, so a service may keep the options that it has.
    """
    container = spec.task_template.container_spec
    if container.oom_score_adj < 0:
        yield "oom-score-adj", f"--oom-score-adj {container.oom_score_adj}"
    for ulimit in container.ulimits:
        if ulimit.name in _FREE_ULIMITS and not 0 <= ulimit.hard <= _FREE_ULIMITS[ulimit.name]:
            yield "ulimit", f"--ulimit {ulimit.name}={ulimit.hard}"
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    # The scheduler would give such a port to a task as soon as the host's server restarts.
    if wanted := {f"{port.protocol}/{port.published_port}" for port in ports if port.publish_mode == "host"}:
        for port in wanted & _API_PORTS.union(*(node.description.listening for node in view.nodes.values())):
            yield "host-port", f"a host's own port ({port})"


def _permissions_for_remote_access(spec: TaskSpec) -> dict[str, str]:
    """Returns ``{"network-host": words for an error message}`` if the task has a log driver or a volume for which
    the host's Docker engine may connect to another machine, and else an empty dict. The key is the permission that
    a user needs for that.

    A remote log driver or a remote volume connects from the host's own address, which other machines may trust.
    """
    driver = spec.log_driver
    if driver is not None and driver.name not in LOCAL_LOG_DRIVERS:
        return {"network-host": f"the log driver {driver.name}"}
    for mount in spec.container_spec.mounts:
        volume = mount.volume_options.driver_config if mount.volume_options is not None else None
        if volume is None or not is_off_host_disk(volume):
            continue
        if volume.name not in ("", "local") or volume.options.get("type") != "tmpfs":
            return {"network-host": "a volume on another machine"}
    return {}


def require_usable_files(user: User, spec: TaskSpec, view: View) -> None:
    """Raises PermissionDenied if the task spec has a secret or config that the user may not use. An admin may have
    given it to the service, whose tasks could reveal it.
    """
    files = (file_object(view, use.kind, use.id) for use in file_uses(spec.container_spec))
    refused = [file for file in files if file is not None and not may_use(user, file, view)]
    if not refused:
        return
    needed = [(key_of(file)[0], split_name(file.spec.name)[0]) for file in refused]
    message = f"user {user.name} may not use {' '.join(needed[0])}: it does not belong to {stacks_in_words(user)}"
    if all(can_be_granted(file, view) for file in refused):
        message += f"; {file_grant(user, needed)} by an admin allows it"
    raise PermissionDenied(message)


def _networks_of_other_stacks(user: User, spec: TaskSpec, view: View) -> Iterator[str]:
    for attachment in spec.networks:
        network = view.networks.get(attachment.target)
        if network is not None and not sees(user, network, view):
            yield f"network {network.spec.name}"
