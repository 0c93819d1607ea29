"""Lists the private names of PySyncObj that ``manager/consensus/raft`` uses, and why.

PySyncObj is pinned to exactly one release. It has all of these names, and no others are used. ``_SyncObj__x`` is
how Python spells ``self.__x`` of class SyncObj.
"""

import importlib.metadata
import re
import socket
from pathlib import Path
from types import SimpleNamespace

import pysyncobj.syncobj
import pysyncobj.win_inet_pton
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport

import pyswarm.manager.consensus.raft

PYSYNCOBJ_VERSION = "0.3.17"

#: Methods replaced by ours; the comment is the rule each restores.
OVERRIDDEN = {
    "_SyncObj__applyLogEntries": "apply never raises and runs outside the engine",
    "_SyncObj__sendAppendEntries": "bounded pipelines, no pickled pieces, snapshots on their own",
    "_SyncObj__onBecomeLeader": "progress of members starts over with each leadership",
    "_SyncObj__setCurrentTerm": "votes are counted per voter and term",
    "_SyncObj__connectedToAnyone": "only a member of the newest membership campaigns",
    "_SyncObj__parseChangeClusterRequest": "nothing from the log is unpickled; membership is ours",
    "_SyncObj__tryLogCompaction": "snapshots are ours: no fork, no rewriting in place",
    "_SyncObj__loadDumpFile": "snapshots are ours: a damaged one stops the node",
    "_checkCommandsToApply": "no queued command is forwarded to another leader",
}

#: Methods called.
CALLED = {
    "_SyncObj__onMessageReceived": "votes and entries, after our guards let them through",
    "_SyncObj__setState": "step down",
    "_SyncObj__generateRaftTimeout": "random election timeouts",
}

#: Attributes read or written.
ATTRIBUTES = {
    "_SyncObj__raftCurrentTerm": "terms on all messages",
    "_SyncObj__raftState": "role",
    "_SyncObj__raftLeader": "who leads",
    "_SyncObj__raftCommitIndex": "what may be applied",
    "_SyncObj__raftLastApplied": "what was handed over",
    "_SyncObj__raftNextIndex": "replication",
    "_SyncObj__raftMatchIndex": "the commit rule reads it",
    "_SyncObj__lastResponseTime": "the check for a quorum reads it",
    "_SyncObj__raftElectionDeadline": "pre-vote, hand-over",
    "_SyncObj__newAppendEntriesTime": "send at once",
    "_SyncObj__otherNodes": "voting members",
    "_SyncObj__readonlyNodes": "members still catching up: replicated to, not counted",
    "_SyncObj__connectedNodes": "all members count as connected; the network only loses messages",
    "_SyncObj__needLoadDumpFile": "the engine loads no dump of its own",
    "_SyncObj__noopIDx": "the first entry of a leader's own term",
    "_SyncObj__serializer": "set to None: snapshots are ours",
    "_poller": "nothing to poll: no sockets of the engine",
}

LISTED = {**OVERRIDDEN, **CALLED, **ATTRIBUTES}
FOLDER = Path(pyswarm.manager.consensus.raft.__file__).parent


class Silent(Transport):  # type: ignore[misc]
    """A transport that never connects to anything."""

    def __init__(self) -> None:
        super().__init__(None, None, [])

    @property
    def ready(self) -> bool:
        return True

    def destroy(self) -> None:
        """Does nothing: nothing is open."""


def stock() -> SyncObj:
    """PySyncObj as it ships, without a network."""
    return SyncObj(Node("x"), [], SyncObjConf(autoTick=False), transport=Silent(), nodeClass=Node)


def test_the_pinned_release_of_pysyncobj_is_installed() -> None:
    assert importlib.metadata.version("pysyncobj") == PYSYNCOBJ_VERSION


def test_pysyncobj_has_every_method_that_pyswarm_uses() -> None:
    for name in (*OVERRIDDEN, *CALLED):
        assert callable(getattr(SyncObj, name, None)), name


def test_pysyncobj_has_every_attribute_that_pyswarm_uses() -> None:
    instance = stock()
    for name in ATTRIBUTES:
        assert name in vars(instance), name


def test_pysyncobj_has_the_functions_and_constants_that_pyswarm_replaces() -> None:
    assert callable(pysyncobj.syncobj.createJournal)
    assert callable(pysyncobj.syncobj.monotonicTime)
    states = SimpleNamespace(**{k: v for k, v in vars(pysyncobj.syncobj._RAFT_STATE).items() if k.isupper()})
    assert (states.FOLLOWER, states.CANDIDATE, states.LEADER) == (0, 1, 2)
    kinds = SimpleNamespace(**{k: v for k, v in vars(pysyncobj.syncobj._COMMAND_TYPE).items() if k.isupper()})
    assert (kinds.REGULAR, kinds.NO_OP, kinds.MEMBERSHIP) == (0, 1, 2)


def test_only_listed_private_names_of_pysyncobj_are_used() -> None:
    used = set()
    for path in FOLDER.glob("*.py"):
        used |= set(re.findall(r"_SyncObj__\w+", path.read_text()))
    assert used <= set(LISTED)
    assert {n for n in LISTED if n.startswith("_SyncObj__")} <= used, "a listed name is not used any more"


def test_pysyncobj_is_imported_by_few_modules_and_nothing_unpickles() -> None:
    importers = {
        p.name for p in FOLDER.glob("*.py") if re.search(r"^(import|from) pysyncobj", p.read_text(), re.M)
    }
    assert importers == {"engine.py", "journal.py", "stock.py", "transport.py"}
    for path in FOLDER.glob("*.py"):
        assert not re.search(r"^\s*(import|from) .*pickle", path.read_text(), re.M), path


def test_pysyncobj_does_not_change_the_socket_module() -> None:
    """PySyncObj puts an ``inet_ntop`` into Python's own module that works on Windows only."""
    assert pysyncobj.win_inet_pton.inet_ntop is not socket.inet_ntop
    assert socket.inet_ntop(socket.AF_INET6, bytes(15) + b"\1") == "::1"
    assert socket.inet_pton(socket.AF_INET, "10.0.0.1") == b"\n\0\0\1"
