"""Adds, lists and removes the DNS zones in which the swarm keeps the DNS records of its domains."""

from msgspec.structs import replace

from pyswarm.common.domains.labels import is_wildcard, parse_name
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from pyswarm.common.text import excerpt
from pyswarm.common.types import Secret, timestamp
from pyswarm.common.types.zone import Zone, ZoneSpec
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.reads import wait_until_readable
from pyswarm.manager.control.replies import list_reply
from pyswarm.manager.resources.zones.child_calls import ask_provider
from pyswarm.manager.resources.zones.secrets import require_no_service
from pyswarm.manager.resources.zones.settings import request_for
from pyswarm.manager.resources.zones.status import zone_status
from pyswarm.manager.resources.zones.wanted import zone_of
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

MAX_ZONES = 100


class ZoneControl(ControlHandlers):
    """Handles the calls that add, list and remove DNS zones. The leader's ``ZoneLoop`` then keeps the zones'
    records up to date.
    """

    @handles(calls.LIST_ZONES, local=lambda request: request.stale)
    async def statuses(self, request: pb.ListDomainsRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns the status of each DNS zone, sorted by name, with the hosts that are in its records."""
        await wait_until_readable(self._store, self._raft, request.stale)
        view, now = callers_view(self._store.view), timestamp(self._clock.now())
        return list_reply(zone_status(view, zone, now) for zone in sorted(view.zones.values(), key=lambda z: z.id))

    @handles(calls.ADD_ZONE)
    async def add(self, request: pb.AddZoneRequest, _context: HandlerContext) -> pb.Empty:
        """Checks that a DNS zone can be read at its provider, and stores the zone. A zone that is stored already
        gets the new settings, and keeps its records.
        """
        name = parse_name(request.ref)
        if is_wildcard(name):
            raise InvalidArgument(f"a zone is no wildcard: add {name.removeprefix('*.')}")
        await self._raft.read_barrier()
        secret = _secret(self._store.view, request.secret)
        spec = ZoneSpec(request.provider, secret.id, request.server)
        try:
            await ask_provider(request_for(name, spec, self._store.view.secrets.versions(secret.id)[-1]))
        except Unavailable as exc:
            raise FailedPrecondition(f"cannot read the zone {name}: {exc}") from exc

        def build(tx: Transaction) -> None:
            _secret(tx.view, request.secret)
            if stored := tx.view.zones.get(name):
                tx.update(replace(stored, spec=spec, checked_at=None, error="", failures={}, is_paused=False))
            elif len(tx.view.zones) >= MAX_ZONES:
                raise FailedPrecondition(f"the swarm has {MAX_ZONES} zones already, and no more are possible")
            else:
                tx.create(Zone(id=name, name=name, spec=spec))
            # Orders that have failed may succeed with DNS-01.
            for record in list(tx.view.domain_certificates.values()):
                if (
                    record.is_used
                    and record.failure
                    and (zone := zone_of(tx.view, record.name))
                    and zone.id == name
                ):
                    tx.update(replace(record, is_renewal_requested=True))

        await self._store.update(build, reason=f"add the zone {name}")
        return pb.Empty()

    @handles(calls.REMOVE_ZONE)
    async def remove(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.Empty:
        """Removes a DNS zone from the swarm. Its records stay at the provider, so that its sites remain
        reachable.
        """
        name = parse_name(request.ref)

        def build(tx: Transaction) -> None:
            if (zone := tx.view.zones.get(name)) is None:
                raise NotFound(f"zone {name} not found")
            tx.delete(zone)

        await self._store.update(build, reason=f"remove the zone {name}")
        return pb.Empty()


def _secret(view: View, name: str) -> Secret:
    """Returns the secret with this name, for a zone's credentials. Raises an error if it does not exist, or if a
    service uses it or would get it by a rollback.
    """
    secret = view.secrets.by_name(name)
    if secret is None or not view.secrets.versions(secret.id):
        raise InvalidArgument(f"secret not found: {excerpt(name)}")
    require_no_service(view, secret)
    return secret
