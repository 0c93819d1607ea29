"""The command ``pyswarm node failover``, which continues the services of a lost node on other nodes, from copies
of their volumes.
"""

from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.commands.node.loss_plan import fetch_plan, is_complete, plan_lines
from pyswarm.cli.deploy.waiting.watch import wait_until_settled
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError, ReportedError
from pyswarm.cli.shared.messages import advise, conclude, warn_last
from pyswarm.cli.shared.output import emit, emit_lines, fail_with, note, warn
from pyswarm.cli.shared.unread_stores import repeat_last, unread_store_warnings
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.errors import NotFound, UpdateOutOfSequence
from pyswarm.common.text import escaped

#: How many plans are tried. A plan changes when a node goes down or a backup is found, which does not go on for
#: long.
_MAX_PLANS = 5


@command("failover", "pyswarm node failover --dry-run h1\npyswarm node failover h1")
@click.argument("node", metavar="NODE")
@click.option("--dry-run", is_flag=True, help="Only show the plan, also for a node that works")
@click.option("--consistent", is_flag=True, help="Use copies of one moment, even if a standby is newer")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option("-d", "--detach", is_flag=True, help="Print the operation's ID and do not wait")
@pass_client
def failover(client: Client, node: str, dry_run: bool, consistent: bool, force: bool, detach: bool) -> None:
    """Continue the services of a lost node on others, from the newest copy of each volume.

    Volumes that one task writes continue from their newest common backup set, unless that discards a newer
    standby.

    Switch its host off first. What was written after those copies is lost, and caches start empty. The node stays
    in the swarm: if it returns, it keeps that data as VOLUME-unsent. The exit code is 1 if something cannot
    continue.
    """
    query = {"consistent": "1"} if consistent else {}
    if dry_run:
        plan = _plan(client, node, **query)
        emit_lines([*plan_lines(plan), "", escaped(plan["Summary"])])
        warn_last(unread_store_warnings(plan))
        if not is_complete(plan):
            raise ReportedError
        return
    plan, operation = _begin(client, node, query, force=force)
    repeat_last(unread_store_warnings(plan))
    if detach:
        emit(operation["ID"])
    else:
        _wait(client, plan, operation)


def _plan(client: Client, ref: str, **query: str) -> Any:
    """Fetches the managers' plan for continuing the services and volumes of the node ``ref`` on other nodes.
    Retries for a while if no leader answers, as the lost node may have been the leader.
    """
    return read_with_retries(lambda: fetch_plan(client, ref, **query))


def _begin(client: Client, ref: str, query: dict[str, str], *, force: bool) -> tuple[Any, Any]:
    """Shows the plan for continuing a lost node's services on other nodes, and starts that failover. Unless
    ``force`` is set, first asks for confirmation if the failover would move volumes, or start replicas that wait
    for the node. Returns the plan and the API's object for the running failover. Starts over, a few times at most,
    if the plan has changed in the meantime.

    For a node that is not down, nothing is shown: the managers refuse the request if the node is up, and wait a
    limited time for a silent node to count as down.
    """
    for _ in range(_MAX_PLANS):
        plan = _plan(client, ref, **query)
        if plan["IsDown"]:
            emit_lines(plan_lines(plan))
            warn(None, unread_store_warnings(plan))
            if _loses_data(plan) or any(service["Outcome"] == "failover" for service in plan["Services"]):
                _confirm(client, escaped(plan["Hostname"]), force=force)
        try:
            return plan, client.post(f"/pyswarm/nodes/{plan['NodeID']}/failover", token=plan["Token"], **query)
        except DaemonError as exc:
            if exc.code != UpdateOutOfSequence.code:
                raise
            if plan["IsDown"]:
                note("The plan has changed meanwhile.")
    raise CliError("the plan keeps changing: run the command again once 'pyswarm node ls' stays the same")


def _loses_data(plan: Any) -> bool:
    """Returns whether a node's failover plan moves any of its ``Groups`` to another node. A group usually has
    volumes, which continue from copies that may lack the latest writes. A group without volumes, of replicas that
    are tied to the node by their ports, counts too.
    """
    return any(not group["Problem"] for group in plan["Groups"])


def _confirm(client: Client, hostname: str, *, force: bool) -> None:
    emit(f"Switch {hostname} off first: if it is only cut off, its tasks keep running until it reconnects.")
    if not force and not is_confirmed(client):
        raise CliError("nothing was failed over")


def _services_with_volumes_on(client: Client, node_id: str) -> set[str]:
    """Returns the names of the services that still have volumes on a lost node."""
    try:
        return {service["Name"] for service in _plan(client, node_id)["Services"] if service["Volumes"]}
    except DaemonError as exc:
        # The managers know a removed node only as long as it has volumes.
        if exc.code != NotFound.code:
            raise
        return set()


def _wait(client: Client, plan: Any, operation: Any) -> None:
    """Waits until a node's failover has ended, and until each service that it has moved is up, has failed or is
    stuck. Jobs and services that the plan shows as blocked are not waited for. Raises CliError if the failover was
    cancelled or is incomplete, or if an awaited service has failed or cannot start.
    """
    ended = wait_ended(client, operation)
    if ended["State"] == "cancelled":
        raise CliError(f"the failover of {plan['Hostname']} was cancelled: run it again to do the rest")
    stuck = {service["Name"] for service in plan["Services"] if service["Outcome"] == "blocked"}
    if ended["State"] == "failed":
        # The services whose volumes are still to be moved would be waited for in vain.
        stuck |= _services_with_volumes_on(client, plan["NodeID"])
    errors = wait_until_settled(client, [name for name in ended.get("Result", "").split() if name not in stuck])
    if ended["State"] == "failed":
        errors.append(f"Error: the failover of {plan['Hostname']} is incomplete: {ended['Error']}")
    fail_with(errors)
    if ended.get("Result"):
        conclude(f"The services of {escaped(plan['Hostname'])} run on other nodes.")
    elif _loses_data(plan):
        conclude(f"The data of {escaped(plan['Hostname'])} is on other nodes.")
    else:
        conclude("There was nothing to fail over.")
    if any(service["Volumes"] for service in plan["Services"]):
        advise(f"Their last writes may be only on {plan['Hostname']}. Once it is back, run: pyswarm status")
