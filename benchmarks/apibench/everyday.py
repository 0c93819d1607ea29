"""Times the everyday requests and commands in a swarm that ``stacks.py`` has filled."""

import json
import statistics
import urllib.parse
from functools import partial

from servicebench.operations import spec_of
from servicebench.table import SampleTable

from apibench.rig import Rig
from apibench.stacks import REPLICAS, recreate_services, service_spec
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.ids import new_id

_SERVICE, _STACK = "stack0_app0", "stack0"
#: A round has the median of this many requests, as most of them take only a few milliseconds.
_REQUESTS_PER_ROUND = 3


def _filtered(path: str, name: str, value: str) -> str:
    return f"{path}?filters={urllib.parse.quote(json.dumps({name: [value]}))}"


#: The lists that grow with the swarm, by their titles.
_LISTS = {
    "`GET /tasks`": "/tasks",
    "`GET /services`": "/services",
    "`GET /services` with their status": "/services?status=1",
    "`GET /networks`": "/networks",
}
_READS = {
    **{
        f"`GET {path}`": path
        for path in ("/_ping", "/version", "/info", "/swarm", "/nodes", "/secrets", "/configs")
    },
    "`GET /services/NAME`": f"/services/{_SERVICE}",
    "`GET /networks/NAME`": f"/networks/{_STACK}_default",
    "`GET /services` of a stack": _filtered("/services", "label", f"{STACK_LABEL}={_STACK}"),
    "`GET /tasks` of a service": _filtered("/tasks", "service", _SERVICE),
    "`GET /tasks` of a stack": _filtered("/tasks", "label", f"{STACK_LABEL}={_STACK}"),
}
_COMMANDS = (
    "info",
    "node ls",
    "node ps",
    "network ls",
    "secret ls",
    "service ls",
    f"service ps {_SERVICE}",
    f"service inspect {_SERVICE}",
    f"service scale --detach {_SERVICE}={REPLICAS}",
    f"service update --detach --label-add tier=web {_SERVICE}",
    "stack ls",
    f"stack services {_STACK}",
    f"stack ps {_STACK}",
)


def bench_lists(rig: Rig, table: SampleTable, services: int) -> None:
    """Times the lists that tools poll, and that of the tasks also while a tenth of the tasks change."""
    for title, path in _LISTS.items():
        rig.compare(table, f"{title}, {services} services", partial(_get_s, rig, path))
    changing = partial(_changed_tasks_s, rig, services)
    rig.compare(table, f"`GET /tasks` after a tenth were replaced, {services} services", changing)


def bench_requests(rig: Rig, table: SampleTable, services: int) -> None:
    """Times the other reads, and the changes of services and secrets."""
    for title, path in _READS.items():
        rig.compare(table, f"{title}, {services} services", partial(_get_s, rig, path))
    for kind, spec in (("services", spec_of("brief", 0)), ("secrets", {"Name": "brief", "Data": "ZGF0YQ=="})):
        title = f"`POST /{kind}/create` and `DELETE`, {services} services"
        rig.compare(table, title, partial(_create_and_remove_s, rig, kind, spec), is_change=True)
    rig.compare(
        table, f"`POST /services/NAME/update`, {services} services", partial(_update_s, rig), is_change=True
    )


def bench_commands(rig: Rig, table: SampleTable, services: int) -> None:
    """Times each system's own client."""
    for command in _COMMANDS:
        title = f"`{' '.join(command.split()[:2])}`, {services} services"
        rig.compare(table, title, partial(_command_s, rig, command), is_change="--detach" in command)


def _command_s(rig: Rig, command: str, system: str) -> float:
    return rig.command_s(system, *command.split())


def _get_s(rig: Rig, path: str, system: str) -> float:
    return statistics.median(rig.request(system, "GET", path)[0] for _ in range(_REQUESTS_PER_ROUND))


def _changed_tasks_s(rig: Rig, services: int, system: str) -> float:
    """Returns the seconds of the first list of all tasks after a tenth of them were replaced."""
    cluster, changed = rig.clusters[system], services // 10
    before = {task["ID"] for task in cluster.get("/tasks")}
    recreate_services(cluster, range(changed))
    rig.settle(system)
    took_s, response = rig.request(system, "GET", "/tasks")
    after = {task["ID"] for task in json.loads(response)}
    if (len(after), len(after - before)) != (services * REPLICAS, changed * REPLICAS):
        raise SystemExit(f"{system} lists {len(after)} tasks, of which {len(after - before)} are new")
    return took_s


def _create_and_remove_s(rig: Rig, kind: str, spec: object, system: str) -> float:
    created_s, response = rig.request(system, "POST", f"/{kind}/create", spec)
    removed_s, _ = rig.request(system, "DELETE", f"/{kind}/{json.loads(response)['ID']}")
    return created_s + removed_s


def _update_s(rig: Rig, system: str) -> float:
    spec = service_spec(0)
    spec["Labels"]["revision"] = new_id()
    version = rig.clusters[system].get(f"/services/{_SERVICE}")["Version"]["Index"]
    return rig.request(system, "POST", f"/services/{_SERVICE}/update?version={version}", spec)[0]
