"""The handlers of the Control service's calls about domains."""

from pyswarm.manager.control.actions.domains import DomainActions
from pyswarm.manager.control.handler_table import Context, handles
from pyswarm.manager.control.reads import Reads
from pyswarm.manager.control.replies import encoded
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class DomainHandlers:
    """A part of ``Handlers``, which sets its attributes."""

    _domains: DomainActions
    _reads: Reads

    @handles(calls.LIST_DOMAINS, local=lambda request: request.stale)
    async def _list_domains(self, request: pb.ListDomainsRequest, _context: Context) -> pb.ListReply:
        """Lists the domains with their state."""
        await self._reads.wait_until_readable(request.stale)
        return pb.ListReply(objects=[encoded(status) for status in await self._domains.statuses()])

    @handles(calls.GET_DOMAIN_CA)
    async def _get_domain_ca(self, _request: pb.Empty, _context: Context) -> pb.DomainCA:
        """Returns the root certificate of the swarm's CA for domains."""
        return pb.DomainCA(certificate=await self._domains.root_certificate())

    @handles(calls.RENEW_DOMAIN)
    async def _renew_domain(self, request: pb.RenewDomainRequest, _context: Context) -> pb.WarningsReply:
        """Has a name's certificate replaced now."""
        return pb.WarningsReply(warnings=await self._domains.renew(request.name))
