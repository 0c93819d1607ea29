"""``pyswarm swarm init``, ``join``, ``join-token``, ``advertise``, ``leave`` and ``update``."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DEFAULT_SOCKET
from pyswarm.cli.commands.backup.store import print_key_to_terminal
from pyswarm.cli.commands.swarm.ca import EXTERNAL_CA, external_ca_option
from pyswarm.cli.commands.swarm.lock import print_unlock_command
from pyswarm.cli.commands.swarm.policy import apply_policy, policy_options
from pyswarm.cli.parsing.base import ParsedType, command, pass_client, together
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.json_objects import without_keys
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.shared.units import parse_duration, parse_int, parse_uint
from pyswarm.cli.specs.backups import apply_backup_interval, backup_option
from pyswarm.cli.specs.drills import apply_drill_interval, drill_option
from pyswarm.cli.specs.https import apply_https, given_https, https_options
from pyswarm.cli.specs.image_checks import apply_image_check_interval, image_check_option
from pyswarm.cli.specs.ipv6_ports import apply_ipv6_ports, changed_port_lines, has_ipv6_ports
from pyswarm.cli.specs.large_backups import apply_large_backups, large_backup_options
from pyswarm.cli.specs.saved_logs import apply_saved_logs, saved_logs_option
from pyswarm.cli.specs.values import LOG_OPTION
from pyswarm.cli.specs.volume_trash import apply_volume_trash, trash_option
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.encrypted_option import asks_encryption
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import ExternalCA, Network, SwarmSpec

_DURATION = ParsedType("duration", parse_duration)
_UINT = ParsedType("uint", parse_uint)
_INT = ParsedType("int", parse_int)
_AVAILABILITY = click.Choice(["active", "pause", "drain"])
_LEAVING = "Leaving: the tasks on this host are stopped first, which takes about 10 s if they ignore SIGTERM."


def _settings(spec: SwarmSpec, given: Mapping[str, Any]) -> SwarmSpec:
    """Returns a copy of a swarm's spec with the given options that each set one field, such as
    ``--cert-expiry``.
    """
    spec = spec.copy()
    if (expiry_ns := given["cert_expiry"]) is not None:
        spec["CAConfig"] = {**spec.get("CAConfig", {}), "NodeCertExpiry": expiry_ns}
    if (period_ns := given["dispatcher_heartbeat"]) is not None:
        spec["Dispatcher"] = {**spec.get("Dispatcher", {}), "HeartbeatPeriod": period_ns}
    if (snapshots := given["max_snapshots"]) is not None:
        spec["Raft"] = {**spec.get("Raft", {}), "KeepOldSnapshots": snapshots}
    if (entries := given["snapshot_interval"]) is not None:
        spec["Raft"] = {**spec.get("Raft", {}), "SnapshotInterval": entries}
    if (limit := given["task_history_limit"]) is not None:
        spec["Orchestration"] = {**spec.get("Orchestration", {}), "TaskHistoryRetentionLimit": limit}
    return spec


def _raft_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options for snapshots of the managers' Raft log to a command."""
    return together(
        click.option("--max-snapshots", type=_UINT, help="Old snapshots to keep; accepted but has no effect [0]"),
        click.option("--snapshot-interval", type=_UINT, help="Log entries between snapshots [10000]"),
    )(function)


def _log_driver_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Declares the options for the default log driver of services."""
    text = 'Default logging driver for services ["": that of each engine]'
    return together(
        click.option("--log-driver", metavar="DRIVER", help=text),
        click.option(
            "--log-opt", multiple=True, type=LOG_OPTION, metavar="KEY=VALUE", help="Options of the logging driver"
        ),
    )(function)


def _apply_log_driver(spec: SwarmSpec, driver: str | None, options: tuple[tuple[str, str], ...]) -> None:
    """Sets the default log driver in a swarm's spec, in place. An empty ``driver`` removes the default, and None
    leaves it unchanged.
    """
    if options and not driver:
        raise UsageError("--log-opt needs --log-driver")
    if driver is not None:
        defaults = without_keys(spec.get("TaskDefaults") or {}, ["LogDriver"])
        if driver:
            defaults["LogDriver"] = {"Name": driver, "Options": dict(options)}
        spec["TaskDefaults"] = defaults


def _apply_external_cas(spec: SwarmSpec, given: tuple[ExternalCA, ...]) -> None:
    """Replaces the external CAs in a swarm's spec with the given ones, if any are given."""
    if given:
        spec["CAConfig"] = {**spec.get("CAConfig", {}), "ExternalCAs": list(given)}


def _apply_encryption(spec: SwarmSpec, is_encrypted: bool | None) -> None:
    """Sets in a swarm's spec whether its networks are encrypted, in place. Does nothing for None."""
    if is_encrypted is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "Encrypted": is_encrypted}


