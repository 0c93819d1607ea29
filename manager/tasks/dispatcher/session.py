"""The leader's state of its connection with one node's agent, and of the stream on which it sends that agent its
tasks.
"""

import asyncio

from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import NodeDescription
from pyswarm.manager.tasks.dispatcher.assignments import AssignmentSet
from pyswarm.manager.tasks.dispatcher.batching import BatchTrigger


class Feed:
    """The state of the open stream on which the leader sends one node's agent its tasks and what they need: what
    was sent so far, and the trigger that wakes the sender.
    """

    def __init__(self, node_id: str, clock: Clock) -> None:
        self.sent = AssignmentSet(node_id)
        self.trigger = BatchTrigger(clock)
        self.sequence = 0
        self.closed = False

    def task_changed(self, task_id: str) -> None:
        """Wakes the stream to check whether a task has to be sent to the agent, or removed from it."""
        self.sent.dirty_tasks.add(task_id)
        self.trigger.notify()

    def proxy_changed(self) -> None:
        """Wakes the stream to check whether the host has to start or stop its HTTPS proxy, or gets other
        settings.
        """
        self.sent.proxy.dirty_settings = True
        self.trigger.notify()

    def certificate_changed(self, name: str) -> None:
        """Wakes the stream to check whether a domain's certificate has to be sent to the agent, or removed from
        it.
        """
        self.sent.proxy.dirty_names.add(name)
        self.trigger.notify()

    def anything_changed(self) -> None:
        """Wakes the stream to compare everything that was sent to the agent with the store, because events were
        missed or affect more than one task.
        """
        self.sent.dirty_all = True
        self.trigger.notify()


class AgentSession:
    """The leader's state of its connection with one node's agent.

    A session begins when the agent registers. It ends when the agent registers again, disconnects or falls silent,
    when the node leaves or is removed, or when the manager stops leading.
    """

    def __init__(self, node_id: str, *, is_locked: bool = False, public_addr: str = "") -> None:
        self.id = new_id()
        self.node_id = node_id
        #: Whether the manager on the node is locked.
        self.is_locked = is_locked
        #: The address of the node's router, if it is behind NAT.
        self.public_addr = public_addr
        #: Whether the last heartbeat said that the host has a daily backup of the swarm.
        self.has_daily_backup = False
        #: The node's last description, if only a part of it is stored, as a manager runs the previous release.
        self.withheld: NodeDescription | None = None
        #: Set when the session message may differ from the last one sent, and at the end.
        self.message_ready = asyncio.Event()
        self.feed: Feed | None = None
        self.ended = False
        self.error: PyswarmError | None = None

    def open_feed(self, clock: Clock) -> Feed:
        """Starts and returns a new stream that sends the agent its tasks, and closes this session's older
        stream.
        """
        self.close_feed(self.feed)
        self.feed = Feed(self.node_id, clock)
        return self.feed

    def close_feed(self, feed: Feed | None) -> None:
        """Closes a stream that sends the agent its tasks, and wakes its sender. The session then forgets what was
        sent on that stream.
        """
        if feed is not None:
            feed.closed = True
            feed.trigger.notify()
            if self.feed is feed:
                self.feed = None

    def end(self, error: PyswarmError | None) -> None:
        """Ends the session, and with it the stream of session messages and the stream of tasks to the agent. Both
        streams raise ``error``.

        ``error`` is None when a newer session of the same node replaces this session, and the streams then end
        normally.
        """
        self.ended = True
        self.error = error
        self.message_ready.set()
        self.close_feed(self.feed)
