"""Logs the swarm in to registries, and out."""

from collections.abc import Sequence

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.types import RegistryAuth, RegistryLogin
from pyswarm.manager.access.users.actions import present_cluster
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: The limits on the swarm's logins. All credentials together have to fit into one change of the cluster object.
MAX_REGISTRIES = 30
MAX_AUTH_CHARS = 16 * 1024
MAX_NAME_CHARS = 256


class RegistryControl(ControlHandlers):
    """Stores, lists and removes the swarm's own credentials for registries.

    Changes run on the leader only. The credentials are not checked with the registry here, as that was done before
    the call.
    """

    def list(self) -> Sequence[RegistryLogin]:
        """Returns the swarm's logins, sorted by registry and without their passwords or tokens."""
        return [replace(login, auth=RegistryAuth()) for login in present_cluster(self._store.view).registries]

    @handles(calls.LOGIN_REGISTRY)
    async def login(self, request: pb.LoginRegistryRequest, _context: HandlerContext) -> pb.Empty:
        """Stores the swarm's credentials for an image registry, in place of earlier ones for the same registry."""
        registry = request.ref
        for what, text, limit in (
            ("user name", request.username, MAX_NAME_CHARS),
            ("registry's name", registry, MAX_NAME_CHARS),
            ("password or token", request.auth, MAX_AUTH_CHARS),
        ):
            if len(text) > limit:
                raise InvalidArgument(
                    f"the {what} is too long: {len(text)} characters, at most {limit} are allowed"
                )

        def build(tx: Transaction) -> None:
            cluster = present_cluster(tx.view)
            others = [login for login in cluster.registries if login.registry != registry]
            if len(others) >= MAX_REGISTRIES:
                raise FailedPrecondition(
                    f"the swarm is logged in to {MAX_REGISTRIES} registries already, and no more are possible"
                )
            new = RegistryLogin(
                registry=registry,
                username=request.username,
                auth=RegistryAuth(value=request.auth),
                updated_at=tx.now,
            )
            registries = sorted([*others, new], key=lambda login: login.registry)
            tx.update(replace(cluster, registries=tuple(registries)))

        await self._store.update(build, reason="registry login")
        return pb.Empty()

    @handles(calls.LOGOUT_REGISTRY)
    async def logout(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.Empty:
        """Removes the credentials for a registry."""
        registry = request.ref

        def build(tx: Transaction) -> None:
            cluster = present_cluster(tx.view)
            left = tuple(login for login in cluster.registries if login.registry != registry)
            if left == cluster.registries:
                raise NotFound(f"the swarm is not logged in to {registry}")
            tx.update(replace(cluster, registries=left))

        await self._store.update(build, reason="registry logout")
        return pb.Empty()
