"""Knows which tasks a reader's logs come from, as the store changes, and which nodes to ask for them."""

from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import NamedTuple

from pyswarm.common.docker.log_frames import Cursor
from pyswarm.common.errors import InvalidArgument, NotFound
from pyswarm.common.types import EPOCH, Node, NodeState, Task, TaskState
from pyswarm.common.types.saved_logs import SavedLog
from pyswarm.manager.consensus.state import View
from pyswarm.manager.nodes.logs.nodefeed import FeedState, NodeFeed, OrderedTask
from pyswarm.manager.nodes.logs.notice import incomplete
from pyswarm.proto.logs import cursor_of
from pyswarm.proto.v1 import logs_pb2 as pb


class FoundLogs(NamedTuple):
    """The saved logs for one reader, each with its node's ID, and the IDs of the nodes that did not answer."""

    logs: Sequence[tuple[str, SavedLog]] = ()
    absent: Sequence[str] = ()


NO_LOGS = FoundLogs()


class LogTarget:
    """Tracks the tasks whose logs a reader wants, either all tasks of a service or one task, and the tasks of the
    ``saved`` logs. Keeps a NodeFeed, which requests and buffers one node's logs, for each of their nodes.

    Call ``sync`` when the store changes. ``began_ns`` is when the reader first began, before any break of its
    stream; tasks created later are read from their start. ``changed`` is called when a feed may have something for
    the reader, and ``notify`` with the ID of a node for which a request for logs is waiting to be sent. Raises
    NotFound if the store has no such service or task.
    """

    def __init__(
        self,
        request: pb.ReadLogsRequest,
        view: View,
        saved: FoundLogs,
        *,
        began_ns: int,
        changed: Callable[[], None],
        notify: Callable[[str], None],
    ) -> None:
        self.feeds: dict[str, NodeFeed] = {}
        #: Whether no task can write any more, so that only the feeds' remaining lines are to come.
        self.is_gone = False
        self._service_id = request.service_id
        self._task_id = request.task_id
        self._options = pb.LogOptions()
        self._options.CopyFrom(request.options)
        if not request.service_id:
            self._options.saved = True
        if request.HasField("removed"):
            self._options.follow = False
        self._unanswered = saved.absent
        self._began = EPOCH + timedelta(microseconds=began_ns / 1000)
        self._changed = changed
        self._notify = notify
        self._positions = {position.task_id: cursor_of(position) for position in request.positions}
        self._node_of: dict[str, str] = {}
        self._unplaced: set[str] = set()
        self._resumed = request.began_ns > 0
        self._synced = False
        self._require(request, view)
        self._sync_tasks(view)
        for node_id, log in saved.logs:
            self._request_saved(node_id, log)
        self._sync_nodes(view)
        self._synced = True

    def _require(self, request: pb.ReadLogsRequest, view: View) -> None:
        if bool(self._service_id) + bool(self._task_id) + request.HasField("removed") != 1:
            raise InvalidArgument("logs are those of a service or of a task")
        if self._service_id and self._service_id not in view.services:
            raise NotFound(f"service {self._service_id} not found")
        if self._task_id and self._task_id not in view.tasks:
            raise NotFound(f"task {self._task_id} not found")

    def concerns(self, obj: object) -> bool:
        """Returns whether a change of this stored object may affect the logs that are read, so that ``sync`` is
        needed.
        """
        if isinstance(obj, Task):
            return obj.id == self._task_id or (bool(self._service_id) and obj.service_id == self._service_id)
        if isinstance(obj, Node):
            return obj.id in self.feeds
        return getattr(obj, "id", "") == self._service_id

    def sync(self, view: View) -> None:
        """Adapts the requests for logs to the store's current state: stops waiting for the logs of nodes that are
        down or removed.

        If the reader follows the log, it also requests the logs of new tasks, and marks the tasks that have ended.
        """
        if self._options.follow:
            self._sync_tasks(view)
        self._sync_nodes(view)

    def _sync_tasks(self, view: View) -> None:
        if self._service_id:
            found = view.tasks.by_service(self._service_id)
        else:
            only_task = view.tasks.get(self._task_id)
            found = [only_task] if only_task else []
        for task in found:
            if task.id not in self._node_of:
                self._request_log(task, view)
            elif task.status.state.ended:
                self.feeds[self._node_of[task.id]].end(task.id, gone=False)
        ids = {task.id for task in found}
        self._unplaced &= ids
        for task_id in self._node_of.keys() - ids:
            self.feeds[self._node_of[task_id]].end(task_id, gone=True)
        ended = all(task.status.state.ended for task in found)
        self.is_gone = ended and (self._service_id == "" or self._service_id not in view.services)

    def _request_log(self, task: Task, view: View) -> None:
        """Requests a task's log from its node.

        A task that is not assigned to a node yet is only remembered, so that a reader of this one task can be
        warned that its log is missing. A task whose node was removed is skipped.
        """
        if not task.node_id or task.status.state.rank < TaskState.ASSIGNED.rank:
            self._unplaced.add(task.id)
            return
        self._unplaced.discard(task.id)
        if task.node_id not in view.nodes:
            return  # the node was removed, and the task's log with it
        whole = self._synced or (self._resumed and task.created_at > self._began)
        tty, ended = task.spec.container_spec.tty, task.status.state.ended
        self._order(
            task.node_id, OrderedTask(task.id, task.service_id, task.container_name, tty, whole, ended=ended)
        )

    def _request_saved(self, node_id: str, log: SavedLog) -> None:
        """Requests a saved log, unless the log of its task is requested already."""
        # The reader drops its position in a log that it has followed until the task was gone.
        is_read = self._resumed and log.saved_s > self._began.timestamp() and log.task_id not in self._positions
        if log.task_id not in self._node_of and not (is_read and self._options.follow):
            ordered = OrderedTask(log.task_id, log.service_id, log.container, log.tty, ended=True, is_saved=True)
            self._order(node_id, ordered)

    def _order(self, node_id: str, ordered: OrderedTask) -> None:
        feed = self.feeds.get(node_id)
        if feed is None:
            feed = NodeFeed(node_id, self._options, changed=self._changed, notify=self._notify)
            self.feeds[node_id] = feed
        self._node_of[ordered.task_id] = node_id
        ordered.cursor = self._positions.pop(ordered.task_id, Cursor())
        feed.order(ordered)

    def _sync_nodes(self, view: View) -> None:
        for feed in self.feeds.values():
            node = view.nodes.get(feed.node_id)
            if node is None:
                feed.close()
            elif node.status.state is NodeState.DOWN:
                feed.give_up()

    def node_of(self, task_id: str) -> str:
        """Returns the ID of the node from which a task's log was requested."""
        return self._node_of[task_id]

    def ordered(self, task_id: str) -> OrderedTask:
        """Returns a task whose log was requested."""
        return self.feeds[self._node_of[task_id]].tasks[task_id]

    def forget_gone(self) -> list[str]:
        """Drops the tasks that were removed from the store and whose logs were read completely. Returns their
        IDs.
        """
        gone = [task_id for feed in self.feeds.values() for task_id in feed.forget_gone()]
        for task_id in gone:
            del self._node_of[task_id]
        return gone

    @property
    def is_exhausted(self) -> bool:
        """Whether the reader has taken all lines and no more can come. A followed log ends only when its task has
        ended or its service is gone.
        """
        feeds = self.feeds.values()
        if not self._options.follow:
            return all(feed.is_exhausted for feed in feeds)
        return self.is_gone and all(feed.is_exhausted or feed.has_given_all for feed in feeds)

    def notice(self, view: View) -> str:
        """Returns the warning that says which logs are missing and why, or an empty string if there is nothing to
        report. A task without a node is reported only to a reader of this one task.
        """
        absent = {feed.node_id for feed in self.feeds.values() if feed.state is FeedState.ABSENT}
        absent.update(self._unanswered)
        failures = {task_id: text for feed in self.feeds.values() for task_id, text in feed.failures.items()}
        return incomplete(view, absent, failures, self._unplaced if self._task_id else ())
