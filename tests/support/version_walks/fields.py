"""The table of the changes by which two releases of the service ``web`` differ. A test fails for a field of
``ServiceSpec`` that no change sets.
"""

import copy
from collections.abc import Mapping
from typing import Any, NamedTuple

from support.every_option import SECOND_NS, Json, every_option, port
from support.simulated.agents import SLOW_IMAGE

#: The containers of this image crash a second after their start.
BROKEN_IMAGE = "broken:1"
#: The port of ``web``, and a client that every list of allowed networks has.
PORT, FRIEND = 8080, "192.0.2.7"
BACK_SUBNET, _FIXED_ADDRESS = "10.61.0.0/24", "10.61.0.53"
_TEMPLATE, _CONTAINER = "TaskTemplate", "TaskTemplate/ContainerSpec"
#: The options of ``every_option`` that the simulated hosts cannot run, or that keep a task on its host.
_UNSOUND_OPTIONS = {"Constraints", "Platforms", "Mounts"}


class Change(NamedTuple):
    """New values for parts of a service, by paths such as ``Mode/Replicated/Replicas``."""

    #: The values in the JSON of the API.
    spec: Json
    #: The same in a Compose or stack file. Empty if the change is only made through the API.
    file: Json = {}
    #: Whether replicas with this change run on any host, and are soon replaced when they crash. The walk promotes
    #: no other release.
    is_sound: bool = True


def changed(document: Json, values: Mapping[str, Any]) -> Json:
    """Returns a copy of a spec or a file's service with the values at their paths."""
    document = copy.deepcopy(document)
    for path, value in values.items():
        *parents, key = path.split("/")
        part = document
        for parent in parents:
            part[parent] = part = part.get(parent) or {}
        part[key] = copy.deepcopy(value)
    return document


def _image(name: str, *, is_sound: bool = True) -> Change:
    return Change({f"{_CONTAINER}/Image": name}, {"image": name}, is_sound)


def _label(name: str, value: str) -> Change:
    return Change({f"Labels/{name}": value}, {f"deploy/labels/{name}": value})


def _ports(text: Any, *ports: Json) -> Change:
    return Change({"EndpointSpec/Ports": list(ports)}, {"ports": text})


def _restarts(spec: Json, file: Json, *, is_sound: bool = False) -> Change:
    return Change({f"{_TEMPLATE}/RestartPolicy": spec}, {"deploy/restart_policy": file}, is_sound)


def _networks(**aliases: list[str]) -> Change:
    spec = [{"Target": f"app_{name}", "Aliases": ["web", *names]} for name, names in aliases.items()]
    file = {name: {"aliases": names} for name, names in aliases.items()}
    return Change({f"{_TEMPLATE}/Networks": spec}, {"networks": file})


def _update_config(key: str, file_key: str, value: str) -> Change:
    return Change({f"UpdateConfig/{key}": value}, {f"deploy/update_config/{file_key}": value})


