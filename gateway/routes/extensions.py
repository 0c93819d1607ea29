"""Miscellaneous endpoints below ``/pyswarm`` that Docker's API does not have: diagnosis of services and networks,
the isolation of networks, domains, the caller's identity, and the readmission and address of nodes.
"""

from aiohttp import web

from pyswarm.common.types import Object
from pyswarm.gateway.auth.rights import USER
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _NetworkUpdateBody(Object, frozen=True):
    """The body of a network's update. ``shared``, if given, replaces all shared services."""

    isolate: str = ""
    shared: tuple[str, ...] | None = None
    shared_add: tuple[str, ...] = ()
    shared_rm: tuple[str, ...] = ()


async def why(request: web.Request) -> web.Response:
    """Explains why tasks of a service do not run. The query's ``task`` selects one replica by its number or, for a
    global service, by its node.
    """
    control = await request.app[BACKEND].control()
    asked = pb.WhyRequest(ref=request.match_info["ref"], slot=request.query.get("task", ""))
    return json_response(await control.fetch(calls.WHY, asked))


async def network_check(request: web.Request) -> web.Response:
    """Makes every host check and repair its overlay networks and probe the other hosts, and returns the findings.
    The query's ``network``, which may be repeated, limits the report to those networks.
    """
    control = await request.app[BACKEND].control()
    asked = pb.CheckNetworksRequest(networks=request.query.getall("network", []))
    return json_response(await control.fetch(calls.CHECK_NETWORKS, asked))


async def network_paths(request: web.Request) -> web.Response:
    """Returns the results of the hosts' last periodic probes of the network paths between them."""
    control = await request.app[BACKEND].control()
    return json_response(await control.fetch(calls.GET_NETWORK_PATHS, pb.Empty()))


async def update_network(request: web.Request) -> web.Response:
    """Changes an overlay network's mode of isolation or its shared services, and waits until that is in effect."""
    control = await request.app[BACKEND].control()
    body = convert(decode_json(await request.read()), _NetworkUpdateBody, "network update")
    asked = pb.UpdateNetworkRequest(
        ref=request.match_info["ref"],
        isolate=body.isolate,
        replaces_shared=body.shared is not None,
        shared=body.shared,
        shared_add=body.shared_add,
        shared_rm=body.shared_rm,
    )
    reply = await control.call(calls.UPDATE_NETWORK, asked)
    return json_response({"Warnings": list(reply.warnings)})


async def network_refusals(request: web.Request) -> web.Response:
    """Lists what the hosts have refused on the isolated networks. The query's ``network``, which may be repeated,
    limits the list to those networks.
    """
    control = await request.app[BACKEND].control()
    asked = pb.CheckNetworksRequest(networks=request.query.getall("network", []))
    return json_response(await control.fetch(calls.LIST_REFUSALS, asked))


async def network_map(request: web.Request) -> web.Response:
    """Returns the addresses in use on an overlay network, with the name and host behind each, as far as this host
    knows them. It also works on a worker.
    """
    return json_response(await request.app[BACKEND].node.network_map(request.match_info["ref"]))


async def readmit(request: web.Request) -> web.Response:
    """Readmits a node that is down and whose certificate the managers no longer accept, so that it can get a new
    certificate within the next hour.
    """
    control = await request.app[BACKEND].control()
    await control.call(calls.READMIT_NODE, pb.ReadmitRequest(ref=request.match_info["ref"]))
    return web.Response()


async def advertise(request: web.Request) -> web.Response:
    """Changes this manager's advertised address to the query's ``addr``, or to the host's current address."""
    addr = await request.app[BACKEND].node.advertise(request.query.get("addr", ""))
    return json_response({"Addr": addr})


async def whoami(request: web.Request) -> web.Response:
    """Returns the caller's name and rights. A caller that is not one of the swarm's users, as on the Unix socket,
    is shown as an admin without a name.
    """
    user = request.get(USER)
    if user is None:
        return json_response({"Name": "", "Role": "admin", "Stacks": [], "Allowed": []})
    return json_response({"Name": user.name, "Role": user.role, "Stacks": user.stacks, "Allowed": user.allowed})


async def list_domains(request: web.Request) -> web.Response:
    """Lists the domains with their state."""
    control = await request.app[BACKEND].control()
    asked = pb.ListDomainsRequest(stale=flag(request, "stale"))
    return json_response(await control.fetch(calls.LIST_DOMAINS, asked))


async def domains_ca(request: web.Request) -> web.Response:
    """Returns the root certificate of the swarm's own CA for the HTTPS certificates of services' domains."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_DOMAIN_CA, pb.Empty())
    return json_response({"Certificate": reply.certificate.decode()})


async def renew_domain(request: web.Request) -> web.Response:
    """Requests the immediate renewal of a domain's certificate, and does not wait for it."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.RENEW_DOMAIN, pb.RenewDomainRequest(name=request.query.get("name", "")))
    return json_response({"Warnings": list(reply.warnings)})


async def revoke_domain(request: web.Request) -> web.Response:
    """Requests the revocation of a domain's certificates at their ACME CA, and does not wait for it."""
    control = await request.app[BACKEND].control()
    await control.call(calls.REVOKE_DOMAIN, pb.RevocationRequest(name=request.query.get("name", "")))
    return web.Response(status=204)


async def domain_revocation(request: web.Request) -> web.Response:
    """Returns how many certificates of a domain are yet to be revoked, and what holds that up."""
    control = await request.app[BACKEND].control()
    reply = await control.call(calls.GET_REVOCATION, pb.RevocationRequest(name=request.query.get("name", "")))
    return json_response({"Pending": reply.pending, "Obstacle": reply.obstacle})


async def release_domain(request: web.Request) -> web.Response:
    """Releases a closed URL path of a domain. A path is closed if it was protected, for example by a login, and
    its service no longer serves it. The HTTPS proxy answers 403 there while the path is closed.
    """
    control = await request.app[BACKEND].control()
    await control.call(calls.RELEASE_DOMAIN, pb.ReleaseDomainRequest(name=request.query.get("name", "")))
    return web.Response(status=204)


ROUTES = (
    Route("GET", "/pyswarm/whoami", whoami, "viewer"),
    Route("POST", "/pyswarm/swarm/advertise", advertise),
    Route("POST", "/pyswarm/nodes/{ref}/readmit", readmit),
    Route("GET", "/pyswarm/services/{ref}/why", why, "viewer"),
    Route("GET", "/pyswarm/networks/check", network_check),
    Route("GET", "/pyswarm/networks/paths", network_paths, "viewer"),
    Route("GET", "/pyswarm/networks/refused", network_refusals, "viewer"),
    Route("POST", "/pyswarm/networks/{ref}/update", update_network, "operator"),
    Route("GET", "/pyswarm/networks/{ref}/map", network_map),
    Route("GET", "/pyswarm/domains", list_domains, "viewer"),
    Route("GET", "/pyswarm/domains/ca", domains_ca, "viewer"),
    Route("POST", "/pyswarm/domains/renew", renew_domain, "operator"),
    Route("POST", "/pyswarm/domains/revoke", revoke_domain),
    Route("GET", "/pyswarm/domains/revoke", domain_revocation),
    Route("POST", "/pyswarm/domains/release", release_domain, "operator"),
)
