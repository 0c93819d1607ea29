"""Lists the services whose tags have newer images, and checks these tags for users."""

from datetime import datetime

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import EPOCH, Service, timestamp
from pyswarm.common.types.image_checks import OutdatedImages
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.tasks.image_checks.loop import check_tag
from pyswarm.manager.tasks.image_checks.schedule import next_for_user, unchecked_tags
from pyswarm.manager.tasks.image_checks.tags import left_out_tags, newer_images, tag_uses
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: After this time, one call begins no further lookup, and tells the client to go on with another call.
_CALL_S = 10.0


class NewerImageControl(ControlHandlers):
    """Handles the calls about newer images, for the services that the caller sees. Runs on the leader only."""

    @handles(calls.LIST_NEWER_IMAGES)
    async def listed(self, request: pb.NewerImagesRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the results of the last checks, and asks no registry."""
        await self._raft.read_barrier()
        return object_reply(self._outdated(request.name, EPOCH))

    @handles(calls.CHECK_IMAGES)
    async def check(self, request: pb.NewerImagesRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Asks the registries for the services' tags, and returns the results."""
        began_at, until_s = self._began_at(request.resume), self._clock.monotonic() + _CALL_S
        while True:
            view, now = self._store.view, timestamp(self._clock.now())
            if (use := next_for_user(view, tag_uses(view, self._services(request.name)), began_at, now)) is None:
                return object_reply(self._outdated(request.name, began_at))
            # The answer also holds for the services with this tag and these credentials that the caller has not
            # asked about.
            (shared,) = (each for each in tag_uses(view, view.services.values()) if each.id == use.id)
            await check_tag(self._store, self._queries, shared)
            if self._clock.monotonic() >= until_s:
                return object_reply(OutdatedImages(resume=began_at.isoformat()))

    def _began_at(self, resume: str) -> datetime:
        """Returns when the check began. That is never in the future, where no answer would count as new."""
        now = timestamp(self._clock.now())
        try:
            return min(datetime.fromisoformat(resume), now) if resume else now
        except (ValueError, TypeError) as exc:
            raise InvalidArgument(
                f"invalid resume '{excerpt(resume)}': send the value of the last answer"
            ) from exc

    def _services(self, project: str) -> list[Service]:
        services = callers_view(self._store.view).services.values()
        return [service for service in services if project in ("", service.spec.labels.get(STACK_LABEL))]

    def _outdated(self, project: str, began_at: datetime) -> OutdatedImages:
        view, services = self._store.view, self._services(project)
        unchecked = unchecked_tags(view, tag_uses(view, services), began_at)
        return OutdatedImages(
            images=tuple(newer_images(view, services)),
            unchecked=tuple(unchecked),
            left_out=tuple(left_out_tags(view, services)),
        )
