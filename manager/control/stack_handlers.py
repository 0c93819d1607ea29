"""The handlers of the Control service's calls that a client makes before it deploys a stack."""

from pyswarm.common.types import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from pyswarm.common.types.hosts import HostsQuery
from pyswarm.manager.control.actions.stack_check import StackCheck
from pyswarm.manager.control.actions.stack_compare import StackComparison
from pyswarm.manager.control.actions.volumes.hosts import HostSearch
from pyswarm.manager.control.handler_table import Context, handles
from pyswarm.manager.control.replies import encoded
from pyswarm.manager.control.requests import decoded
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class StackHandlers:
    """A part of ``Handlers``, which sets its attributes."""

    _stacks: StackCheck
    _hosts: HostSearch
    _comparison: StackComparison
    _node_id: str

    @handles(calls.CHECK_STACK)
    async def _check_stack(self, request: pb.CheckStackRequest, _context: Context) -> pb.CheckStackReply:
        """Finds the first part of a stack that would be refused."""
        refusal = await self._stacks.check(
            request.removed,
            [decoded(spec, NetworkSpec) for spec in request.networks],
            [decoded(spec, ServiceSpec) for spec in request.services],
        )
        return pb.CheckStackReply(**refusal._asdict() if refusal is not None else {})

    @handles(calls.FIND_HOSTS)
    async def _find_hosts(self, request: pb.FindHostsRequest, _context: Context) -> pb.ListReply:
        """Says which nodes fit placements, and have the sources of bind mounts."""
        hosts = await self._hosts.find(decoded(request.query, HostsQuery))
        return pb.ListReply(objects=[encoded(host) for host in hosts])

    @handles(calls.COMPARE_STACK)
    async def _compare_stack(self, request: pb.CompareStackRequest, context: Context) -> pb.CompareStackReply:
        """Finds the secrets and configs with another content, and the services whose image has a new build."""
        changed = self._comparison.changed_files
        return pb.CompareStackReply(
            secrets=await changed("secret", [decoded(spec, SecretSpec) for spec in request.secrets]),
            configs=await changed("config", [decoded(spec, ConfigSpec) for spec in request.configs]),
            services=await self._comparison.rebuilt(request.services, context.forwarded_by or self._node_id),
        )
