"""Converts networks, secrets, configs, nodes and the cluster to Docker's JSON. Many fields are included even if
their value is the default, because Docker's clients read them.

If a client sends a spec back unchanged, nothing changes. ``specs.py`` parses such specs.
"""

import base64
from collections.abc import Iterable
from typing import Any

import msgspec
from msgspec.structs import asdict, replace

from pyswarm.common.docker.encrypted_option import ENCRYPTED_OPTION, asks_encryption
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.nodes.public_addrs import is_public_addr, public_addrs
from pyswarm.common.security.credentials import is_credentials, is_locked
from pyswarm.common.types import (
    Cluster,
    ClusterSpec,
    Config,
    ConfigSpec,
    FileHistory,
    GenericResource,
    Network,
    NetworkSpec,
    NetworkTransport,
    Node,
    NodeState,
    Object,
    PluginDescription,
    Secret,
    SecretSpec,
    Service,
    Task,
)
from pyswarm.common.types.base import docker_name
from pyswarm.common.types.copies import DEFAULT_TRASH_S
from pyswarm.common.types.large_data import LARGE_DATA_BYTES, LargeBackups
from pyswarm.common.types.network import IPAMConfig
from pyswarm.common.types.saved_logs import DEFAULT_SAVED_LOGS_S
from pyswarm.gateway.docker_json.docker_fields import EXTRAS

Json = dict[str, Any]
VXLAN_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
_NO_HISTORY = FileHistory()


def plain(obj: Object) -> Json:
    """Returns the fields of ``obj`` that differ from their defaults, as JSON with Docker's field names."""
    return msgspec.to_builtins(obj)  # type: ignore[no-any-return]


def extras(obj: Object) -> Json:
    """Returns the fields of ``obj`` that differ from their defaults under the key ``Pyswarm``, which holds what
    Docker does not have. Returns an empty dict if there are no such fields.
    """
    view = plain(obj)
    return {EXTRAS: view} if view else {}


def head(obj: Service | Network | Node | Task | Cluster | Secret | Config) -> Json:
    """Returns the JSON fields that every swarm object has: its ID, version and timestamps."""
    return {
        "ID": obj.id,
        "Version": {"Index": obj.version.index},
        "CreatedAt": msgspec.to_builtins(obj.created_at),
        "UpdatedAt": msgspec.to_builtins(obj.updated_at),
    }


# --- networks


def _ipam(obj: Network) -> list[IPAMConfig]:
    if not obj.subnet:
        return list(obj.spec.ipam)
    asked = obj.spec.ipam[0] if obj.spec.ipam else IPAMConfig()
    return [replace(asked, subnet=obj.subnet, gateway=obj.gateway)]


def _ipam_config(config: IPAMConfig) -> Json:
    fields = {"Subnet": config.subnet, "IPRange": config.ip_range, "Gateway": config.gateway}
    shown: Json = {name: value for name, value in fields.items() if value}
    if config.auxiliary_addresses:
        shown["AuxiliaryAddresses"] = config.auxiliary_addresses
    return shown


def _attached_ipam_config(config: IPAMConfig) -> Json:
    """Returns an IPAM config as Docker shows it in a task's network attachment: with ``Range`` for ``IPRange``,
    and without the auxiliary addresses.
    """
    fields = {"Subnet": config.subnet, "Range": config.ip_range, "Gateway": config.gateway}
    return {name: value for name, value in fields.items() if value}


def _network_options(obj: Network) -> dict[str, str]:
    """Returns a network's driver options as the user gave them, plus its VXLAN ID. The given values are not
    normalized, as tools would take that for a change.

    A network that is encrypted only because the whole swarm encrypts its traffic gets the option ``encrypted``
    too.
    """
    options = {VXLAN_OPTION: str(obj.vni)} if obj.vni else {}
    options |= {key: value for key, value in obj.spec.options.items() if key != VXLAN_OPTION}
    if obj.transport is NetworkTransport.ENCRYPTED and not asks_encryption(options):
        options[ENCRYPTED_OPTION] = "true"
    return options


def _swarm_network_spec(spec: NetworkSpec) -> Json:
    view: Json = {"Name": spec.name, "Labels": spec.labels, "DriverConfiguration": {"Name": spec.driver}}
    if spec.options:
        view["DriverConfiguration"]["Options"] = spec.options
    for name, value in (
        ("Internal", spec.internal),
        ("Attachable", spec.attachable),
        ("Ingress", spec.ingress),
    ):
        if value:
            view[name] = value
    view["IPAMOptions"] = {"Driver": {"Name": "default"}}
    view["Scope"] = "swarm"
    return view


