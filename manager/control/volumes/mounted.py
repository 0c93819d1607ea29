"""Compares the options of a service's mounts with the volumes that exist on the nodes where it may run.

- A Docker engine uses an existing volume even if the mount has other options for it, so the data would silently go
  to the old place. Such a difference is refused for the driver ``local``, unless the mount has no options or uses
  templates. Two different sizes do not count as a difference.
- Only the engines know some volumes that a removed stack has left. So mounts are also compared with the labels of
  the engines' volumes, if they concern a stack to which a user with the role operator is or was limited.
- A mount that names an existing volume with ``o: bind`` is a bind mount, and needs that permission.
- Only a change that adds or alters a mount is checked.
"""

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.volume_drivers import local_options
from pyswarm.common.errors import AlreadyExists, InvalidArgument, PermissionDenied, PyswarmError
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import excerpt
from pyswarm.common.types import Node, Service, ServiceSpec, User, VolumeInfo, VolumeQuery
from pyswarm.common.types.container import Mount
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.settings import engine_options
from pyswarm.manager.access.users import require_caller
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.access.users.rights import may_bind, require_bind
from pyswarm.manager.access.users.volumes import (
    bound_mount,
    contested_volumes,
    mounted_volumes,
    require_no_adoption,
    require_own_volumes,
)
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.control.validate.new_values import check_new_values
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.tasks.scheduler.constraints import Constraint, fits, readable
from pyswarm.proto.queries import LIST_VOLUMES

#: The password in the options of a file server's mount.
_PASSWORD = re.compile(r"(pass(?:word)?=)[^,]*")


class _MountChange(NamedTuple):
    """A service's new spec whose mounts have to be compared with the volumes on the nodes."""

    spec: ServiceSpec
    #: The service before the change; None if it is new.
    present: Service | None
    #: The spec's placement constraints; None if this release cannot read them.
    constraints: tuple[Constraint, ...] | None
    #: The driver options of the new mounts, by the volume's name.
    options: Mapping[str, Mapping[str, str]]


class MountedVolumes:
    """Checks a service's new mounts against the volumes that exist on the nodes. Runs on the leader only. Nodes
    that do not answer are left out.
    """

    def __init__(self, store: Store, queries: QueryBroker) -> None:
        self._store = store
        self._queries = queries

    async def require(self, spec: ServiceSpec, present: Service | None) -> None:
        """Raises an error if a mount in ``spec`` that the ``present`` service does not have yet conflicts with an
        existing volume.

        The error is InvalidArgument if the volume has other options. It is PermissionDenied or AlreadyExists if
        the volume is another stack's, or is a host's path that the caller may not mount.
        """
        caller = require_caller(self._store.view, ORIGIN.get())
        if confined_stacks(self._store.view) or not may_bind(caller):
            # The names' templates are filled in on the event loop below, so their limit is checked first.
            await run_check(check_new_values, spec, present.spec if present is not None else None)
        if refused := await self.refused([(spec, present)]):
            raise refused[1]

    async def refused(
        self, changes: Iterable[tuple[ServiceSpec, Service | None]]
    ) -> tuple[ServiceSpec, PyswarmError] | None:
        """Returns the first spec whose new mounts conflict with existing volumes, with the error, or None if no
        spec does.

        ``changes`` are new specs, each with its present service. Each node is asked once for all specs, as a node
        that does not answer takes long.
        """
        caller = require_caller(self._store.view, ORIGIN.get())
        to_check = []
        for spec, present in changes:
            options = _new_options(spec, present)
            if options or self._needs_owners(caller, spec, present):
                to_check.append(
                    _MountChange(spec, present, readable(spec.task_template.placement.constraints), options)
                )
        if not to_check:
            return None
        # Constraints can change later, so all nodes count for a volume's owner.
        asks_all = any(self._needs_owners(caller, change.spec, change.present) for change in to_check)
        nodes = [
            node
            for node in self._store.view.nodes.values()
            if asks_all or any(fits(change.constraints, node) for change in to_check)
        ]
        answers = await self._queries.ask_all(LIST_VOLUMES, {node.id: VolumeQuery() for node in nodes})
        listed = [(node, volume) for node in nodes for volume in answers.replies.get(node.id, ())]
        volumes = [replace(volume, node_id=node.id) for node, volume in listed]
        for change in to_check:
            # Ownership is checked first, as the error for a difference would show the options of another stack's
            # volume.
            try:
                self._require_rights(caller, change.spec, change.present, volumes)
            except (AlreadyExists, PermissionDenied) as exc:
                return change.spec, exc
            if conflict := _first_conflict(self._store.view, change, listed):
                return change.spec, InvalidArgument(conflict)
        return None

    def _needs_owners(self, caller: User | None, spec: ServiceSpec, present: Service | None) -> bool:
        """Returns whether the nodes have to be asked for their volumes to decide if the caller may use the mounts
        that ``spec`` adds. Such a volume may turn out to be another stack's, or to be a bind mount.
        """
        if (caller is not None and caller.stacks) or not may_bind(caller):
            return _has_new_volumes(spec, present)
        return bool(contested_volumes(self._store.view, spec, present.spec if present is not None else None))

    def _require_rights(
        self, caller: User | None, spec: ServiceSpec, present: Service | None, volumes: list[VolumeInfo]
    ) -> None:
        """Raises PermissionDenied if the spec mounts a volume that the calling user may not use: another stack's,
        or one that is in fact a bind mount. ``volumes`` are the volumes that the nodes have listed.

        For a caller who is not limited to stacks, raises AlreadyExists if the spec would take another stack's
        volume as its own, and a user with the role operator is or was limited to one of the two stacks.
        """
        before = present.spec if present is not None else None
        if caller is not None and caller.stacks:
            require_own_volumes(caller, spec, before, self._store.view, volumes)
        else:
            require_no_adoption(self._store.view, spec, before, volumes)
        if not may_bind(caller) and (source := bound_mount(spec, before, self._store.view, volumes)):
            require_bind(caller, f"volume {excerpt(source)}, which is a bind mount,")


