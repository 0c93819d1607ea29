"""Adds this manager to the Raft group, and announces its address to the other members."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.tls import TLSIdentity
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
    """This manager's own membership. ``addr`` is the address that it advertises."""

    def __init__(self, identity: TLSIdentity, addr: str, data_dir: Path, keys: Keyring, clock: Clock) -> None:
        self._identity = identity
        self._addr = addr
        self._raft_folder = data_dir / "raft"
        # Exists once this manager is a member. Without it, a start asks to join, perhaps for the second time.
        self._counted_in = data_dir / "counted-in"
        self._keys = keys
        self._clock = clock
        #: That of the group which this manager joins.
        self.generation = RaftGeneration()

    @property
    def counted_in(self) -> bool:
        """Whether this manager became a member, before this start or since."""
        return self._counted_in.exists()

    async def initial_members(self, peers: Sequence[str], *, founds: bool) -> Sequence[Member] | None:
        """The members that Raft starts with: None after a restart, this node alone if it ``founds`` a cluster, and
        otherwise those that the leader names, whom the managers at ``peers`` know."""
        if self.counted_in:
            return None
        if founds:
            return (Member(self._identity.node_id, self._addr),)
        reply = await self._ask_to_join(peers, confirm=False)
        self.generation = parse_raft_generation(reply.generation)
        if reply.unlock_key:
            # Before there is anything else in the folder.
            self._keys.load()
            self._keys.protect(reply.unlock_key, reply.unlock_key_as_of)
        return _members(reply)

    async def confirm(self, members: Sequence[Member]) -> None:
        """Asks the leader to make this manager a member, now that it listens."""
        if addrs := self._others(members):
            await self._ask_to_join(addrs, confirm=True)
            log.info("joined the managers", managers=len(addrs) + 1)
        write_durably(self._counted_in, b"")

    async def make_known(self, raft: RaftNode) -> None:
        """Has the leader, which may be this manager, store this one's address if it knows another.

        After two moves in a short time the log here may lack the first one. Then nothing in it is wrong, but the
        leader sends to an address that is no longer there. So a manager that hears no leader asks where it is
        thought to be.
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
        """Whether this manager advertises another address than these members have for it."""
        return any(m.node_id == self._identity.node_id and m.addr != self._addr for m in members)

    def _others(self, members: Iterable[Member]) -> list[str]:
        return [m.addr for m in members if m.node_id != self._identity.node_id]

    async def _ask_to_join(self, addrs: Sequence[str], *, confirm: bool) -> raft_pb2.RaftJoinReply:
        """Asks the leader, through the managers at ``addrs``, until it answers or the time is over."""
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
