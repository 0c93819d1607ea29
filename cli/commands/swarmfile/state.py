"""Reads everything in a swarm that belongs to no stack or project."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.swarmfile.services import service_entry
from pyswarm.cli.commands.swarmfile.settings import SETTINGS, settings_of
from pyswarm.cli.commands.swarmfile.values import STORED, Bytes, Entry, Sections
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.docker import labels
from pyswarm.common.docker.isolation_options import ISOLATION_OPTIONS, asked_mode, asked_shared
from pyswarm.common.types.user import User

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Network, SecretOrConfig, Swarm

#: The labels that pyswarm's own commands keep on a node.
OWN_NODE_LABELS = (labels.SSH_LABEL, labels.REBOOT_LABEL)
#: The secret in which ``apply`` hands the credentials of a backup store to the managers.
HANDOVER_SECRET = "pyswarm-apply-store-credentials"  # noqa: S105
#: The API's field for each list of a user's grants.
GRANTS = {"stacks": "Stacks", "allow": "Allowed", "domains": "Domains", "secrets": "Secrets", "configs": "Configs"}
_FILE_DEFAULTS = {"labels": {}, "template_driver": ""}
#: The values that an export leaves out, and that an object has if its file gives no other.
DEFAULTS: dict[str, Entry] = {
    "settings": {key: setting.default for key, setting in SETTINGS.items()},
    "nodes": {"labels": {}},
    "networks": {
        "ip_range": "",
        "aux_addresses": {},
        "attachable": False,
        "internal": False,
        "driver_opts": {},
        "isolate": "off",
        "shared": [],
        "labels": {},
    },
    "secrets": _FILE_DEFAULTS,
    "configs": _FILE_DEFAULTS,
    "users": {**{key: [] for key in GRANTS}, "volume_allowance": Bytes(User("").volume_allowance_bytes)},
    "backup_stores": {"read_only": False},
    "zones": {"server": ""},
    "services": {"Mode": "replicated"},
}
_VXLAN_OPTION = "com.docker.network.driver.overlay.vxlanid_list"


class SwarmState(NamedTuple):
    """A swarm in the form of a file. ``objects`` has the API's nodes, networks, secrets, configs and services by
    section and name, including those of stacks.
    """

    sections: Sections
    swarm: Swarm
    objects: dict[str, dict[str, Any]]

    @property
    def network_names(self) -> dict[str, str]:
        """The names of all networks by their IDs."""
        return {network["Id"]: name for name, network in self.objects["networks"].items()}


def read_state(client: Client) -> SwarmState:
    """Reads the swarm, which needs the role admin. Raises CliError."""
    swarm, nodes = client.get("/swarm"), client.listed("nodes")
    hostnames = {node["ID"]: node["Description"]["Hostname"] for node in nodes}
    networks = client.listed("networks", {}, whole="1")
    objects: dict[str, dict[str, Any]] = {
        "nodes": {node_ref(node["ID"], hostnames, {}): node for node in nodes},
        "networks": {network["Name"]: network for network in networks if network["Scope"] == "swarm"},
    }
    for section in ("secrets", "configs", "services"):
        objects[section] = {found["Spec"]["Name"]: found for found in client.listed(section)}
    state = SwarmState({}, swarm, objects)

    def plain(section: str) -> list[tuple[str, Any]]:
        found = objects[section].items()
        return [(name, obj) for name, obj in found if not _is_of_project(section, obj) and not obj.get("Ingress")]

    state.sections.update(
        settings={"": settings_of(swarm)},
        nodes={
            name: {"labels": _without(node["Spec"]["Labels"], *OWN_NODE_LABELS)} for name, node in plain("nodes")
        },
        networks={name: _network(network) for name, network in plain("networks")},
        secrets={name: _file(secret) for name, secret in plain("secrets") if name != HANDOVER_SECRET},
        configs={name: _file(config) for name, config in plain("configs")},
        users={user["Name"]: _user(user) for user in client.listed("pyswarm/users")},
        backup_stores={store["Name"]: _store(store) for store in client.listed("pyswarm/backup-stores")},
        notifications={target["Name"]: {"url": STORED} for target in client.get("/pyswarm/notify")["Targets"]},
        zones={
            zone["Name"]: {"provider": zone["Provider"], "secret": zone["SecretName"], "server": zone["Server"]}
            for zone in client.get("/pyswarm/zones")
        },
        registries={
            login["Registry"]: {"username": login["Username"], "password": STORED}
            for login in client.listed("pyswarm/registries")
        },
        services={name: service_entry(found["Spec"], state.network_names) for name, found in plain("services")},
    )
    return state


def _is_of_project(section: str, obj: Any) -> bool:
    marks = {labels.STACK_LABEL, labels.ONE_OFF_LABEL}
    # A network with this label has replaced an external bridge, and so belongs to no project.
    if section != "networks":
        marks.add(labels.MOVED_IN_LABEL)
    return section != "nodes" and not marks.isdisjoint(obj.get("Spec", obj).get("Labels") or {})


def _without(mapping: Mapping[str, str], *keys: str) -> dict[str, str]:
    return {key: value for key, value in mapping.items() if key not in keys}


def _network(network: Network) -> Entry:
    pool, options = (network["IPAM"]["Config"] or [{}])[0], network["Options"]
    mode = asked_mode(options)
    return {
        "subnet": pool.get("Subnet", ""),
        "gateway": pool.get("Gateway", ""),
        "ip_range": pool.get("IPRange", ""),
        "aux_addresses": pool.get("AuxiliaryAddresses", {}),
        "attachable": network["Attachable"],
        "internal": network["Internal"],
        "driver_opts": _without(options, _VXLAN_OPTION, *ISOLATION_OPTIONS),
        "isolate": "off" if mode is None else mode.value,
        "shared": list(asked_shared(options) or ()),
        "labels": _without(network["Labels"], labels.MOVED_IN_LABEL),
    }


def _file(found: SecretOrConfig) -> Entry:
    spec = found["Spec"]
    return {
        "content": base64.b64decode(spec["Data"]) if "Data" in spec else STORED,
        "labels": spec["Labels"],
        "template_driver": (spec.get("Templating") or {}).get("Name", ""),
    }


def _user(user: Any) -> Entry:
    return {
        "role": user["Role"],
        **{key: sorted(set(user.get(field, ()))) for key, field in GRANTS.items()},
        "volume_allowance": Bytes(user.get("VolumeAllowanceBytes", DEFAULTS["users"]["volume_allowance"])),
    }


def _store(store: Any) -> Entry:
    return {
        "url": store["URL"],
        "credentials": STORED,
        "recovery_key": STORED,
        "read_only": store.get("ReadOnly", False),
    }
