"""Splits the proxy's routes by service, and says what stands in for the routes of a service for which planning
fails. Pure.

The substitutes are those of `overlay.state.shares`, and `overlay.state.kept_domains` has the rules for domains.
"""

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.state.kept_domains import CLOSED, kept_options, must_stay
from pyswarm.overlay.state.shares import SAMPLE_ID
from pyswarm.overlay.types.proxy import ProxyRoute, ProxyServer

Routes = tuple[ProxyRoute, ...]
_Shares = Mapping[FailedObject, Routes]


class RouteSplitter:
    """Splits the proxy's routes. The share of a service is all of its routes."""

    def split(self, whole: Routes) -> dict[FailedObject, Routes]:
        """Returns the routes of each service."""
        shares: dict[FailedObject, Routes] = {}
        for route in whole:
            key = FailedObject("service", route.service_id.partition("/")[0])
            shares[key] = (*shares.get(key, ()), route)
        return shares

    def join(self, _whole: Routes, shares: _Shares) -> Routes:
        """Returns the routes of all ``shares``."""
        return tuple(route for key in sorted(shares) for route in shares[key])

    def sample(self, _whole: Routes) -> Routes:
        """Returns a route with one domain and one task."""
        servers = (ProxyServer(SAMPLE_ID, "198.18.0.1", 1),)
        return (ProxyRoute(SAMPLE_ID, SAMPLE_ID, (Domain(SAMPLE_ID),), servers),)

    def rank(self, _key: FailedObject) -> int:
        """Returns 0, as all objects are services."""
        return 0

    def substitutes(self, culprit: FailedObject, wanted: _Shares, last_good: _Shares) -> Iterator[Routes]:
        """Yields the substitutes for the culprit's routes, the best first."""
        routes, taken = wanted[culprit], _other_domains(wanted, culprit)
        options = next((route.options for route in routes if not route.redirect), DomainOptions())
        domains = [domain for route in routes if not route.redirect for domain in route.domains]
        staying = must_stay(domains, options, taken | _other_domains(last_good, culprit))
        if culprit in last_good:
            former = [route for route in last_good[culprit] if route.service_id != _closed_id(culprit)]
            kept = [_kept_route(route, options, taken if domains else None) for route in former]
            kept += _closed(culprit, set(staying).difference(*(route.domains for route in kept)))
            present = {route.service_id: route.servers for route in routes}
            ready = {server.task_id: server.ready for route in routes for server in route.servers}
            surviving = tuple(_with_surviving_tasks(route, ready) for route in kept)
            routes = tuple(
                replace(route, servers=present.get(route.service_id, route.servers)) for route in surviving
            )
            yield from (routes, surviving)
        yield tuple(replace(route, service_name=culprit.id) for route in routes)
        yield _closed(culprit, staying)


def _other_domains(shares: _Shares, culprit: FailedObject) -> set[Domain]:
    routes = (route for key, share in shares.items() if key != culprit for route in share)
    return {domain for route in routes for domain in route.domains}


def _kept_route(former: ProxyRoute, wanted: DomainOptions, taken: Collection[Domain] | None) -> ProxyRoute:
    """Returns a last good route as far as it may be kept. ``taken`` are the domains of other services, or None if
    the service has no domain any more, as after its removal.
    """
    domains = () if taken is None else tuple(domain for domain in former.domains if domain not in taken)
    options = former.options if former.redirect else kept_options(former.options, wanted)
    return replace(former, domains=domains, options=options)


def _with_surviving_tasks(route: ProxyRoute, ready: Mapping[str, bool]) -> ProxyRoute:
    """Returns the route with those of its tasks that ``ready`` still has, each as ready as it is there."""
    servers = (replace(server, ready=ready[server.task_id]) for server in route.servers if server.task_id in ready)
    return replace(route, servers=tuple(servers))


def _closed_id(culprit: FailedObject) -> str:
    return f"{culprit.id}//closed"


def _closed(culprit: FailedObject, domains: Collection[Domain]) -> Routes:
    """Returns a route that denies all clients access to ``domains``, or no route if there are no domains."""
    if not domains:
        return ()
    route = ProxyRoute(
        _closed_id(culprit), culprit.id, tuple(sorted(domains)), scaled_to_zero=True, options=CLOSED
    )
    return (route,)
