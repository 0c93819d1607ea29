"""Creates, changes and removes secrets and configs, on the leader. Here a file means a secret or a config."""

from collections.abc import Iterator
from contextlib import contextmanager

from msgspec.structs import replace

from pyswarm.common.docker.labels import DOMAIN_SECRET_LABELS, STACK_LABEL
from pyswarm.common.docker.secret_versions import file_of, split_name, version_id, versioned
from pyswarm.common.docker.secrets_configs import FileKind, file_keys, key_of, kind_of_file
from pyswarm.common.domains.labels import labels_of, names_of
from pyswarm.common.errors import AlreadyExists, InUse, InvalidArgument, NotFound, UpdateOutOfSequence
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Config, ConfigSpec, Secret, SecretSpec, Service, ServiceSpec, Version
from pyswarm.manager.access.users import callers_view, require_caller
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.consensus.state.references import (
    certificate_users,
    file_object,
    file_versions,
    missing_files,
    protected_by,
    users_of,
)
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import COMMIT_RESERVE_S, HandlerContext, handles
from pyswarm.manager.control.replies import encoded, object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.validate.domains import check_certificate, check_passwords
from pyswarm.manager.control.validate.secrets_configs import check_file_spec, check_file_update
from pyswarm.manager.resources.domains.protection import password_warnings
from pyswarm.manager.resources.fileversions.deployed import has_same_content, last_deployed, makes_version
from pyswarm.manager.resources.fileversions.present import find_file, newest_of
from pyswarm.manager.resources.zones.secrets import check_new_credentials, require_no_zone
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_active, is_unfinished
from pyswarm.manager.tasks.orchestrator.version_retention import drop, drop_old, services_needing
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

_UNTIL_UPDATED = "; a rollback needs it until the update is complete"
#: How long a removal waits for a rolling update of which only the monitor period is left.
MONITOR_WAIT_S = 20.0
_POLL_S = 0.25


def require_files(view: View, spec: ServiceSpec) -> None:
    """Raises InvalidArgument unless all secrets and configs that a spec refers to exist under the names it
    gives."""
    missing = missing_files(view, spec)
    for kind in ("secret", "config"):
        names = [use.name for use in missing if use.kind == kind]
        if names:
            raise InvalidArgument(f"{kind if len(names) == 1 else kind + 's'} not found: {', '.join(names)}")


def _require_unused(view: View, obj: Secret | Config, users: list[Service], why: str = "") -> None:
    """Raises InUse if ``users``, the services that use the secret or config, is not empty. The message names only
    the services that the caller sees, and ends with ``why`` if it names any.
    """
    in_use = f"{key_of(obj)[0]} '{obj.spec.name}' is in use"
    visible = callers_view(view).services
    if names := sorted(service.spec.name for service in users if service.id in visible):
        noun = "service" if len(names) == 1 else "services"
        raise InUse(f"{in_use} by the following {noun}: {', '.join(names)}{why}")
    if users:
        raise InUse(f"{in_use} outside its stack")


def _needing_for_domains(view: View, file: Secret | Config) -> list[Service]:
    """Returns the services whose update may still be rolled back to a spec that names this secret as the
    certificate or the passwords of its domains. The list is empty for a config.
    """
    if not isinstance(file, Secret):
        return []
    found = []
    for service in view.services.values():
        if not is_unfinished(service) or service.previous_spec is None:
            continue
        labels = labels_of(service.previous_spec)
        if any(labels.get(label) == file.spec.name for label in DOMAIN_SECRET_LABELS):
            found.append(service)
    return found


def _check_for_domains(view: View, file: Secret | Config, data: bytes, stack: str) -> None:
    """Raises InvalidArgument if domains have their certificate, passwords or DNS credentials from the secret, and
    its new content ``data`` is not valid for that use. Raises PermissionDenied if a user who is no admin changes
    DNS credentials.

    In a deployment of ``stack``, a certificate is not checked against the domains' names, as the deployment
    changes its services' domains only afterwards.
    """
    check_new_credentials(view, file, data, require_caller(view, ORIGIN.get()))
    if protected_by(view, file):
        check_passwords(file.spec.name, data)
    if users := certificate_users(view, file):
        visible = callers_view(view).services
        domains = [domain for service in users if service.id in visible for domain in service.endpoint.domains]
        check_certificate(file.spec.name, data, () if stack else names_of(domains))


