"""Manages etcd's members, users and roles. Only the leader does so."""

from collections.abc import Sequence

import msgspec
from aetcd.rpc import auth_pb2, rpc_pb2

from pyswarm.overlay.etcd.client import EndpointChannel, EtcdClient, prefix_end
from pyswarm.overlay.etcd.errors import EtcdRefused


class ListedMember(msgspec.Struct, frozen=True):
    """One entry of etcd's list of members. ``name`` is empty until the member has started for the first time."""

    member_id: int
    name: str
    peer_urls: tuple[str, ...]
    learner: bool


class MemberStatus(msgspec.Struct, frozen=True):
    """The status that one etcd member reports about itself, such as its version, its leader and its errors."""

    member_id: int
    version: str
    leader_id: int
    """The member ID of etcd's leader; 0 while this member knows none."""
    applied_index: int
    db_size_bytes: int
    learner: bool
    errors: tuple[str, ...]


class EtcdAdmin:
    """Administers the members, alarms, users and roles of etcd through ``client``, which needs the root role once
    authentication is on.
    """

    def __init__(self, client: EtcdClient) -> None:
        self._client = client

    async def members(self) -> tuple[ListedMember, ...]:
        """Returns all members of etcd. The list may be stale, as etcd 3.4 answers from one member without asking
        the others.
        """
        response = await self._client.call(
            lambda ln, t: ln.cluster.MemberList(rpc_pb2.MemberListRequest(), timeout=t)
        )
        return tuple(ListedMember(m.ID, m.name, tuple(m.peerURLs), bool(m.isLearner)) for m in response.members)

    async def add_learner(self, peer_url: str) -> int:
        """Adds a member that does not vote yet, and returns its id."""
        request = rpc_pb2.MemberAddRequest(peerURLs=[peer_url], isLearner=True)
        response = await self._client.call(lambda ln, t: ln.cluster.MemberAdd(request, timeout=t))
        return int(response.member.ID)

    async def promote(self, member_id: int) -> None:
        """Promotes a learner to a voting member. etcd refuses that until the learner has caught up."""
        request = rpc_pb2.MemberPromoteRequest(ID=member_id)
        await self._client.call(lambda ln, t: ln.cluster.MemberPromote(request, timeout=t))

    async def remove(self, member_id: int) -> None:
        """Removes a member from etcd. A member that is gone already is no error."""
        request = rpc_pb2.MemberRemoveRequest(ID=member_id)
        try:
            await self._client.call(lambda ln, t: ln.cluster.MemberRemove(request, timeout=t))
        except EtcdRefused as exc:
            if "member not found" not in str(exc):
                raise

    async def status(self, endpoint: str, timeout_s: float = 1.0) -> MemberStatus:
        """Asks the member at ``endpoint``, and no other, for its status."""

        async def ask(link: EndpointChannel, deadline_s: float) -> object:
            return await link.maintenance.Status(rpc_pb2.StatusRequest(), timeout=deadline_s)

        response = await self._client.on(self._client.link(endpoint), ask, timeout_s)
        assert isinstance(response, rpc_pb2.StatusResponse)  # noqa: S101 - for the type checker
        return MemberStatus(
            response.header.member_id,
            response.version,
            response.leader,
            response.raftAppliedIndex,
            response.dbSize,
            bool(response.isLearner),
            tuple(response.errors),
        )

    async def clear_no_space(self) -> None:
        """Clears every NOSPACE alarm, which a member raises when its disk quota is used up."""
        listing = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        response = await self._client.call(lambda ln, t: ln.maintenance.Alarm(listing, timeout=t))
        for raised in response.alarms:
            if raised.alarm == rpc_pb2.NOSPACE:
                await self._deactivate(raised.memberID)

    async def _deactivate(self, member_id: int) -> None:
        request = rpc_pb2.AlarmRequest(
            action=rpc_pb2.AlarmRequest.DEACTIVATE, memberID=member_id, alarm=rpc_pb2.NOSPACE
        )
        await self._client.call(lambda ln, t: ln.maintenance.Alarm(request, timeout=t))

    async def enable_auth(self) -> None:
        """Turns etcd's authentication on. It may be on already."""
        await self._client.call(
            lambda ln, t: ln.auth.AuthEnable(rpc_pb2.AuthEnableRequest(), timeout=t), timeout_s=10
        )

    async def users(self) -> frozenset[str]:
        """Returns the names of all etcd users."""
        response = await self._client.call(
            lambda ln, t: ln.auth.UserList(rpc_pb2.AuthUserListRequest(), timeout=t)
        )
        return frozenset(response.users)

    async def user_roles(self, user: str) -> frozenset[str]:
        """Returns the roles of one user."""
        request = rpc_pb2.AuthUserGetRequest(name=user)
        response = await self._client.call(lambda ln, t: ln.auth.UserGet(request, timeout=t))
        return frozenset(response.roles)

    async def add_user(self, user: str) -> None:
        """Adds an etcd user without a password, who is identified by a certificate. A user that exists already is
        no error.
        """
        request = rpc_pb2.AuthUserAddRequest(name=user, options=auth_pb2.UserAddOptions(no_password=True))
        try:
            await self._client.call(lambda ln, t: ln.auth.UserAdd(request, timeout=t))
        except EtcdRefused as exc:
            if "already exists" not in str(exc):
                raise

    async def delete_user(self, user: str) -> None:
        """Removes an etcd user. A user that is gone already is no error."""
        request = rpc_pb2.AuthUserDeleteRequest(name=user)
        try:
            await self._client.call(lambda ln, t: ln.auth.UserDelete(request, timeout=t))
        except EtcdRefused as exc:
            if "not found" not in str(exc):
                raise

    async def set_roles(self, user: str, roles: Sequence[str]) -> None:
        """Grants and revokes roles so that an etcd user has exactly these."""
        has = await self.user_roles(user)
        for role in sorted(set(roles) - has):
            grant = rpc_pb2.AuthUserGrantRoleRequest(user=user, role=role)
            await self._client.call(lambda ln, t, r=grant: ln.auth.UserGrantRole(r, timeout=t))  # type: ignore[misc]
        for role in sorted(has - set(roles)):
            revoke = rpc_pb2.AuthUserRevokeRoleRequest(name=user, role=role)
            await self._client.call(lambda ln, t, r=revoke: ln.auth.UserRevokeRole(r, timeout=t))  # type: ignore[misc]

    async def ensure_role(self, role: str, prefix: bytes, write: bool) -> None:
        """Creates a role unless it exists, and lets it read all keys under ``prefix``. With ``write``, the role
        may write them too.
        """
        try:
            add = rpc_pb2.AuthRoleAddRequest(name=role)
            await self._client.call(lambda ln, t: ln.auth.RoleAdd(add, timeout=t))
        except EtcdRefused as exc:
            if "already exists" not in str(exc):
                raise
        kind = auth_pb2.Permission.READWRITE if write else auth_pb2.Permission.READ
        permission = auth_pb2.Permission(permType=kind, key=prefix, range_end=prefix_end(prefix))
        grant = rpc_pb2.AuthRoleGrantPermissionRequest(name=role, perm=permission)
        await self._client.call(lambda ln, t: ln.auth.RoleGrantPermission(grant, timeout=t))
