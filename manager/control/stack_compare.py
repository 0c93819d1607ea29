"""Finds the changes of a deployment that a client cannot see: the content of secrets, and new builds of images."""

import asyncio
from collections.abc import Iterable

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.errors import NotFound
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import ConfigSpec, SecretSpec
from pyswarm.manager.access.users import callers_view, require_caller, require_owner
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.resources.fileversions.deployed import makes_version
from pyswarm.manager.tasks.images import ImageCopies
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class StackComparison(ControlHandlers):
    """Handles the call that compares a deployment's secrets, configs and images with those that the swarm has.
    Runs on the leader only, and stores nothing.
    """

    def __init__(self, shared: ControlContext, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._copies = copies

    @handles(calls.COMPARE_STACK)
    async def compare(self, request: pb.CompareStackRequest, context: HandlerContext) -> pb.CompareStackReply:
        """Returns the names of the request's secrets and configs whose content a deployment would change, and of
        its services whose image has a new build or is unsettled.
        """
        changed = self._changed_files
        rebuilt, unsettled = await self._compare_images(request.services, context.entry_node_id)
        return pb.CompareStackReply(
            secrets=await changed("secret", [decoded(spec, SecretSpec) for spec in request.secrets]),
            configs=await changed("config", [decoded(spec, ConfigSpec) for spec in request.configs]),
            services=rebuilt,
            unsettled_services=unsettled,
        )

    async def _changed_files(self, kind: FileKind, specs: Iterable[SecretSpec | ConfigSpec]) -> list[str]:
        """Returns the names of the secrets or configs that would get a new version from these specs.

        A user who is limited to stacks learns this only about the secrets and configs of those stacks, as the
        answer confirms a guess at the content. Raises NotFound and PermissionDenied.
        """
        await self._raft.read_barrier()
        view = self._store.view
        visible = callers_view(view)
        changed = []
        for spec in specs:
            found = (visible.secrets if kind == "secret" else visible.configs).by_name(spec.name)
            if found is None or found.number > 1:
                raise NotFound(f"{kind} {spec.name} not found")
            require_owner(require_caller(view, ORIGIN.get()), found, view)
            if makes_version(view, kind, found.id, spec.labels.get(STACK_LABEL, ""), spec):
                changed.append(spec.name)
        return changed

    async def _compare_images(self, names: Iterable[str], typed_at: str) -> tuple[list[str], list[str]]:
        """Returns the names of the services for which an update would take a new build of their image, and the
        names of those whose image is unsettled: an update would pin the image for the first time, or warn of it.
        ``typed_at`` is the ID of the manager that the user talks to.
        """
        await self._raft.read_barrier()
        visible = callers_view(self._store.view).services
        services = [service for name in names if (service := visible.by_name(name)) is not None]
        copies, rebuilt, unsettled = self._copies.asking_once(), [], []
        settled = await asyncio.gather(
            *(copies.settle(service.spec, service, typed_at, resolve=True) for service in services)
        )
        for service, (spec, warnings) in zip(services, settled, strict=True):
            has_new_key = spec.pyswarm.image_key != service.spec.pyswarm.image_key
            if has_new_key and spec.pyswarm.image_rebuilt:
                rebuilt.append(service.spec.name)
            elif has_new_key or warnings:
                unsettled.append(service.spec.name)
        return rebuilt, unsettled
