"""The calls about the images on all nodes: lists images, prunes unused images, and copies an image to other
nodes.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import TypeVar

from msgspec.structs import replace

from pyswarm.common.docker.image import is_image_reference, with_tag
from pyswarm.common.errors import InvalidArgument, NotFound, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    ImageArrival,
    ImageFilter,
    ImageInfo,
    ImagePush,
    ImageQuery,
    ImagesPruned,
    Node,
)
from pyswarm.common.types.image import FAILED
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.asked_nodes import asked_nodes, left_out
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import encoded, list_reply
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.nodes.queries.broker import InvalidReply
from pyswarm.manager.tasks.images import ImageCopies, ImageUpkeep
from pyswarm.manager.tasks.images.choice import difference
from pyswarm.manager.tasks.images.holders import source_tags
from pyswarm.proto.control import calls
from pyswarm.proto.queries import LIST_IMAGES, PRUNE_IMAGES, PUSH_IMAGE, Query, Reply
from pyswarm.proto.v1 import control_pb2 as pb

Filters = Mapping[str, Sequence[str]]
#: The types of the nodes' answers about images. Each has the fields ``node_id`` and ``hostname``.
AnswerT = TypeVar("AnswerT", ImageInfo, ImagesPruned, ImageArrival)

_LISTED = frozenset({"before", "dangling", "label", "reference", "since", "until"})
_PRUNED = frozenset({"dangling", "label", "label!", "until"})
#: The time that a node gets in addition to a query's usual timeout. Engines take long to look at many images for
#: the first time, and to remove large images. Callers wait longer.
LIST_EXTRA_S, PRUNE_EXTRA_S = 5.0, 15.0


class ImageControl(ControlHandlers):
    """Handles the calls that list, prune, find and copy the nodes' images. Runs on the leader only."""

    def __init__(self, shared: ControlContext, copies: ImageCopies) -> None:
        super().__init__(shared)
        self._copies = copies
        self._upkeep = ImageUpkeep(shared.store, shared.queries)

    @handles(calls.LIST_IMAGES)
    async def listed(self, request: pb.ImagesRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the nodes' images that pass Docker's filters, and a warning for each node that did not
        answer.
        """
        wanted = decode_filters(request.filters)
        _check_names(wanted, _LISTED)
        query = ImageFilter(filters=_tuples(wanted))
        nodes, answers = await self._ask(LIST_IMAGES, query, request.node, LIST_EXTRA_S)
        listed = sorted(answers.replies.items())
        tags = source_tags(self._store.view.nodes.values())
        found = [
            replace(_attributed_to(nodes[node_id], image), source_tags=tags.get(image.key, ()))
            for node_id, images in listed
            for image in images
        ]
        return list_reply(found, left_out(nodes, answers))

    @handles(calls.PRUNE_IMAGES)
    async def prune(self, request: pb.ImagesRequest, _context: HandlerContext) -> pb.ListReply:
        """Has the nodes remove images that no container uses, and returns what each node has removed.

        Only images without a name are removed, unless the filter ``dangling`` says otherwise. A service's image
        that has no registry digest stays, as the nodes may have its last copies.
        """
        wanted = decode_filters(request.filters)
        _check_names(wanted, _PRUNED)
        order = ImageFilter(filters=_tuples(wanted), keep=tuple(sorted(_images_without_digest(self._store.view))))
        nodes, answers = await self._ask(PRUNE_IMAGES, order, request.node, PRUNE_EXTRA_S)
        pruned = [_attributed_to(nodes[node_id], reply) for node_id, reply in sorted(answers.replies.items())]
        return list_reply(pruned, left_out(nodes, answers))

    async def _ask(
        self, query: Query[ImageFilter, Reply], request: ImageFilter, node_ref: str, extra_s: float
    ) -> tuple[Mapping[str, Node], Answers[Reply]]:
        """Sends a query to the nodes that ``node_ref`` names, or to all, and returns those nodes by ID and their
        answers. ``extra_s`` is added to the query's timeout.

        If no node has sent a reply, not even an invalid one, raises the first error that is not retryable.
        """
        await self._raft.read_barrier()
        nodes = asked_nodes(self._store.view, node_ref)
        answers = await self._queries.ask_all(query, dict.fromkeys(nodes, request), extra_s)
        has_replies = answers.replies or any(isinstance(exc, InvalidReply) for exc in answers.failed.values())
        for failure in answers.failed.values():
            if not has_replies and not failure.retryable:
                raise failure
        return nodes, answers

    @handles(calls.PUSH_IMAGE)
    async def push(self, request: pb.PushImageRequest, context: HandlerContext) -> pb.PushImageReply:
        """Starts copying an image to all nodes, or to the node that the request names, and returns each node's
        progress.

        If nodes have different builds under the image's name, the build on the manager that the user talks to is
        preferred, unless that manager has only received it from another node. Raises NotFound if no node that
        answers has the image, and Unavailable if others have it but that manager has not said whether it has a
        newer build.
        """
        name = request.name
        if not is_image_reference(name) or "@" in name:
            raise InvalidArgument(f'"{excerpt(name)}" is no name of an image, such as shop:1')
        name = with_tag(name)
        await self._raft.read_barrier()
        copies, problem = await self._copies.everywhere(name, context.entry_node_id)
        if not copies:
            raise NotFound(problem or f"No such image: {name}")
        if problem:
            raise Unavailable(problem)  # another host's image may be an older build
        push = await self._progress(ImagePush(key=copies[0].key, push_id=new_id()), name, request.node)
        mismatch = difference(name, copies)
        warnings = (f"{mismatch}; all get that of {copies[0].hostname} now",) if mismatch else ()
        return _push_reply(replace(push, warnings=warnings))

    @handles(calls.FOLLOW_IMAGE)
    async def follow(self, request: pb.PushImageRequest, _context: HandlerContext) -> pb.PushImageReply:
        """Returns each node's progress in getting the image of an earlier ``push``."""
        push = ImagePush(key=request.key, push_id=request.push_id)
        return _push_reply(await self._progress(push, request.name, request.node))

    @handles(calls.COPY_IMAGES)
    async def copy(self, request: pb.CopyImagesRequest, _context: HandlerContext) -> pb.ListReply:
        """Has nodes fetch those images of the request's services that they lack from other nodes. Returns the
        transfers that are under way or have failed.
        """
        await self._raft.read_barrier()
        return list_reply(await self._upkeep.copy_for(set(request.services)))

    @handles(calls.FIND_IMAGE)
    async def find(self, request: pb.FindImageRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns nodes that have the image which the request names, each with a description of its build, the
        best source for a transfer first.

        Workers are asked only if the request's ``key`` identifies a build, and no manager has that build.
        """
        return list_reply(await self._copies.find(request.name, request.key))

    @handles(calls.GIVE_IMAGE)
    async def give(self, request: pb.GiveImageRequest, _context: HandlerContext) -> pb.Empty:
        """Has a node send an image to a manager."""
        asked = (request.node_id, request.manager_id, request.order_id)
        await self._copies.give(*asked, request.name, request.key)
        return pb.Empty()

    async def _progress(self, push: ImagePush, name: str, node_ref: str) -> ImagePush:
        """Asks the nodes that ``node_ref`` names, or all nodes, to fetch the build of the image ``name`` that
        ``push`` identifies. Returns ``push`` with each node's progress in its ``arrivals``.
        """
        nodes = asked_nodes(self._store.view, node_ref)
        request = ImageQuery(name=name, key=push.key, push_id=push.push_id)
        answers = await self._queries.ask_all(PUSH_IMAGE, dict.fromkeys(nodes, request))
        arrivals = [_attributed_to(nodes[node_id], arrival) for node_id, arrival in answers.replies.items()]
        for node_id, failure in answers.failed.items():
            host = nodes[node_id].display_name
            arrivals.append(ImageArrival(node_id=node_id, hostname=host, state=FAILED, error=str(failure)))
        return replace(push, arrivals=tuple(sorted(arrivals, key=lambda a: (a.hostname, a.node_id))))


def _attributed_to(node: Node, answer: AnswerT) -> AnswerT:
    """Returns a node's answer with that node's own ID and host name in it, so that a node cannot report in another
    node's name.
    """
    return replace(answer, node_id=node.id, hostname=node.display_name)


def _images_without_digest(view: View) -> Iterable[str]:
    """Returns the images in the services' current and previous specs that have no registry digest. They may exist
    only on the nodes.
    """
    specs = (spec for service in view.services.values() for spec in (service.spec, service.previous_spec))
    images = {spec.image for spec in specs if spec is not None}
    return (with_tag(image) for image in images if "@" not in image)


def _tuples(wanted: Filters) -> dict[str, tuple[str, ...]]:
    return {name: tuple(values) for name, values in wanted.items()}


def _check_names(wanted: Filters, known: frozenset[str]) -> None:
    for name in wanted:
        if name not in known:
            raise InvalidArgument(f"invalid filter '{excerpt(name)}'")


def _push_reply(push: ImagePush) -> pb.PushImageReply:
    return pb.PushImageReply(
        key=push.key,
        push_id=push.push_id,
        arrivals=[encoded(arrival) for arrival in push.arrivals],
        warnings=push.warnings,
    )