def _print_encryption(client: Client) -> None:
    """Prints the port that the hosts of an encrypted swarm need. Prints nothing for another swarm."""
    swarm = client.get("/swarm")
    if (swarm["Spec"].get("Pyswarm") or {}).get("Encrypted"):
        port = swarm["DataPathPort"] + 1
        emit(f"Traffic between containers is encrypted. Open port {port}/udp between the hosts.\n")


def _docker_url(client: Client) -> str:
    """Returns the daemon's URL for use with ``docker``. An SSH URL without a path gets the path of pyswarm's
    socket, because ``docker`` would otherwise connect to the host's engine.
    """
    url = client.host.endpoint.url.rstrip("/")
    return url + DEFAULT_SOCKET if url.startswith("ssh://") and url.count("/") == 2 else url


def print_join_command(client: Client, role: str, only: bool = False) -> None:
    """Prints the command with which a node joins the swarm in this ``role``, through this manager's address. With
    ``only``, prints only the token.
    """
    info = client.get("/info")["Swarm"]
    token = client.get("/swarm")["JoinTokens"]["Manager" if role == "manager" else "Worker"]
    if only:
        emit(token)
        return
    managers = info.get("RemoteManagers") or []
    addr = next((m["Addr"] for m in managers if m["NodeID"] == info["NodeID"]), f"{info['NodeAddr']}:2377")
    emit(f"To add a {role} to this swarm, run the following command:\n")
    emit(f"    {command_line('pyswarm swarm join', option('--token', token), addr)}\n")


@command(
    "init",
    "pyswarm swarm init --advertise-addr 192.0.2.1\npyswarm swarm init --default-addr-pool 10.20.0.0/16\n"
    "pyswarm swarm init --allow privileged --allow-on device:node.labels.gpu==true",
)
@policy_options
@https_options
@click.option("--advertise-addr", metavar="ADDR", default="", help='Advertised address ("<ip|interface>[:port]")')
@click.option(
    "--availability", type=_AVAILABILITY, default="active", show_default=True, help="Availability of this node"
)
@click.option("--autolock", is_flag=True, help="Lock managers: each needs the unlock key after a restart")
@click.option("--cert-expiry", type=_DURATION, help="Validity period of node certificates [2160h0m0s]")
@click.option(
    "--data-path-addr", metavar="ADDR", default="", help='Address for data path traffic ("<ip|interface>")'
)
@click.option("--data-path-port", type=_UINT, help="UDP port of the overlay (1024 - 49151) [4789]")
@click.option("--default-addr-pool", multiple=True, metavar="CIDR", help="Pool of subnets [10.0.0.0/8]")
@click.option("--default-addr-pool-mask-length", type=_UINT, help="Mask length of subnets from the pool [24]")
@click.option("--dispatcher-heartbeat", type=_DURATION, help="Heartbeat period of nodes [1s]")
@click.option(
    "--encrypted",
    is_flag=True,
    default=None,
    help="Encrypt all networks and the routing mesh [true on a public address]",
)
@click.option("--etcd-endpoints", metavar="URL,...", default="", help="Use this etcd instead of running one")
@click.option(
    "--external-ca",
    type=EXTERNAL_CA,
    multiple=True,
    metavar="protocol=cfssl,url=URL,cacert=FILE",
    help="External CA that signs node certificates",
)
@click.option("--force-new-cluster", is_flag=True, help="Start a new cluster from the current state")
@click.option("--ipv6-ports", is_flag=True, default=None, help="Published ports answer over IPv6 too [true]")
@click.option("--listen-addr", metavar="ADDR", default="0.0.0.0:2377", show_default=True, help="Listen address")
@_log_driver_options
@_raft_options
@click.option("--task-history-limit", type=_INT, help="Finished tasks to keep per slot [5]")
@backup_option(is_new_swarm=True)
@pass_client
def init(client: Client, **given: Any) -> None:
    """Initialize a swarm."""
    spec = _settings({}, given)
    _apply_external_cas(spec, given["external_ca"])
    apply_policy(spec, given)
    apply_https(spec, given_https(given))
    apply_backup_interval(spec, given["volume_backup_every"])
    _apply_log_driver(spec, given["log_driver"], given["log_opt"])
    apply_ipv6_ports(spec, given["ipv6_ports"])
    _apply_encryption(spec, given["encrypted"])
    endpoints = [part.strip() for part in given["etcd_endpoints"].split(",") if part.strip()]
    pools = [part.strip() for text in given["default_addr_pool"] for part in text.split(",")]
    body = {
        "AdvertiseAddr": given["advertise_addr"],
        "ListenAddr": given["listen_addr"],
        "DataPathAddr": given["data_path_addr"],
        "DataPathPort": given["data_path_port"] or 0,
        "DefaultAddrPool": pools,
        "SubnetSize": given["default_addr_pool_mask_length"] or 0,
        "Availability": given["availability"],
        "ForceNewCluster": given["force_new_cluster"],
        "AutoLockManagers": given["autolock"],
        "Spec": spec,
        "EtcdEndpoints": endpoints,
    }
    node_id = client.post("/swarm/init", body, encryptIfPublic="1")
    emit(f"Swarm initialized: current node ({node_id}) is now a manager.\n")
    _print_encryption(client)
    print_join_command(client, "worker")
    emit("To add a manager to this swarm, run 'pyswarm swarm join-token manager' and follow the instructions.\n")
    emit("To use the docker command with this swarm, run the following commands:\n")
    endpoint = option("--docker", f"host={_docker_url(client)}")
    emit(f"    {command_line('docker context create pyswarm', endpoint)}")
    emit("    docker context use pyswarm\n")
    if given["autolock"]:
        print_unlock_command(client)
    print_key_to_terminal(client)