def attached_network(obj: Network) -> Json:
    """Returns a network as Docker's JSON, in the form that it has within a task's ``NetworksAttachments``."""
    return {
        **head(obj),
        "Spec": _swarm_network_spec(obj.spec),
        "DriverState": {"Name": obj.spec.driver, "Options": _network_options(obj)},
        "IPAMOptions": {"Driver": {"Name": "default"}, "Configs": [_attached_ipam_config(c) for c in _ipam(obj)]},
    }


def network(obj: Network, containers: Json | None = None, peers: list[Json] | None = None) -> Json:
    """Returns a cluster network as Docker's JSON, in the form of ``GET /networks``, which the engine's own
    networks have too.
    """
    view: Json = {
        "Name": obj.spec.name,
        "Id": obj.id,
        "Created": msgspec.to_builtins(obj.created_at),
        "Scope": "swarm",
        "Driver": obj.spec.driver,
        "EnableIPv4": True,
        "EnableIPv6": False,
        "IPAM": {"Driver": "default", "Options": None, "Config": [_ipam_config(c) for c in _ipam(obj)]},
        "Internal": obj.spec.internal,
        "Attachable": obj.spec.attachable,
        "Ingress": obj.spec.ingress,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": containers,
        "Options": _network_options(obj),
        "Labels": obj.spec.labels,
    }
    if peers is not None:
        view["Peers"] = peers
    return view


def predefined_network(name: str) -> Json:
    """Returns a network that every engine has, such as ``host``, as the JSON of a swarm network. Docker's client
    asks for such a network before it uses it for a service.
    """
    shown = Network(id=name, spec=NetworkSpec(name=name, driver=name if name != "none" else "null"))
    return network(shown)


# --- secrets and configs


def secret(obj: Secret, history: FileHistory = _NO_HISTORY) -> Json:
    """Returns a secret as Docker's JSON, without its content."""
    spec = {"Name": obj.spec.name, "Labels": obj.spec.labels, **_templating(obj.spec)}
    return {**head(obj), "Spec": spec, **_versions(obj, history)}


def config(obj: Config, history: FileHistory = _NO_HISTORY) -> Json:
    """Returns a config as Docker's JSON, with its content in base64."""
    spec = {"Name": obj.spec.name, "Labels": obj.spec.labels, "Data": base64.b64encode(obj.spec.data).decode()}
    return {**head(obj), "Spec": {**spec, **_templating(obj.spec)}, **_versions(obj, history)}


def _versions(obj: Secret | Config, history: FileHistory) -> Json:
    """Returns the key ``Pyswarm`` of a secret's or config's JSON, with the number of its content's current version
    and the versions that are kept. The result is empty if the content never changed, so that the JSON is then as
    in Docker.
    """
    if obj.number < 2:
        return {}
    shown = [
        {
            "Number": version.number,
            "CreatedAt": msgspec.to_builtins(version.created_at),
            "Services": list(version.services),
            "Left": [{"Service": left.service, "Why": left.why} for left in version.left],
        }
        for version in history.versions
    ]
    extras: Json = {"Version": obj.number, **({"Versions": shown} if shown else {})}
    if STACK_LABEL in obj.spec.labels and not obj.deployed_with:
        extras["ChangedSinceDeploy"] = True
    return {EXTRAS: extras}


def _templating(spec: SecretSpec | ConfigSpec) -> Json:
    return {"Templating": {"Name": spec.templating.name}} if spec.templating is not None else {}


# --- nodes and the cluster


def _generic(resources: Iterable[GenericResource]) -> Json:
    shown = [plain(resource) for resource in resources]
    return {"GenericResources": shown} if shown else {}


def _plugins(plugins: Iterable[PluginDescription]) -> Json:
    real = (plugin for plugin in plugins if not is_credentials(plugin) and not is_public_addr(plugin))
    shown = [{"Type": plugin.type, "Name": plugin.name} for plugin in real]
    return {"Plugins": shown} if shown else {}


