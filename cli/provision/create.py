"""``pyswarm swarm create``: installs pyswarm on hosts over SSH, and forms a new swarm of them.

The rules:

1. All hosts are checked before any is changed, so that one run names the problems of all hosts.
2. The hosts are installed in parallel, and the ports between them are tried before any host joins.
3. The hosts join one at a time, and the first hosts become the managers.
4. No progress is stored. A repeated command finds the swarm that it has begun, and continues unless its options
   contradict that swarm's settings.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from contextlib import closing
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Any

import click
import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.context_store import (
    StoredContext,
    all_contexts,
    check_context_name,
    create_context,
    store_swarm,
)
from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.backup.store import print_key_to_terminal
from pyswarm.cli.commands.context import known_swarm, switch_to
from pyswarm.cli.commands.notify import add_target, given_url, print_receivers
from pyswarm.cli.parsing.base import ParsedType, command
from pyswarm.cli.provision import health, installation, joining, plan, ports
from pyswarm.cli.provision.checks import (
    advertise_problems,
    config_problems,
    encryption_problems,
    is_encrypted,
    is_resumable,
    join_problems,
)
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts, report, resumable
from pyswarm.cli.provision.metrics_token import TOKEN_FILE, new_token, read_token
from pyswarm.cli.provision.older_hosts import refuse_older_nodes
from pyswarm.cli.provision.projects import print_projects
from pyswarm.cli.provision.release import Release, own_release
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.cli.shared.units import parse_uint
from pyswarm.cli.specs.backups import backup_option, interval_text, swarm_interval_s
from pyswarm.cli.specs.https import ACME_ADVICE, given_https, https_of, https_options
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.https_settings import check_https
from pyswarm.common.types import HttpsSettings

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Swarm, SwarmInfo

_LEADER_TIMEOUT_S = 30.0
_NOTIFY_TARGET = "default"
_SCAN_TIMEOUT_S = 3
_POOLS = ParsedType(
    "cidr", lambda text: [str(IPv4Network(part.strip(), strict=False)) for part in text.split(",")]
)


@command(
    "create",
    "pyswarm swarm create root@192.0.2.1 root@192.0.2.2 root@192.0.2.3 --acme-email admin@example.org\n"
    "pyswarm swarm create --name lab --encrypted=false --advertise-addr eth1 admin@192.0.2.1:2222\n"
    "pyswarm swarm create --move-in --dry-run root@192.0.2.1 root@192.0.2.2",
)
@click.argument("destinations", metavar="[USER@]HOST[:PORT]...", nargs=-1, required=True)
@click.option(
    "--advertise-addr",
    metavar="ADDR",
    default="",
    help="Address or interface of the first host; the others advertise the address from which they reach it",
)
@click.option(
    "--default-addr-pool", multiple=True, type=_POOLS, metavar="CIDR", help="Pool of subnets [10.0.0.0/8]"
)
@click.option("--dry-run", is_flag=True, help="With --move-in: only check, and show the plan")
@click.option("--encrypted", is_flag=True, default=None, help="Encrypt all networks (true|false) [true]")
@https_options
@click.option(
    "--managers", type=ParsedType("uint", parse_uint), help="Number of managers [1; 3 from 3 hosts; 5 from 7]"
)
@click.option("--metrics-token", is_flag=True, default=None, help="Metrics need a token (true|false) [true]")
@click.option("--move-in", "takeover", is_flag=True, help="Take over the Docker Swarm that runs on these hosts")
@click.option("--name", default="", help="Name of the new context [swarm-HOSTNAME]")
@click.option("--notify", metavar="URL", help='Where problems are sent, as for "notify add" ("-": STDIN)')
@backup_option(is_new_swarm=True)
@click.option("-y", "--yes", is_flag=True, help="Do not ask before --move-in")
def create(destinations: tuple[str, ...], **given: Any) -> None:
    """Install hosts over SSH, and create a swarm of them.

    The hosts get this client's release. Users other than root need sudo. The first hosts become managers, and the
    swarm becomes the current context. After an interruption, run the same command again.

    With --move-in, name all hosts of a running Docker Swarm. Its services, secrets, configs, networks and data
    move into the new swarm, and its nodes keep their roles and addresses. 'pyswarm swarm move-in undo' goes back.
    """
    _check_takeover_options(given)
    options = plan.ProvisionOptions(
        advertise_addr=given["advertise_addr"],
        addr_pools=[pool for pools in given["default_addr_pool"] for pool in pools],
        encrypted=given["encrypted"],
        https=given_https(given),
        managers=plan.manager_count(len(destinations)) if given["managers"] is None else given["managers"],
        metrics_token=given["metrics_token"],
        volume_backup_every_s=given["volume_backup_every"],
    )
    if not 1 <= options.managers <= len(destinations):
        raise UsageError(f"--managers must be from 1 to the number of hosts, {len(destinations)}")
    try:
        check_https(msgspec.convert(options.https, HttpsSettings))
    except InvalidArgument as exc:
        raise CliError(str(exc)) from None
    if given["name"]:
        check_context_name(given["name"])
    notify_url = "" if given["notify"] is None else given_url(_NOTIFY_TARGET, given["notify"])
    release = own_release()
    with closing(Hosts(destinations)) as hosts:
        if given["takeover"]:
            _take_over(hosts, options, given, release, notify_url)
            return
        first = _check_hosts(hosts, options)
        name = _context_name(given["name"], first, hosts.facts[first])
        token = "" if options.metrics_token is False else _metrics_token(first, hosts.facts[first])
        doctor = health.Doctor()

        def prepare(host: SshHost) -> None:
            installation.prepare(host, hosts.facts[host], release, token)
            doctor.examine(host)

        with resumable():
            hosts.in_parallel([host for host in hosts.all if not hosts.facts[host].is_member], prepare)
            hosts.stop_if_failed("the swarm was not formed")
            _form_swarm(hosts, first, options)
            _use_context(name, first.url)
            # Only now can doctor check the paths to the managers.
            hosts.in_parallel(hosts.all, doctor.examine)
            hosts.stop_if_failed("the swarm does not work yet")
            health.check_overlay(first.client)
            if notify_url:
                add_target(first.client, _NOTIFY_TARGET, notify_url)
        _print_summary(first.client, bool(token))
        print_projects(first.client, emit)


def _check_takeover_options(given: Mapping[str, Any]) -> None:
    """Raises UsageError for options that need ``--move-in``, or that a Docker Swarm has decided already."""
    for key in ("dry_run", "yes"):
        if given[key] and not given["takeover"]:
            raise UsageError(f"--{key.replace('_', '-')} needs --move-in")
    for key in ("advertise_addr", "default_addr_pool", "managers"):
        if given["takeover"] and given[key] not in (None, "", ()):
            raise UsageError(f"--{key.replace('_', '-')} cannot be given with --move-in: Docker Swarm's is kept")


def _take_over(
    hosts: Hosts, options: plan.ProvisionOptions, given: Mapping[str, Any], release: Release, notify_url: str
) -> None:
    """Checks the Docker Swarm of the hosts, and takes it over unless that is a dry run."""
    # Imported here, as it loads the managers' checks of specs.
    from pyswarm.cli.provision.takeover.commands import Takeover

    hosts.examine()
    takeover = Takeover(hosts, plan.swarm_settings(options), is_confirmed=given["yes"])
    first = takeover.first
    name = _context_name(given["name"], first, hosts.facts[first])
    if given["dry_run"]:
        takeover.end_dry_run()
        return
    takeover.ask()
    token = "" if options.metrics_token is False else _metrics_token(first, hosts.facts[first])
    if not takeover.is_prepared:
        with resumable():
            hosts.in_parallel(
                hosts.all, lambda host: installation.prepare(host, hosts.facts[host], release, token)
            )
            hosts.stop_if_failed("Docker Swarm was not changed")
    takeover.switch(on_started=lambda: _use_context(name, first.url))
    if notify_url:
        with resumable():
            add_target(first.client, _NOTIFY_TARGET, notify_url)
    _print_summary(first.client, bool(token))
    print_projects(first.client, emit)
    takeover.print_next_steps(name)


def _check_hosts(hosts: Hosts, options: plan.ProvisionOptions) -> SshHost:
    """Logs in to all hosts over SSH and checks them, and returns the host that is or becomes the swarm's first
    manager.

    Raises CliError unless all hosts can be in the swarm.
    """
    hosts.examine()
    first, swarm, nodes = _resumed_swarm(hosts) or (hosts.all[0], {}, [])
    refuse_older_nodes(nodes, hosts.facts.values())
    encrypted = is_encrypted(swarm) if swarm else options.encrypted is not False
    examined = list(hosts.facts.values())
    for position, (host, facts) in enumerate(hosts.facts.items()):
        hosts.fail(host, join_problems(facts, examined[:position], nodes))
        if encrypted:
            hosts.fail(host, encryption_problems(facts))
        if host is first:
            hosts.fail(host, advertise_problems(facts, options.advertise_addr))
    if swarm and not any(config_problems(hosts.facts[first])):
        hosts.fail(first, plan.resume_problems(options, swarm, hosts.facts[first]))
    hosts.stop_if_failed("nothing was changed")
    return first


def _resumed_swarm(hosts: Hosts) -> tuple[SshHost, Swarm, list[Node]] | None:
    """Returns a manager's host, the swarm and its nodes if an earlier ``swarm create``, usually an interrupted
    one, has made a swarm whose nodes are all among these hosts. Returns None otherwise.

    Raises CliError, for example if a manager's swarm does not answer.
    """
    for host, facts in hosts.facts.items():
        if facts.swarm.get("ControlAvailable"):
            swarm, nodes = _swarm_of(host)
            if is_resumable(swarm, nodes, list(hosts.facts.values())):
                return host, swarm, nodes
    if any(facts.is_member for facts in hosts.facts.values()):
        # The hosts that could not be examined may be the rest of that swarm. Stop here, so that the user is not
        # told to leave it.
        hosts.stop_if_failed("nothing was changed")
    return None


def _swarm_of(manager: SshHost) -> tuple[Swarm, list[Node]]:
    """Returns the swarm of a manager, and its nodes. Raises CliError if the swarm does not answer in time.

    It waits for a leader, as an interrupted ``swarm create`` may just have started a manager.
    """

    def problem() -> str:
        manager.client.get("/swarm")
        return ""

    if reason := health.wait_while(problem, _LEADER_TIMEOUT_S):
        raise CliError(f"nothing was changed, because {manager.name} is in a swarm that fails: {reason}")
    return manager.client.get("/swarm"), manager.client.listed("nodes")


def _context_name(wanted: str, first: SshHost, facts: ServerFacts) -> str:
    """Returns the name of the CLI context (as in ``docker context``) for the new swarm: ``wanted``, or else a
    default. Raises CliError if a context called ``wanted`` exists for another URL than that of the host ``first``.
    """
    existing = _context_urls()
    if wanted and existing.get(wanted, first.url) != first.url:
        raise CliError(f'context "{wanted}" already exists, for {existing[wanted]}: choose another --name')
    return wanted or plan.context_name(facts.hostname, first.url, existing)


def _context_urls() -> dict[str, str]:
    return {context.endpoint.context: context.endpoint.url for context in all_contexts()[0]}


def _metrics_token(first: SshHost, facts: ServerFacts) -> str:
    """Returns the token that is to protect the Prometheus metrics of all hosts: the first host's token, or else a
    new one.

    If the first host is in the swarm already and has no token, the result is empty, so the swarm stays without
    one.
    """
    return read_token(first, facts) or ("" if facts.is_member else new_token())


def _form_swarm(hosts: Hosts, first: SshHost, options: plan.ProvisionOptions) -> None:
    """Tests that the needed ports between the hosts are open, creates the swarm on the host ``first``, and joins
    the other hosts to it.

    They join one at a time, as each new manager changes the quorum.
    """
    managers = plan.choose_managers(list(hosts.facts.values()), options.managers)
    addr = "" if hosts.facts[first].is_member else _first_addr(hosts, first, options)
    ports.check_new_swarm(hosts, first, addr, managers, encrypted=options.encrypted is not False)

    def enter(host: SshHost) -> None:
        facts, role = hosts.facts[host], "manager" if host.name in managers else "worker"
        if not joining.has_joined(host):
            if host is first:
                _init(first, addr, options)
            else:
                joining.join(host, facts, first.client, role)
        joining.complete(host, facts, first.client, role)

    for host in sorted(hosts.all, key=lambda host: host is not first):
        hosts.attempt(host, enter)
        hosts.stop_if_failed("the swarm is not complete")


def _first_addr(hosts: Hosts, first: SshHost, options: plan.ProvisionOptions) -> str:
    return options.advertise_addr or hosts.facts[first].configured_addr or _best_addr(hosts, first)


def _init(first: SshHost, addr: str, options: plan.ProvisionOptions) -> None:
    report(first, f"creating the swarm, at {addr}")
    first.client.post("/swarm/init", plan.init_request(options, addr))


def _best_addr(hosts: Hosts, first: SshHost) -> str:
    """Returns the address that the first host should advertise, after trying which of its addresses the other
    hosts reach.
    """
    others = [host for host in hosts.all if host is not first]
    addrs = plan.own_addrs(hosts.facts[first], [hosts.facts[host] for host in others])
    reached = set(addrs) if others else set()
    for host in others:
        if len(addrs) > 1 and reached:
            reached = _reached_addrs(host, hosts.facts[first], sorted(reached))
    return plan.choose_advertise_addr(addrs, reached)


def _reached_addrs(host: SshHost, first: ServerFacts, addrs: Sequence[str]) -> set[str]:
    """Returns the addresses among ``addrs`` at which ``host`` reaches the SSH server of the first host.

    The host key proves that it is that server, as private networks of different providers use the same addresses.
    """
    # ssh-keyscan connects once for each type of key, and all types at once would exceed a firewall's limit.
    for key_type in ("ed25519", "ecdsa", "rsa"):
        scan = f"ssh-keyscan -t {key_type} -T {_SCAN_TIMEOUT_S} -p {first.ssh_port} {shlex.join(addrs)}"
        if reached := plan.addrs_with_key(host.run(f"{scan} 2>/dev/null").lines, first.host_keys):
            return reached
    return set()


def _use_context(name: str, url: str) -> None:
    """Creates the CLI context ``name`` (as in ``docker context``) for the swarm at ``url`` unless it exists, and
    makes it the current context.
    """
    endpoint = DaemonEndpoint(url, context=name)
    # This uses a new connection without sudo, because later commands connect in that way.
    with closing(DaemonHost(endpoint)) as host:
        swarm = known_swarm(Client(host))
    if name not in _context_urls():
        create_context(StoredContext(endpoint))
    store_swarm(endpoint, swarm)
    switch_to(name)


def _print_summary(manager: Client, has_token: bool) -> None:
    swarm: SwarmInfo = manager.get("/info")["Swarm"]
    emit(f"The swarm is ready. Nodes: {swarm['Nodes']}, managers: {swarm['Managers']}.")
    emit(f"Traffic between containers is {'encrypted' if is_encrypted(swarm['Cluster']) else 'not encrypted'}.")
    if every_s := swarm_interval_s(swarm["Cluster"]["Spec"]):
        emit(f"Volumes are backed up every {interval_text(every_s)}.")
    https = https_of(swarm["Cluster"]["Spec"])
    if https.get("AcmeEmail"):
        issuer = https.get("AcmeDirectory") or "Let's Encrypt"
        emit(f"Public domains get their certificates from {issuer}.")
    else:
        emit(f"Domains get their certificates from the swarm's own CA; {ACME_ADVICE}.")
    if has_token:
        emit(f"Metrics need the token in {TOKEN_FILE} on the hosts.")
    print_receivers(manager)
    emit("")
    print_key_to_terminal(manager)
    warn(None, plan.manager_count_warnings(swarm["Managers"]))
