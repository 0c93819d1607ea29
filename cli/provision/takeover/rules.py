"""Applies the rules of the gateway and of the managers to Docker Swarm's objects, before a swarm exists. Pure.

This is the only module of the client that imports those components. What it imports must need only the libraries
that the client has on every system.
"""

from collections.abc import Callable, Iterable
from functools import lru_cache

import msgspec

from pyswarm.cli.api.types.objects import NetworkSpec
from pyswarm.cli.provision.takeover.record import Member, MovedFile, MovedService
from pyswarm.common import types
from pyswarm.common.docker.object_names import check_network_name
from pyswarm.common.errors import PyswarmError
from pyswarm.gateway.docker_json import specs as parsers
from pyswarm.manager.control.validate.secrets_configs import check_file_spec
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.manager.tasks.scheduler import constraints


def parsed(service: MovedService) -> types.ServiceSpec:
    """Returns a service's spec as the managers would get it, or an empty spec if the gateway would refuse it."""
    return _parsed(service.spec_json)


@lru_cache(maxsize=4096)
def _parsed(spec_json: str) -> types.ServiceSpec:
    try:
        return parsers.service_spec(msgspec.json.decode(spec_json))
    except PyswarmError:
        return types.ServiceSpec()


def service_refusal(service: MovedService) -> str:
    """Returns why a swarm would refuse the service's spec, or an empty text."""
    return _refusal(lambda: check_service(parsers.service_spec(service.spec)))


def file_refusal(file: MovedFile) -> str:
    """Returns why a swarm would refuse the secret or config whatever its content is, or an empty text."""
    parse = parsers.secret_spec if file.kind == "secret" else parsers.config_spec
    return _refusal(lambda: check_file_spec(parse({**file.spec, "Data": "LQ=="})))


def network_refusal(spec: NetworkSpec) -> str:
    """Returns why a swarm would refuse the network's fields or its name, or an empty text."""
    return _refusal(lambda: check_network_name(parsers.network_spec(spec).name))


def _refusal(check: Callable[[], None]) -> str:
    try:
        check()
    except PyswarmError as exc:
        return str(exc)
    return ""


def allowed_nodes(service: MovedService, members: Iterable[Member]) -> set[str]:
    """Returns the IDs of the nodes that meet the service's constraints."""
    required = constraints.readable(parsed(service).task_template.placement.constraints)
    return {member.id for member in members if constraints.fits(required, _node(member))}


def _node(member: Member) -> types.Node:
    described = member.node["Description"]
    fields = {
        "ID": member.id,
        "Spec": {"Role": member.role, "Labels": member.node["Spec"].get("Labels") or {}},
        "Description": {
            "Hostname": described["Hostname"],
            "Platform": described.get("Platform") or {},
            "Engine": {"Labels": (described.get("Engine") or {}).get("Labels") or {}},
        },
        "Status": {"Addr": member.addr},
    }
    return msgspec.convert(fields, types.Node)