def _deployed_labels(view: View, found: Secret | Config, labels: dict[str, str], stack: str) -> dict[str, str]:
    """Returns the labels that the secret or config ``found`` gets when a deployment of ``stack`` sends ``labels``
    for it.

    Raises AlreadyExists if ``found`` belongs to another stack to which a user with the role operator is or was
    limited: that user may have created it to get this deployment's content. A secret or config of any other stack
    is shared by name, as in Docker. It keeps the other stack's label if such a user is or was limited to
    ``stack``.
    """
    owner, confined = stack_of(found, view), confined_stacks(view)
    if not stack or owner in ("", stack):
        return labels
    if owner in confined:
        raise AlreadyExists(
            f"{key_of(found)[0]} {found.spec.name} belongs to the stack {owner}: remove it, choose another name, "
            "or declare it as external"
        )
    # With this stack's label, its operators could change what the other stack's services read.
    return {**labels, STACK_LABEL: owner} if stack in confined else labels


def add_file(tx: Transaction, spec: SecretSpec | ConfigSpec, file_id: str) -> Secret | Config:
    """Validates a new secret or config, creates it in a transaction, and returns it."""
    check_file_spec(spec)
    new = Secret(id=file_id, spec=spec) if isinstance(spec, SecretSpec) else Config(id=file_id, spec=spec)
    tx.create(new)
    return new


def update_file(
    tx: Transaction, kind: FileKind, ref: str, version: int, spec: SecretSpec | ConfigSpec, stack: str
) -> str:
    """Makes the change of ``FileControl.update`` in a transaction, and returns the ID of the secret or config."""
    found = find_file(callers_view(tx.view), kind, ref)
    labels = _deployed_labels(tx.view, found, spec.labels, stack)
    newest = newest_of(tx.view, kind, found.id)
    name, pinned = split_name(found.spec.name)
    if newest is None or pinned:
        raise InvalidArgument(f"a version never changes: update {kind} {name} instead")
    check_file_update(found.spec, spec)
    if found.version.index != version:
        raise UpdateOutOfSequence
    relabelled = _with_spec(newest, replace(newest.spec, labels=labels))
    if not makes_version(tx.view, kind, found.id, stack, spec):
        if stack and spec.data and newest.number > 1 and has_same_content(newest.spec, spec):
            # The stack's file now has the content that `secret update` brought.
            relabelled = replace(relabelled, deployed_with=stack, deployed_digest=b"")
        tx.update(relabelled)
        return found.id
    _check_for_domains(tx.view, found, spec.data, stack)
    number = newest.number + 1
    added = _with_spec(newest, replace(spec, name=versioned(found.spec.name, number), labels=labels))
    tx.create(
        replace(
            added,
            id=version_id(found.id, number),
            version=Version(),
            number=number,
            deployed_with=stack,
            left=(),
            deployed_digest=b"",
        )
    )
    with _keeping_deployed(tx, kind, found.id):
        drop_old(tx, kind, found.id)
    return found.id


@contextmanager
def _keeping_deployed(tx: Transaction, kind: FileKind, file_id: str) -> Iterator[None]:
    """Wraps the removal of versions of a secret or config, so that it stays known which content a stack last
    deployed. If the removal loses that content's digest, the digest is stored in the field ``deployed_digest``
    of the newest version.
    """
    digest = last_deployed(tx.view, kind, file_id)
    yield
    if last_deployed(tx.view, kind, file_id) != digest:
        tx.update(replace(file_versions(tx.view, kind, file_id)[-1], deployed_digest=digest))