#: The changes that other features depend on, by name. Every client can make them.
COMMON = {
    "image": _image("web:2"),
    "broken image": _image(BROKEN_IMAGE, is_sound=False),
    "slow image": _image(SLOW_IMAGE, is_sound=False),
    "no node": Change(
        {f"{_TEMPLATE}/Placement/Constraints": ["node.hostname==none"]},
        {"deploy/placement/constraints": ["node.hostname==none"]},
        is_sound=False,
    ),
    "one per node": Change(
        {f"{_TEMPLATE}/Placement/MaxReplicas": 1}, {"deploy/placement/max_replicas_per_node": 1}
    ),
    "no restart": _restarts({"Condition": "none"}, {"condition": "none"}),
    "late restart": _restarts({"Delay": 3600 * SECOND_NS}, {"delay": "1h"}),
    "one restart": _restarts({"MaxAttempts": 1}, {"max_attempts": 1}),
    "early restart": _restarts({"Delay": SECOND_NS}, {"delay": "1s"}, is_sound=True),
    "other network": _networks(back=[]),
    "two networks": _networks(default=[], back=["www"]),
    "alias": _networks(default=["www"]),
    "dnsrr": Change({"EndpointSpec": {"Mode": "dnsrr"}}, {"deploy/endpoint_mode": "dnsrr", "ports": []}),
    "no port": _ports([]),
    "other port": _ports(["8081:80"], port(8081, 80, "ingress")),
    "other target": _ports([f"{PORT}:81"], port(PORT, 81, "ingress")),
    "host port": _ports([{"published": PORT, "target": 80, "mode": "host"}], port(PORT, 80, "host")),
    "loopback port": _ports([f"127.0.0.1:{PORT}:80"], {**port(PORT, 80, "host"), "HostIP": "127.0.0.1"}),
    "allowed clients": _label("pyswarm.ports.allow", FRIEND),
    "no domain": _label("pyswarm.domain", ""),
    "password": _label("pyswarm.domain.auth", "users"),
    "allowed visitors": _label("pyswarm.domain.allow", FRIEND),
    "start-first": _update_config("Order", "order", "start-first"),
    "automatic rollback": _update_config("FailureAction", "failure_action", "rollback"),
    "dependency": Change({"Pyswarm/DependsOn": [{"Service": "app_api"}]}, {"depends_on": ["api"]}),
}


def all_changes(secret_id: str, config_id: str) -> dict[str, Change]:
    """Returns the common changes, and a change for each other option, by name. The IDs are those of the secret
    ``password`` and the config ``settings``.
    """
    _, web, sidecar, agent, _ = every_option("app_default", secret_id, config_id)
    template = web[_TEMPLATE]
    parts = {
        **{f"{_TEMPLATE}/{key}": template[key] for key in ("ContainerSpec", "Placement", "Pyswarm")},
        _TEMPLATE: {key: template[key] for key in ("Networks", "LogDriver")},
        "UpdateConfig": web["UpdateConfig"],
        "RollbackConfig": web["RollbackConfig"],
        "Pyswarm": {"ProgressDeadline": 90 * SECOND_NS, "VolumePlacement": "free", "PlacedWith": ["app_api"]},
    }
    changes = {
        f"{path}/{key}": Change({f"{path}/{key}": value}, is_sound=key not in _UNSOUND_OPTIONS)
        for path, part in parts.items()
        for key, value in part.items()
    }
    fixed = [{"Target": "app_back", "IPv4Address": _FIXED_ADDRESS}]
    return (
        changes
        | COMMON
        | {
            "limits": Change({f"{_TEMPLATE}/Resources": {**template["Resources"], "Reservations": {}}}),
            "reservations": Change({f"{_TEMPLATE}/Resources": template["Resources"]}, is_sound=False),
            "restart window": Change({f"{_TEMPLATE}/RestartPolicy": template["RestartPolicy"]}, is_sound=False),
            "named ports": Change({"EndpointSpec/Ports": web["EndpointSpec"]["Ports"][:3]}),
            "attached": Change({f"{_TEMPLATE}/Pyswarm/AwaitAttach": True}, is_sound=False),
            "privileged": Change({f"{_TEMPLATE}/Pyswarm/Privileged": True}),
            "no SELinux": Change({f"{_CONTAINER}/Privileges": agent[_TEMPLATE]["ContainerSpec"]["Privileges"]}),
            "healthy dependency": Change({"Pyswarm/DependsOn": [{"Service": "app_api", "Condition": "healthy"}]}),
            "fixed address": Change({f"{_TEMPLATE}/Networks": fixed}, is_sound=False),
            "sidecar": Change(
                {
                    f"{_TEMPLATE}/Networks": sidecar[_TEMPLATE]["Networks"],
                    f"{_TEMPLATE}/Pyswarm/NetworkService": "app_api",
                    "EndpointSpec/Ports": [],
                    "Labels/pyswarm.domain": "",
                },
                is_sound=False,
            ),
        }
    )