@command("join", "pyswarm swarm join --token SWMTKN-1-... 192.0.2.1:2377")
@click.argument("remote", metavar="HOST:PORT")
@click.option("--advertise-addr", metavar="ADDR", default="", help='Advertised address ("<ip|interface>[:port]")')
@click.option(
    "--availability", type=_AVAILABILITY, default="active", show_default=True, help="Availability of this node"
)
@click.option(
    "--data-path-addr", metavar="ADDR", default="", help='Address for data path traffic ("<ip|interface>")'
)
@click.option("--listen-addr", metavar="ADDR", default="0.0.0.0:2377", show_default=True, help="Listen address")
@click.option("--token", default="", help="Token for entry into the swarm")
@pass_client
def join(client: Client, remote: str, token: str, **given: str) -> None:
    """Join a swarm as a node and/or manager."""
    if not token:
        raise UsageError("--token is required: 'pyswarm swarm join-token worker' on a manager prints it")
    body = {
        "RemoteAddrs": [remote],
        "JoinToken": token,
        "AdvertiseAddr": given["advertise_addr"],
        "ListenAddr": given["listen_addr"],
        "DataPathAddr": given["data_path_addr"],
        "Availability": given["availability"],
    }
    client.post("/swarm/join", body)
    swarm = client.get("/info")["Swarm"]
    emit(f"This node joined a swarm as a {'manager' if swarm['ControlAvailable'] else 'worker'}.")
    if swarm.get("Error"):
        warn(None, [escaped(swarm["Error"])])


@command("join-token", "pyswarm swarm join-token worker\npyswarm swarm join-token --rotate -q manager")
@click.argument("role", metavar="(worker|manager)")
@click.option("-q", "--quiet", is_flag=True, help="Only display token")
@click.option("--rotate", is_flag=True, help="Rotate join token")
@pass_client
def join_token(client: Client, role: str, quiet: bool, rotate: bool) -> None:
    """Manage join tokens."""
    if role not in ("worker", "manager"):
        raise CliError(f"unknown role {role}")
    if rotate:
        swarm = client.get("/swarm")
        which = {"rotateManagerToken" if role == "manager" else "rotateWorkerToken": "true"}
        client.post("/swarm/update", swarm["Spec"], version=str(swarm["Version"]["Index"]), **which)
        if not quiet:
            emit(f"Successfully rotated {role} join token.\n")
    print_join_command(client, role, only=quiet)


@command("advertise", "pyswarm swarm advertise\npyswarm swarm advertise 192.0.2.7")
@click.argument("addr", metavar="[ADDR]", default="")
@pass_client
def advertise(client: Client, addr: str) -> None:
    """Change this manager's advertised address.

    Run it on a manager whose host has a new address. ADDR is an address or interface of this host, and defaults to
    its current address. Workers do not need this.
    """
    now = client.post("/pyswarm/swarm/advertise", None, **({"addr": addr} if addr else {}))["Addr"]
    emit(f"The other nodes reach this manager at {now} now.")


@command("leave", "pyswarm swarm leave\npyswarm swarm leave --force    # on a manager")
@click.option("-f", "--force", is_flag=True, help="Force this node to leave the swarm, ignoring warnings")
@pass_client
def leave(client: Client, force: bool) -> None:
    """Leave the swarm."""
    # Without --force, a manager may take 4 s to find out that it must not leave.
    notice_timer = threading.Timer(1.0 if force else 5.0, click.echo, (_LEAVING,), {"err": True})
    notice_timer.daemon = True
    notice_timer.start()
    try:
        answer = client.post("/swarm/leave", **({"force": "1"} if force else {})) or {}
    finally:
        notice_timer.cancel()
    warn(answer)
    emit("Node left the swarm.")


