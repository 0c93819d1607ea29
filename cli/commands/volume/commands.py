"""``pyswarm volume ls``, ``inspect``, ``update`` and ``adopt``, for the volumes of all nodes.

``NODE/NAME`` selects a volume if several nodes have one of that name. ``NODE:/PATH`` names a host path that a
Compose project writes to.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import host_ref, volume_ref
from pyswarm.cli.commands.volume.undelete import list_deleted
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.parsing.spellings import BOOLEAN_TEXT, DURATION_TEXT
from pyswarm.cli.shared.errors import DaemonError, UsageError
from pyswarm.cli.shared.messages import inform
from pyswarm.cli.shared.output import Row, emit, list_rows, natural, parse_filters, warn
from pyswarm.cli.shared.output import inspect as print_inspected
from pyswarm.cli.shared.units import ago, go_duration, human_bytes, parse_time
from pyswarm.cli.specs.backups import writable_paths
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, decode_paths, normalized
from pyswarm.common.volumes.names import split_ref
from pyswarm.common.volumes.removal_messages import name_taken_by_other
from pyswarm.common.volumes.settings import SETTINGS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume

_COLUMNS = {
    "Driver": "DRIVER", "Name": "VOLUME NAME", "Node": "NODE", "UsedBy": "USED BY", "Scope": "SCOPE",
    "Mountpoint": "MOUNTPOINT", "Labels": "LABELS", "Size": "USED / SIZE", "LastBackup": "LAST BACKUP",
    "Standby": "STANDBY", "Copy": "COPY ELSEWHERE",
}  # fmt: skip
_DEFAULT = ("Driver", "Name", "Node", "UsedBy", "Size", "LastBackup", "Standby", "Copy")


def _fetch_volumes(client: Client, **query: str) -> list[Volume]:
    """Fetches the volumes that match the query, and prints the answer's warnings, such as those about nodes that
    did not answer.
    """
    answer = client.get("/pyswarm/volumes", **query)
    warn(answer)
    return list(answer["Volumes"])


def _used_by(volume: Volume) -> str:
    """Returns the USED BY cell of a volume: the services' replicas that keep data in it, such as ``db.1``, or else
    the number of containers that use it; empty if nothing does.
    """
    extra = volume["Pyswarm"]
    claims = [
        f"{claim['ServiceName']}.{claim['Slot']}" if claim["Slot"] else claim["ServiceName"]
        for claim in extra["Claims"]
    ]
    if claims:
        return ", ".join(sorted(claims, key=natural))
    containers = len(extra["UsedBy"])
    if not containers:
        return ""
    return f"{containers} {'containers' if containers > 1 else 'container'}"


def _size(volume: Volume) -> str:
    """Returns the cell ``USED / SIZE`` of a volume; empty for a volume that has no fixed size."""
    usage = volume["Pyswarm"].get("Usage", {})
    if "SizeBytes" not in usage:
        return ""
    return (
        f"{human_bytes(usage['UsedBytes']) if 'UsedBytes' in usage else '?'} / {human_bytes(usage['SizeBytes'])}"
    )


def _last_backup(volume: Volume) -> str:
    """Returns the LAST BACKUP cell of a volume: how long ago its data was last known to equal a backup, marked as
    overdue after twice the interval of its scheduled backups. Without a backup, the cell is "none yet" if backups
    are scheduled, and otherwise empty.
    """
    made_at, now = volume["Pyswarm"].get("LastBackupAt"), datetime.now(UTC)
    every_s = volume["Pyswarm"].get("Protection", {}).get("BackupEvery", 0)
    if made_at is None:
        return "none yet" if every_s else ""
    is_overdue = every_s and (now - parse_time(made_at)).total_seconds() > 2 * every_s
    return ago(made_at, now) + (" (overdue)" if is_overdue else "")


def _standby(volume: Volume) -> str:
    """Returns the STANDBY cell of a volume: the standby's host and age, or its host and replication state if it is
    synchronous. Without an age or a state, the cell is "pending" if a standby is wanted, and otherwise empty.
    """
    standby = volume["Pyswarm"].get("Standby", {})
    if state := standby.get("State"):
        left = f", {human_bytes(size)} left" if (size := standby.get("OutOfSyncBytes")) else ""
        return f"{standby.get('Hostname', '')} (sync, {state}{left})".lstrip()
    if "Age" not in standby:
        return "pending" if standby.get("IsWanted") else ""
    return f"{standby['Hostname']} ({go_duration(standby['Age'] * 10**9)} old)"


def _copies_elsewhere(volume: Volume) -> str:
    """Returns the COPY ELSEWHERE cell of a volume: the kinds of its copies that would survive the loss of its
    host, such as ``backup, standby``. It is empty if the swarm reports nothing about the volume's copies.
    """
    if (protection := volume["Pyswarm"].get("Protection")) is None:
        return ""
    return ", ".join(protection.get("Copies", ())) or ("none" if protection.get("Problem") else "pending")


def _note_host_paths(client: Client) -> None:
    """Prints a notice for each host path that a service mounts writable and that may hold data, which sockets and
    system paths such as ``/proc`` do not. Paths that the service's label lists among those that the swarm manages
    like volumes get no notice.

    The swarm does not copy the other paths to another host, and ``volume ls`` does not list them, but users look
    there for data without a copy.
    """
    with suppress(DaemonError):
        for service in client.listed("services", {}):
            kept = decode_paths((service["Spec"].get("Labels") or {}).get(PATHS_LABEL, ""))
            for path in writable_paths(service["Spec"]):
                if normalized(path) in kept:
                    continue
                what = f"the host path {path} of service {service['Spec']['Name']} has no copy on another host"
                inform([f"NOTICE: {what}"])


@command(
    "ls",
    "pyswarm volume ls\npyswarm volume ls --filter node=h2 --filter dangling=true -q\npyswarm volume ls --deleted",
    help="List volumes of all nodes.",
)
@click.option(
    "-f", "--filter", "filters", multiple=True, help="Filter by driver, label, name, dangling, node or service"
)
@click.option("--deleted", is_flag=True, help="List the deleted volumes in the trash instead")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display NODE/NAME")
@pass_client
@may_be_stale
def ls(client: Client, filters: tuple[str, ...], deleted: bool, form: str | None, quiet: bool) -> None:
    """List the volumes, sorted by node and name."""
    wanted = parse_filters(filters)
    query = {"filters": json.dumps(wanted)} if wanted else {}
    if deleted:
        list_deleted(client, query, form, quiet=quiet)
        return
    found = _fetch_volumes(client, **query)
    found.sort(key=lambda v: (natural(v["Pyswarm"]["Hostname"]), natural(v["Name"])))
    if quiet:
        for volume in found:
            emit(volume_ref(volume))
        return
    warn({"Warnings": [problem for v in found if (problem := v["Pyswarm"].get("Usage", {}).get("Problem"))]})
    taken = [v for v in found if v["Pyswarm"].get("NameTaken")]
    warn(None, [name_taken_by_other(v["Name"], host_ref(v)) for v in taken])
    warn({"Warnings": [text for v in found for text in v["Pyswarm"].get("Standby", {}).get("Warnings", ())]})
    rows: list[Row] = [
        {
            "Driver": volume["Driver"],
            "Name": volume["Name"],
            "Node": volume["Pyswarm"]["Hostname"],
            "Size": _size(volume),
            "LastBackup": _last_backup(volume),
            "UsedBy": _used_by(volume),
            "Standby": _standby(volume),
            "Copy": _copies_elsewhere(volume),
            "Scope": volume["Scope"],
            "Mountpoint": volume["Mountpoint"],
            "Labels": ",".join(f"{k}={v}" for k, v in sorted((volume["Labels"] or {}).items())),
        }
        for volume in found
    ]
    list_rows(rows, _COLUMNS, form, _DEFAULT)
    if not form and not filters:
        _note_host_paths(client)


@command(
    "inspect",
    "pyswarm volume inspect data\npyswarm volume inspect --format '{{.Mountpoint}}' h2/data",
    help="Display detailed information on one or more volumes, of every node that has one of that name.",
)
@click.argument("refs", metavar="[NODE/]VOLUME [[NODE/]VOLUME...]", nargs=-1, required=True)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@pass_client
def inspect(client: Client, refs: tuple[str, ...], form: str | None) -> None:
    """Print the volumes with the given names."""
    matches: list[tuple[str, Volume | None]] = []
    for ref in refs:
        node, name = split_ref(ref)
        found = _fetch_volumes(client, node=node, name=name) if name else []
        matches += [(ref, volume) for volume in found] or [(ref, None)]
    volumes = {f"{number} {ref}": (ref, volume) for number, (ref, volume) in enumerate(matches)}

    def get(key: str) -> Volume:
        ref, volume = volumes[key]
        if volume is None:
            raise DaemonError(404, f"get {ref}: no such volume")
        return volume

    print_inspected(list(volumes), get, form, None)


def _with_setting_flags(function: Callable[..., None]) -> Callable[..., None]:
    types = {"DURATION": DURATION_TEXT, "true|false": BOOLEAN_TEXT}
    for setting in reversed(SETTINGS):
        function = click.option(
            f"--{setting.name}", type=types.get(setting.metavar), metavar=setting.metavar, help=setting.help
        )(function)
    return function


@command("update", "pyswarm volume update data --size 20G")
@click.argument("ref", metavar="[NODE/]VOLUME")
@_with_setting_flags
@click.option("-d", "--detach", is_flag=True, help="Do not wait for a conversion or a synchronous standby")
@pass_client
def update(client: Client, ref: str, detach: bool, **flags: str | None) -> None:
    """Change the size or other settings of a volume.

    A volume grows while it is in use. To give a plain volume a size, its tasks are stopped while it is copied. A
    synchronous standby restarts them once, and the command waits until it is current.
    """
    node, name = split_ref(ref)
    settings = {flag.replace("_", "-"): text for flag, text in flags.items() if text is not None}
    if not name or not settings:
        raise UsageError("a volume and a setting are needed, as in 'pyswarm volume update data --size 20G'")
    answer = client.post(f"/pyswarm/volumes/{quote(name, safe='')}/update", settings, node=node)
    warn(answer)
    if answer["Operation"] is None or follow(client, answer["Operation"], detach=detach) is not None:
        emit(ref)


@command("adopt", "pyswarm volume adopt h3/data db.1\npyswarm volume adopt h2/shop_data")
@click.argument("ref", metavar="[NODE/]VOLUME")
@click.argument("slot", metavar="[SERVICE[.SLOT]]", default="")
@pass_client
def adopt(client: Client, ref: str, slot: str) -> None:
    """Make a slot use another node's copy of its volume, as listed by 'service why'.

    The slot's task restarts on that node, and uses that node's copies of all its volumes. No data is copied or
    deleted.

    Without a service, the volume takes the place of the missing one of its name, or is chosen among several that
    no service has used. One that was made for an image's VOLUME returns to its service, or goes to the SERVICE
    that is about to replace it. For a path whose symbolic link has changed, this accepts the link's new target.
    """
    node, name = split_ref(ref)
    if not name:
        raise UsageError("a volume is needed, as in 'pyswarm volume adopt h3/data db.1'")
    warn(client.post(f"/pyswarm/volumes/{quote(name, safe='')}/adopt", None, node=node, slot=slot))
    emit(ref)