class FileControl(ControlHandlers):
    """Handles the calls that create, update and remove secrets and configs. Runs on the leader only."""

    @handles(calls.CREATE_SECRET)
    async def _create_secret(self, request: pb.CreateRequest, _context: HandlerContext) -> pb.ObjectReply:
        return object_reply(await self.create(decoded(request.spec, SecretSpec)))

    @handles(calls.CREATE_CONFIG)
    async def _create_config(self, request: pb.CreateRequest, _context: HandlerContext) -> pb.ObjectReply:
        return object_reply(await self.create(decoded(request.spec, ConfigSpec)))

    @handles(calls.UPDATE_SECRET)
    async def _update_secret(self, request: pb.UpdateRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Changes a secret's labels or content."""
        spec = decoded(request.spec, SecretSpec)
        secret = await self.update("secret", request.ref, request.version, spec, request.stack)
        warnings = password_warnings(self._store.view, secret) if spec.data else ()
        return pb.ObjectReply(object=encoded(secret), warnings=warnings)

    @handles(calls.UPDATE_CONFIG)
    async def _update_config(self, request: pb.UpdateRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Changes a config's labels or content."""
        spec = decoded(request.spec, ConfigSpec)
        return object_reply(await self.update("config", request.ref, request.version, spec, request.stack))

    @handles(calls.REMOVE_SECRET)
    async def _remove_secret(self, request: pb.RemoveRequest, context: HandlerContext) -> pb.Empty:
        return await self._remove_file("secret", request.ref, context.timeout_s)

    @handles(calls.REMOVE_CONFIG)
    async def _remove_config(self, request: pb.RemoveRequest, context: HandlerContext) -> pb.Empty:
        return await self._remove_file("config", request.ref, context.timeout_s)

    async def _remove_file(self, kind: FileKind, ref: str, timeout_s: float) -> pb.Empty:
        await self.wait_for_updates(kind, ref, timeout_s - COMMIT_RESERVE_S)
        await self.remove(kind, ref)
        return pb.Empty()

    async def create(self, spec: SecretSpec | ConfigSpec) -> Secret | Config:
        """Stores a new secret or config; its name must be free."""
        kind = kind_of_file(spec)
        file_id = new_id()
        new = await self._store.update(lambda tx: add_file(tx, spec, file_id), reason=f"{kind} create")
        return file_object(self._store.view, kind, file_id) or new

    async def update(
        self, kind: FileKind, ref: str, version: int, spec: SecretSpec | ConfigSpec, stack: str = ""
    ) -> Secret | Config:
        """Changes the labels of a secret or config, and stores a new version of its content if the content
        differs. A spec without content keeps the current content. Returns the secret or config.

        ``version`` is the object's version index that the caller has read. ``stack`` names the stack whose
        deployment this update is part of, or is empty. A deployment also keeps the current content if it sends the
        same content as the stack's last deployment, so that it does not undo a manual update.
        """
        file_id = await self._store.update(
            lambda tx: update_file(tx, kind, ref, version, spec, stack), reason=f"{kind} update"
        )
        return find_file(self._store.view, kind, file_id)

    async def remove(self, kind: FileKind, ref: str) -> None:
        """Removes a secret or config with all its versions, or only the older version that ``ref`` names. Raises
        InUse while a service or a DNS zone needs what is to be removed, and if ``ref`` names the newest version by
        its number.
        """

        def build(tx: Transaction) -> None:
            found = find_file(callers_view(tx.view), kind, ref)
            if number := split_name(found.spec.name)[1]:
                with _keeping_deployed(tx, kind, file_of(found.id)):
                    _remove_version(tx, found, number)
                return
            require_no_zone(tx.view, found)
            _require_unused(tx.view, found, users_of(tx.view, found))
            _require_unused(tx.view, found, certificate_users(tx.view, found), ", as the certificate of domains")
            _require_unused(tx.view, found, protected_by(tx.view, found), ", for the passwords of domains")
            _require_unused(tx.view, found, _needing_for_domains(tx.view, found), _UNTIL_UPDATED)
            _require_unused(tx.view, found, services_needing(tx.view, found, any_version=True), _UNTIL_UPDATED)
            # The secret itself comes last, as versions are not left without it.
            for version in reversed(file_versions(tx.view, kind, found.id)):
                if version.id != found.id:
                    tx.delete(version)
            tx.delete(found)

        await self._store.update(build, reason=f"{kind} remove")

    async def wait_for_updates(self, kind: FileKind, ref: str, limit_s: float) -> None:
        """Waits briefly while a secret or config is needed only for the rollback of rolling updates that have
        replaced all their tasks.

        Scripts remove the old secret as soon as the new tasks run, which is before the update is complete.
        """
        until_s = self._clock.monotonic() + min(MONITOR_WAIT_S, limit_s)
        while self._clock.monotonic() < until_s and _is_needed_only_by_ending_updates(self._store.view, kind, ref):
            await self._clock.sleep(_POLL_S)


def _is_needed_only_by_ending_updates(view: View, kind: FileKind, ref: str) -> bool:
    """Returns whether a secret or config is needed only for the rollback of updates that have replaced all their
    tasks.
    """
    try:
        file = find_file(callers_view(view), kind, ref)
    except NotFound:
        return False  # the removal reports it
    services = services_needing(view, file, any_version=True)
    if not services or users_of(view, file) or not all(is_active(service) for service in services):
        return False
    tasks = (task for service in services for task in view.tasks.by_service(service.id) if task.is_wanted)
    return all(
        task.is_serving and file.id not in {file_of(version) for _, version in file_keys(task.spec.container_spec)}
        for task in tasks
    )


def _remove_version(tx: Transaction, file: Secret | Config, number: int) -> None:
    kind = key_of(file)[0]
    _require_unused(tx.view, file, services_needing(tx.view, file, any_version=False))
    versions = file_versions(tx.view, kind, file_of(file.id))
    if versions[-1].number == number:
        name = split_name(file.spec.name)[0]
        raise InUse(f"{file.spec.name} is the newest version, without which there is no {kind} {name}")
    # The stored version is dropped and not ``file``, since users know the first version by another name.
    drop(tx, next(version for version in versions if version.number == number))


def _with_spec(file: Secret | Config, spec: SecretSpec | ConfigSpec) -> Secret | Config:
    if isinstance(file, Secret) and isinstance(spec, SecretSpec):
        return replace(file, spec=spec)
    if isinstance(file, Config) and isinstance(spec, ConfigSpec):
        return replace(file, spec=spec)
    raise InvalidArgument(f"this is no spec of a {key_of(file)[0]}")
