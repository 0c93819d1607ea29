"""Applies the rules of the gateway and of the managers to Docker Swarm's objects, before a swarm exists. Pure.

What this module imports of those components must need only the libraries that the client has on every system.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.cli.api.types.objects import NetworkSpec, Node, Service, Task
from pyswarm.cli.provision.takeover.record import Member, MovedFile, MovedService
from pyswarm.common import types
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.object_names import check_network_name
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.engine_description import description, reported_as_lacking
from pyswarm.common.nodes.engine_support import refusal, with_lacking
from pyswarm.common.types.cluster import ALLOWED_AT_INIT, Policy
from pyswarm.gateway.docker_json import specs as parsers
from pyswarm.manager.control.validate.secrets_configs import check_file_spec
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.manager.tasks.scheduler import constraints
from pyswarm.manager.tasks.scheduler.filters import NodeFilters
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.requirements import requirements_of
from pyswarm.manager.tasks.template_match import matches_template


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
    return {member.id for member in members if constraints.fits(required, _node(member.node, member.addr))}


def placement_refusals(
    member: Member, info: Mapping[str, Any], api_version: str, replicas: Iterable[MovedService]
) -> Iterator[tuple[MovedService, str]]:
    """Yields the services of which the scheduler would refuse a replica on a node, each with the reason.

    ``replicas`` has a service once for each of its replicas that run on the node. ``info`` is the answer of the
    node's engine to ``GET /info``, and ``api_version`` is the version of that engine's API.
    """
    node = _node(member.node, member.addr)
    of_engine = description(info, hostname=node.description.hostname, api_version=api_version)
    described = with_format(with_lacking(of_engine, reported_as_lacking(info)), NEWEST_FORMAT)
    ready = types.NodeStatus(state=types.NodeState.READY, addr=member.addr)
    load = NodeLoad(replace(node, description=described, status=ready))
    for number, service in enumerate(replicas):
        task = types.Task(id=str(number), service_id=service.id, spec=parsed(service).task_template)
        requirements = requirements_of(task)
        failed = NodeFilters(requirements, Policy(allowed=ALLOWED_AT_INIT)).failed(load)
        if failed is None:
            load.add(task)
        else:
            yield service, refusal(requirements.engine, described) or failed.explain(1)


def has_outdated_task(service: Service, tasks: Iterable[Task], nodes: Iterable[Node]) -> bool:
    """Returns whether an update would replace one of the service's ``tasks`` that Docker Swarm wants to run."""
    spec = service["Spec"]
    template = _parsed(json.dumps(spec)).task_template
    # The API does not show a task's ports. A task that is older than the update has those of the previous spec.
    ports, former_ports = (
        (each.get("EndpointSpec") or {}).get("Ports") or [] for each in (spec, service.get("PreviousSpec") or spec)
    )
    started_at = datetime.fromisoformat(service["UpdateStatus"]["StartedAt"])
    by_id = {
        node["ID"]: _node(node, node["Status"]["Addr"]) for node in nodes if node["Description"].get("Hostname")
    }

    def is_outdated(task: Task) -> bool:
        if ports != former_ports and datetime.fromisoformat(task["CreatedAt"]) < started_at:
            return True
        own = _parsed(json.dumps({**spec, "TaskTemplate": task["Spec"]})).task_template
        return not matches_template(
            template,
            types.Task(id=task["ID"], service_id=service["ID"], spec=own),
            by_id.get(task.get("NodeID", "")),
        )

    return any(is_outdated(task) for task in tasks if task["DesiredState"] == "running")


def _node(node: Node, addr: str) -> types.Node:
    described = node["Description"]
    fields = {
        "ID": node["ID"],
        "Spec": {"Role": node["Spec"]["Role"], "Labels": node["Spec"].get("Labels") or {}},
        "Description": {
            "Hostname": described["Hostname"],
            "Platform": described.get("Platform") or {},
            "Engine": {"Labels": (described.get("Engine") or {}).get("Labels") or {}},
        },
        "Status": {"Addr": addr},
    }
    return msgspec.convert(fields, types.Node)
