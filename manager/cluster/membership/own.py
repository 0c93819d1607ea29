"""Adds this manager to the Raft group, and announces its address to the other members.

Joining has two steps. The manager first asks the leader for the members and the generation (the ID of the group's
history, which ``--force-new-cluster`` changes), with which it sets up its Raft log. Once it listens, it asks again
to be made a member. A marker file records that, so that later starts skip both steps.
"""

from collections.abc import Iterable, Sequence
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import write_durably
from pyswarm.manager.consensus.raft import Keyring, Member, RaftGeneration, RaftNode, parse_raft_generation
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.meta import is_set_up
from pyswarm.manager.consensus.state.entry import SCHEMA
from pyswarm.proto.askleader import ask_leader
from pyswarm.proto.v1 import raft_pb2, raft_pb2_grpc

log = get_logger("membership")

JOIN_TIMEOUT_S = 10.0
RETRY_TIMEOUT_S = 30.0
RETRY_S = 0.3
MOVE_RETRY_S = 2.0


class OwnMembership:
    """Joins this manager to the Raft group, and keeps its address in the membership up to date.

    ``addr`` is the address that this manager advertises.
    """

    def __init__(self, identity: TLSIdentity, addr: str, data_dir: Path, keys: Keyring, clock: Clock) -> None:
        self._identity = identity
        self._addr = addr
        self._raft_folder = data_dir / "raft"
        # This file exists once this manager is a member. Without it, a start asks to join, perhaps for the second
        # time.
        self._counted_in = data_dir / "counted-in"
        self._keys = keys
        self._clock = clock
        #: The generation of the Raft group that this manager joins.
        self.generation = RaftGeneration()

    @property
    def counted_in(self) -> bool:
        """Whether this manager has completed joining the Raft group, in this process or an earlier one."""
        return strict_path.exists(self._counted_in)

    async def initial_members(self, peers: Sequence[str], *, founds: bool) -> Sequence[Member] | None:
        """Returns the list of members with which Raft should set up its log, or None if this manager has joined
        before.

        A manager that ``founds`` a new swarm is the only member. Any other manager asks the leader for the list,
        through the managers at the addresses ``peers``. From the reply it also adopts the autolock unlock key, if
        there is one, and the Raft generation.
        """
        if self.counted_in:
            return None
        if founds:
            return (Member(self._identity.node_id, self._addr),)
        reply = await self._ask_to_join(peers, confirm=False)
        self.generation = parse_raft_generation(reply.generation)
        if reply.unlock_key:
            # The folder is locked before anything else is written to it.
            self._keys.load()
            self._keys.protect(reply.unlock_key, reply.unlock_key_as_of)
        return _members(reply)

    async def confirm(self, members: Sequence[Member]) -> None:
        """Asks the leader to make this manager a Raft member, and records on disk that it has joined. Call it once
        this manager listens.

        If ``members`` has no other manager, as in a new swarm, there is no leader to ask, and only the marker file
        is written.
        """
        if addrs := self._others(members):
            await self._ask_to_join(addrs, confirm=True)
            log.info("joined the managers", managers=len(addrs) + 1)
        write_durably(self._counted_in, b"")

    async def announce_address(self, raft: RaftNode) -> None:
        """Updates this manager's address in the Raft membership if it has changed, retrying until the membership
        agrees and a leader is known.

        After two changes of address in a short time, the local Raft log may lack the first change. The local
        membership then looks right, but the leader sends to an outdated address. So a manager that knows no leader
        asks the other managers which address they have for it.
        """
        members = raft.members
        if not self._has_moved(members) and not self._others(members):
            return  # a manager alone has nobody to tell
        while True:
            members = raft.members
            try:
                if not self._has_moved(members) and raft.leader is None:
                    reply = await self._ask_to_join(self._others(members), confirm=False)
                    if parse_raft_generation(reply.generation) == raft.generation:
                        members = _members(reply)
                if self._has_moved(members):
                    await self._ask_to_join([self._addr, *self._others(members)], confirm=True)
                elif raft.leader is not None:
                    return
            except PyswarmError as exc:
                if self._has_moved(members):
                    log.warning("the managers do not know this one's new address yet", reason=str(exc))
            # What the leader stored reaches this manager's own log a moment later.
            await self._clock.sleep(MOVE_RETRY_S)

    def _has_moved(self, members: Iterable[Member]) -> bool:
        """Returns whether ``members`` lists this manager with another address than the address that it
        advertises.
        """
        return any(m.node_id == self._identity.node_id and m.addr != self._addr for m in members)

    def _others(self, members: Iterable[Member]) -> list[str]:
        return [m.addr for m in members if m.node_id != self._identity.node_id]

    async def _ask_to_join(self, addrs: Sequence[str], *, confirm: bool) -> raft_pb2.RaftJoinReply:
        """Sends a Join request to the leader through the managers at ``addrs``, and returns the reply.

        Retries for ``RETRY_TIMEOUT_S``, except after FailedPrecondition. Without ``confirm``, the membership is
        only read.
        """
        has_data = is_set_up(self._raft_folder, Disk())
        request = raft_pb2.RaftJoinRequest(addr=self._addr, confirm=confirm, has_data=has_data, reads=SCHEMA)

        async def join(addr: str) -> raft_pb2.RaftJoinReply:
            async with self._identity.channel(addr) as channel:
                reply: raft_pb2.RaftJoinReply = await raft_pb2_grpc.RaftStub(channel).Join(
                    request, timeout=JOIN_TIMEOUT_S
                )
                return reply

        deadline_s = self._clock.monotonic() + RETRY_TIMEOUT_S
        while True:
            try:
                return await ask_leader(addrs, join, final=FailedPrecondition)
            except PyswarmError as exc:
                if isinstance(exc, FailedPrecondition) or self._clock.monotonic() >= deadline_s:
                    raise
            await self._clock.sleep(RETRY_S)


def _members(reply: raft_pb2.RaftJoinReply) -> tuple[Member, ...]:
    return tuple(Member(m.node_id, m.addr) for m in reply.members)