def _first_conflict(view: View, change: _MountChange, listed: Iterable[tuple[Node, VolumeInfo]]) -> str:
    """Returns the error message for the first listed volume that has other options than a new mount asks for, on a
    node where the service may run. Returns an empty string if there is none."""
    for node, volume in listed:
        is_mounted = volume.name in change.options and volume.driver in ("", "local")
        if not is_mounted or not fits(change.constraints, node):
            continue
        if conflict := _conflict(volume, change.options[volume.name], view.nodes.ref_of(node.id)):
            return conflict
    return ""


def _conflict(volume: VolumeInfo, asked: Mapping[str, str], node_ref: str) -> str:
    """Returns why an existing volume cannot be mounted with the options ``asked``, or an empty string if it
    can.
    """
    name, present, wanted = volume.name, volume.options, engine_options(asked)
    if volume.usage is not None:
        # Sizes are not compared: a volume with a size grows to the mount's size, or keeps its larger size.
        present = {"fs": volume.usage.file_system} if "fs" in asked and volume.usage.file_system else {}
        if present:
            wanted |= {"fs": asked["fs"].strip().lower()}
    elif "size" in asked and not present and not wanted:
        size = option("--size", excerpt(asked["size"]))
        update = quoted_command("pyswarm volume update", on_host(node_ref, name), size)
        return f"volume {name} is on {node_ref} without a size: give it one with {update}"
    elif "size" in asked:
        wanted["size"] = asked["size"]
    if present == wanted:
        return ""
    return (
        f"volume {name} is on {node_ref} with other options: {_difference(present, wanted)}; "
        "remove it, or give the new one another name"
    )


def _has_new_volumes(spec: ServiceSpec, present: Service | None) -> bool:
    known = {names for _, names in mounted_volumes(present.spec)} if present is not None else set()
    return any(names not in known for _, names in mounted_volumes(spec))


def _new_options(spec: ServiceSpec, present: Service | None) -> dict[str, dict[str, str]]:
    """Returns the driver options of each volume whose mount has options and is not in the ``present`` service yet,
    by the volume's name.
    """
    known = present.spec.task_template.container_spec.mounts if present is not None else ()
    new = (mount for mount in spec.task_template.container_spec.mounts if mount not in known)
    return {mount.source: options for mount in new if (options := _local_options(mount))}


def _local_options(mount: Mount) -> dict[str, str]:
    """Returns a mount's options for a named volume of the driver ``local``. The result is empty if the name or an
    option has a template, as its value may differ from task to task.
    """
    options = local_options(mount)
    return options if mount.source and not any("{{" in text for text in (mount.source, *options.values())) else {}


def _difference(present: Mapping[str, str], wanted: Mapping[str, str]) -> str:
    def shown(options: Mapping[str, str], key: str) -> str:
        return _PASSWORD.sub(r"\1***", options[key]) if key in options else "not set"

    keys = sorted(key for key in {*present, *wanted} if present.get(key) != wanted.get(key))
    return ", ".join(f"{key} is {shown(present, key)} instead of {shown(wanted, key)}" for key in keys)