@command(
    "update",
    "pyswarm swarm update --task-history-limit 10\n"
    "pyswarm swarm update --log-driver json-file --log-opt max-size=10m\n"
    "pyswarm swarm update --allow privileged --allow-on device:node.labels.gpu==true --disallow bind",
)
@policy_options
@https_options
@click.option(
    "--autolock",
    is_flag=True,
    default=None,
    help="Lock managers: each needs the unlock key after a restart (true|false)",
)
@click.option("--cert-expiry", type=_DURATION, help="Validity period of node certificates")
@click.option("--dispatcher-heartbeat", type=_DURATION, help="Heartbeat period of nodes")
@click.option(
    "--encrypted", is_flag=True, default=None, help="Encrypt new networks and the routing mesh (true|false)"
)
@external_ca_option
@click.option("--heartbeat-url", metavar="URL", help='The leader calls it each minute ("-": STDIN, "": none)')
@click.option("--ipv6-ports", is_flag=True, default=None, help="Published ports answer over IPv6 too (true|false)")
@large_backup_options
@_log_driver_options
@_raft_options
@saved_logs_option
@click.option("--task-history-limit", type=_INT, help="Finished tasks to keep per slot")
@backup_option(is_new_swarm=False)
@trash_option
@drill_option
@image_check_option
@pass_client
def update(client: Client, **given: Any) -> None:
    """Update the swarm."""
    # Imported here, as the other commands start faster without the swarm's types.
    from pyswarm.cli.commands.notify import heartbeat_url, set_heartbeat

    heartbeat = given["heartbeat_url"] and heartbeat_url(given["heartbeat_url"])
    swarm = client.get("/swarm")
    spec = _settings(swarm["Spec"], given)
    _apply_external_cas(spec, given["external_ca"])
    apply_policy(spec, given)
    apply_https(spec, given_https(given))
    apply_backup_interval(spec, given["volume_backup_every"])
    apply_large_backups(spec, given)
    _apply_log_driver(spec, given["log_driver"], given["log_opt"])
    apply_ipv6_ports(spec, given["ipv6_ports"])
    apply_volume_trash(spec, given["volume_trash"])
    apply_saved_logs(spec, given["saved_logs"])
    apply_drill_interval(spec, given["drill_every"])
    apply_image_check_interval(spec, given["image_check_every"])
    autolock = given["autolock"]
    locks = autolock and not spec["EncryptionConfig"]["AutoLockManagers"]
    if autolock is not None:
        spec["EncryptionConfig"] = {"AutoLockManagers": autolock}
    _apply_encryption(spec, given["encrypted"])
    client.post("/swarm/update", spec, version=str(swarm["Version"]["Index"]))
    if heartbeat is not None:
        set_heartbeat(client, heartbeat)
    emit("Swarm updated.")
    if has_ipv6_ports(spec) != has_ipv6_ports(swarm["Spec"]):
        for line in changed_port_lines(client.listed("services", {}), is_on=has_ipv6_ports(spec)):
            emit(line)
    if given["encrypted"]:
        for line in _remaining_in_clear(client.listed("networks", {}, whole="1")):
            emit(line)
    elif given["encrypted"] is not None:
        emit("Encrypted networks stay encrypted. Other networks and their published ports are in clear.")
    if locks:
        print_unlock_command(client)


def _remaining_in_clear(networks: Iterable[Network]) -> list[str]:
    """Returns the lines that name the swarm's unencrypted networks and say how to replace them; empty if there are
    none.
    """
    clear = [
        network
        for network in networks
        if network["Scope"] == "swarm" and not asks_encryption(network.get("Options") or {})
    ]
    lines = []
    if names := sorted(escaped(network["Name"]) for network in clear if not network.get("Ingress")):
        lines += [
            "\nThese networks remain in clear, as a network's MTU cannot be lowered while it is in use:\n",
            *(f"    {name}" for name in names),
            "\nTo replace one, run the following commands, the second for each of its services:\n",
            "    pyswarm network create -d overlay NEW",
            "    pyswarm service update --network-add NEW --network-rm OLD SERVICE",
            "    pyswarm network rm OLD",
            "\nFor a stack, rename the network in its file and deploy it again.",
        ]
    if ingress := next((escaped(network["Name"]) for network in clear if network.get("Ingress")), ""):
        lines += [
            f"\nThe network {ingress} remains in clear between its tasks, as it is in use. To replace it, remove",
            "the published ports of services that have no network of their own, run the following command, and",
            "publish them again:\n",
            f"    {command_line('pyswarm network rm', ingress)}",
        ]
    return lines
