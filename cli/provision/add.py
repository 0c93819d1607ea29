"""``pyswarm node add``: installs pyswarm on a host over SSH, and joins the host to the swarm."""

from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import cache

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.provision import health, installation, joining, plan, ports
from pyswarm.cli.provision.checks import (
    advertise_problems,
    config_problems,
    encryption_problems,
    is_encrypted,
    is_newer,
    join_problems,
    ssh_destination,
    unhealthy_manager_addrs,
)
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts, examine, resumable
from pyswarm.cli.provision.metrics_token import TOKEN_FILE, new_token, read_local_token, read_token
from pyswarm.cli.provision.older_hosts import refuse_older_nodes
from pyswarm.cli.provision.projects import print_projects
from pyswarm.cli.provision.release import own_release
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, note, warn
from pyswarm.common.version import VERSION

_ManagerLogin = Callable[[], tuple[SshHost, ServerFacts]]


@command("add", "pyswarm node add root@192.0.2.4\npyswarm node add --role manager admin@192.0.2.5")
@click.argument("destination", metavar="[USER@]HOST[:PORT]")
@click.option(
    "--advertise-addr",
    metavar="ADDR",
    default="",
    help="Address or interface of the host [the address from which it reaches the manager]",
)
@click.option(
    "--metrics-token", is_flag=True, default=None, help="Metrics need a token (true|false) [as on the manager]"
)
@click.option(
    "--role",
    type=click.Choice(["worker", "manager"]),
    default="worker",
    show_default=True,
    help="Role of the node",
)
@pass_client
def add(client: Client, destination: str, advertise_addr: str, metrics_token: bool | None, role: str) -> None:
    """Install a host over SSH, and add it to the swarm.

    The host gets this client's release. A user other than root needs sudo. After an interruption, run the same
    command again.
    """
    with closing(Hosts([destination])) as hosts, ExitStack() as logins:
        swarm = client.get("/swarm")
        _check_manager(client)
        client.host.announce()
        release = own_release()
        (host,) = hosts.all
        hosts.examine()
        hosts.stop_if_failed("nothing was changed")
        facts = hosts.facts[host]
        hosts.fail(host, join_problems(facts, [], client.listed("nodes")))
        hosts.fail(host, advertise_problems(facts, advertise_addr))
        if is_encrypted(swarm):
            hosts.fail(host, encryption_problems(facts))
        hosts.stop_if_failed("nothing was changed")
        replicates = not is_encrypted(swarm) and _has_synchronous_volume(client)
        doctor = health.Doctor()
        manager_login = cache(lambda: _log_in_to_manager(client, logins))

        def enter(host: SshHost) -> None:
            if not facts.is_member:
                installation.prepare(host, facts, release, _metrics_token(client, manager_login, metrics_token))
                doctor.examine(host)
            manager = _manager_for_ports(client, manager_login)
            ports.check_new_node(
                hosts, swarm, client.listed("nodes"), manager, role, advertise_addr, replicates=replicates
            )
            if not joining.has_joined(host):
                joining.join(host, facts, client, role, advertise_addr)
            joining.complete(host, facts, client, role)
            doctor.examine(host, unhealthy_manager_addrs(client.listed("nodes")))
            health.check_overlay(client, host.client.get("/info")["Swarm"]["NodeID"])

        with resumable():
            hosts.attempt(host, enter)
            hosts.stop_if_failed("the node is not ready")
        node_id = host.client.get("/info")["Swarm"]["NodeID"]
    emit(facts.hostname)
    if role == "manager":
        warn(None, plan.manager_count_warnings(client.get("/info")["Swarm"]["Managers"]))
    print_projects(client, note, node_id)
    # The node was added in any case.
    with suppress(CliError):
        if client.get("/pyswarm/rebalance"):
            note("Running tasks stay where they are. 'pyswarm swarm rebalance' evens out the hosts.")


def _check_manager(client: Client) -> None:
    """Raises CliError if the manager advertises a loopback address, which other hosts cannot reach, if its
    pyswarm release is newer than this client, or if any node is older than the previous release. Warns if the
    manager runs the previous release.
    """
    if client.get("/info")["Swarm"]["NodeAddr"].startswith("127."):
        raise CliError("other hosts cannot reach this manager: run 'pyswarm swarm advertise ADDRESS' first")
    release = next(part["Version"] for part in client.get("/version")["Components"] if part["Name"] == "pyswarm")
    if is_newer(release):
        raise CliError(f"the swarm runs pyswarm {release}, and this client is {VERSION}: upgrade the client")
    refuse_older_nodes(client.listed("nodes"))
    if release != VERSION:
        warn(None, [f"the swarm runs pyswarm {release}, and the host gets {VERSION}: run 'pyswarm swarm upgrade'"])


def _has_synchronous_volume(client: Client) -> bool:
    volumes = client.get("/pyswarm/volumes")["Volumes"]
    return any(volume["Pyswarm"].get("Settings", {}).get("IsSynchronous") for volume in volumes)


def _metrics_token(client: Client, login: _ManagerLogin, is_wanted: bool | None) -> str:
    """Returns the token that requests for the new host's Prometheus metrics must present, or "" for none.

    That is the manager's token, unless ``is_wanted`` is False. A new token is made if ``is_wanted`` is True and
    the manager has none. A new token is also made if the manager's cannot be read, as that is safer than none.
    """
    if is_wanted is False:
        return ""
    try:
        return _managers_token(client, login) or (new_token() if is_wanted else "")
    except CliError as exc:
        warn(None, [f"the host gets its own metrics token, in {TOKEN_FILE}, as the manager's is unknown: {exc}"])
        return new_token()


def _managers_token(client: Client, login: _ManagerLogin) -> str:
    """Reads the token that protects the manager's Prometheus metrics, from this machine or over SSH. Returns "" if
    the manager has none. Raises CliError.
    """
    if not client.host.endpoint.is_remote:
        return read_local_token()
    manager, facts = login()
    if problem := next(config_problems(facts), ""):
        raise CliError(problem)
    return read_token(manager, facts)


def _manager_for_ports(client: Client, login: _ManagerLogin) -> SshHost | None:
    """Returns an SSH session to the manager's host, for testing whether the ports between it and a new host are
    open. Returns None if the manager is local or the login fails.

    Without that session, a closed UDP port is found only after the join.
    """
    try:
        return login()[0] if client.host.endpoint.is_remote else None
    except CliError:
        return None


def _log_in_to_manager(client: Client, logins: ExitStack) -> tuple[SshHost, ServerFacts]:
    """Logs in over SSH to the host of the manager that the client talks to. Returns the SSH session, which
    ``logins`` closes, and the facts read from the host, such as its addresses and configuration. Raises CliError.
    """
    node = client.one("nodes", client.get("/info")["Swarm"]["NodeID"])
    endpoint = client.host.endpoint
    destination = endpoint.url if endpoint.url.startswith("ssh://") else ssh_destination(node)
    if not destination:
        raise CliError("its SSH address is not known")
    manager = logins.enter_context(closing(SshHost(destination)))
    manager.log_in()
    facts = examine(manager)
    if facts.node_id != node["ID"]:
        raise CliError(f"{manager.name} is not that manager")
    return manager, facts
