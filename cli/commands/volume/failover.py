"""The command ``pyswarm volume failover``, which makes a volume continue from its standby, which may lack the
latest writes.
"""

from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.mismatches import mismatch_lines
from pyswarm.cli.shared.output import emit
from pyswarm.cli.shared.units import go_duration
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.volumes.names import split_ref


@command("failover", "pyswarm volume failover data")
@click.argument("ref", metavar="[NODE/]VOLUME")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for the failover")
@pass_client
def failover(client: Client, ref: str, force: bool, detach: bool) -> None:
    """Continue with a volume's standby, which may lack the latest writes."""
    node, name = split_ref(ref)
    if not name:
        raise UsageError("the volume's name is missing")
    path = f"/pyswarm/volumes/{quote(name, safe='')}/failover"
    plan = client.get(path, node=node)
    for line in consequences(plan):
        emit(line)
    if not force and not is_confirmed(client):
        raise CliError("the volume was not failed over")
    if follow(client, client.post(path, node=node, token=plan["Token"]), detach=detach) is not None:
        emit(f"{plan['Source'] if plan.get('Stays') else plan['Target']}/{name}")


def consequences(plan: Any) -> list[str]:
    """Returns the lines that tell the user, before a volume's failover is confirmed, which writes it may lose and
    what else to expect.
    """
    source, target, volumes = plan["Source"], plan["Target"], plan["Volumes"]
    if plan.get("Stays"):
        names = ", ".join(volume["Name"] for volume in volumes)
        return [
            f"{source} continues with {names}, without waiting for {target}.",
            f"If its disk had failed, only {target} has the last writes. It keeps its copy under another name.",
        ]
    lines = [_loss(volume, source, target) for volume in volumes]
    if not all(volume.get("IsCurrent") for volume in volumes):
        lines += _warnings(plan)
    if plan.get("Obstacle"):
        lines.append(f"{plan['Obstacle']}. It will wait until that changes.")
    return lines + mismatch_lines(plan)


def _loss(volume: Any, source: str, target: str) -> str:
    """Returns the text that says whether a volume's copy on ``target`` may lack writes, and which writes."""
    name, age = volume["Name"], go_duration(volume.get("Age", 0) * 10**9)
    if volume.get("IsCurrent"):
        return f"The standby of {name} on {target} has every write."
    if volume.get("IsSynchronous"):
        since = (
            f"those of the last {age}, or more if its disk had failed"
            if "Age" in volume
            else "it is not known how many"
        )
        return (
            f"The standby of {name} on {target} may lack acknowledged writes: {since}. "
            f"If {source} returns, it keeps its copy under another name."
        )
    if "Age" in volume:
        return f"The copy of {name} on {target} is {age} old. Later writes will be missing."
    return f"{target} has a newer copy of {name}. Writes on {source} since then will be missing."


def _warnings(plan: Any) -> Iterator[str]:
    source, volumes = plan["Source"], plan["Volumes"]
    if len(volumes) > 1:
        yield "These volumes fail over together, but their copies may be from different moments."
    if not plan.get("SourceIsUp"):
        yield f"If {source} is only cut off, its task keeps running until it reconnects."
    elif all("Age" in volume and not volume.get("IsSynchronous") for volume in volumes):
        yield f"{source} is not down. A move of the volume would lose nothing."