def node(obj: Node, tls_info: Json) -> Json:
    """Returns a node as Docker's JSON. ``tls_info`` is the value for its field ``TLSInfo``: the root certificates
    that it trusts, and its certificate's issuer.
    """
    description = obj.description
    view: Json = {
        **head(obj),
        "Spec": {
            "Labels": obj.spec.labels,
            "Role": obj.spec.role.value,
            "Availability": obj.spec.availability.value,
            **extras(obj.spec.pyswarm),
        },
        "Description": {
            "Hostname": description.hostname,
            "Platform": {"Architecture": description.platform.architecture, "OS": description.platform.os},
            "Resources": {
                "NanoCPUs": description.resources.nano_cpus,
                "MemoryBytes": description.resources.memory_bytes,
                **_generic(description.resources.generic_resources),
            },
            "Engine": {
                "EngineVersion": description.engine.engine_version,
                "Labels": description.engine.labels,
                **_plugins(description.engine.plugins),
            },
            "TLSInfo": tls_info,
        },
        "Status": {"State": obj.status.state.value, "Addr": obj.status.addr},
    }
    if obj.spec.name:
        view["Spec"]["Name"] = obj.spec.name
    message = obj.status.message or "; ".join(filter(None, (description.engine_error, description.role_error)))
    if message:
        view["Status"]["Message"] = message
    if cause := obj.status.cause if obj.status.message else description.engine_cause:
        view["Status"][EXTRAS] = {"Cause": cause.value}
    if addrs := public_addrs(obj):
        view["Description"]["PublicAddrs"] = addrs  # not in Docker's API
    if obj.data_path_addr:
        view["Status"]["DataPathAddr"] = obj.data_path_addr  # not in Docker's API
    if description.role_error:
        # Not in Docker's API: tells a node whose engine is down from one whose role is not in effect.
        view["Status"]["RoleError"] = description.role_error
    if description.proxy_error:
        view["Status"]["ProxyError"] = description.proxy_error  # not in Docker's API
    if obj.manager_status is not None:
        view["ManagerStatus"] = {
            "Reachability": "unreachable" if obj.status.is_away else obj.manager_status.reachability,
            "Addr": obj.manager_status.addr,
        }
        if obj.manager_status.leader:
            view["ManagerStatus"]["Leader"] = True
        elif is_locked(description) and obj.status.state is NodeState.READY:
            # Not in Docker's API, where the host of a locked manager is down.
            view["ManagerStatus"]["Locked"] = True
    return view


def swarm_spec(spec: ClusterSpec) -> Json:
    """Returns a cluster's settings as Docker's JSON."""
    policy, driver = spec.pyswarm.policy, spec.log_driver
    defaults = {"LogDriver": {"Name": driver.name, "Options": driver.options}} if driver is not None else {}
    # These fields are left out unless they are set: a spec that is sent back later then changes nothing.
    encrypted = {"Encrypted": True} if spec.encrypted else {}
    https = {"Https": fields} if (fields := plain(spec.pyswarm.https)) else {}
    backups = {"VolumeBackupEvery": every_s} if (every_s := spec.pyswarm.volume_backup_every_s) else {}
    large: dict[str, str | int] = {}
    if spec.pyswarm.large_backups is not LargeBackups.OFF:
        large["LargeBackups"] = spec.pyswarm.large_backups.value
    if spec.pyswarm.large_data_bytes != LARGE_DATA_BYTES:
        large["LargeDataBytes"] = spec.pyswarm.large_data_bytes
    ipv6 = {"IPv6Ports": True} if spec.pyswarm.ipv6_ports else {}
    trash = {"VolumeTrash": trash_s} if (trash_s := spec.pyswarm.volume_trash_s) != DEFAULT_TRASH_S else {}
    drills = {"DrillEvery": spec.pyswarm.drill_every_s} if spec.pyswarm.drill_every_s else {}
    checks = {"ImageCheckEvery": check_s} if (check_s := spec.pyswarm.image_check_every_s) else {}
    logs = {"SavedLogs": logs_s} if (logs_s := spec.pyswarm.saved_logs_s) != DEFAULT_SAVED_LOGS_S else {}
    return {
        "Name": spec.name,
        "Labels": spec.labels,
        "Orchestration": {"TaskHistoryRetentionLimit": spec.task_history_limit},
        "Raft": {docker_name(name): value for name, value in asdict(spec.raft).items()},
        "Dispatcher": {"HeartbeatPeriod": spec.heartbeat_period_ns},
        "CAConfig": {"NodeCertExpiry": spec.node_cert_expiry_ns, **plain(spec.ca)},
        "TaskDefaults": defaults,
        "EncryptionConfig": {"AutoLockManagers": spec.auto_lock_managers},
        # The policy is shown in full, so that clients need not know the defaults.
        "Pyswarm": {
            "Policy": {"Allowed": list(policy.allowed), "Nodes": policy.nodes},
            **encrypted,
            **https,
            **backups,
            **large,
            **ipv6,
            **trash,
            **drills,
            **checks,
            **logs,
        },
    }


def cluster_info(obj: Cluster, tls_info: Json) -> Json:
    """Returns the cluster as the JSON that ``GET /info`` includes, which has no join tokens."""
    return {
        **head(obj),
        "Spec": swarm_spec(obj.spec),
        "TLSInfo": tls_info,
        "RootRotationInProgress": obj.root_rotation is not None,
        "DefaultAddrPool": list(obj.default_addr_pool),
        "SubnetSize": obj.subnet_size,
        "DataPathPort": obj.data_path_port,
    }


def swarm(obj: Cluster, tls_info: Json) -> Json:
    """Returns the cluster as the JSON of ``GET /swarm``, with its join tokens."""
    tokens = {"Worker": obj.join_tokens.worker, "Manager": obj.join_tokens.manager}
    return {**cluster_info(obj, tls_info), "JoinTokens": tokens}
