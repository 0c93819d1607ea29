"""Lists a project's data for its page: its volumes and paths, what is set aside, and what is in the trash. Each
item has the command that a user most likely wants for it, and no such command deletes data.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.api.stack_objects import filters_of, listed
from pyswarm.cli.api.volume_names import display_name, largest_first
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.command_lines import command_line, option
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types.replacement import KEPT_INFIX
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.trash_refs import DELETION_ID, trash_ref

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import TrashEntry, Volume


def project_data(request: PageRequest) -> Any:
    """Returns the project's ``Volumes``, ``SetAside`` and ``Trash``, with ``Warnings`` about hosts that have not
    answered. Only an admin sees the trash.
    """
    project = request.params["name"]
    trash: dict[str, Any] = {"Entries": [], "Warnings": []}
    with request.swarm.client() as client:
        listing = client.get("/pyswarm/volumes")
        service_ids = {service["ID"] for service in listed(client, "services", project)}
        hostnames = {node["ID"]: node["Description"]["Hostname"] for node in client.get("/nodes")}
        if rights_of(client).role == "admin":
            trash = client.get("/pyswarm/trash", filters=json.dumps(filters_of(project)))
    volumes = volumes_of_project(project, service_ids, listing["Volumes"])
    return {
        **data_items(project, volumes, trash["Entries"], hostnames),
        "Warnings": sorted({*listing["Warnings"], *trash["Warnings"]}),
    }


def projects_with_data(request: PageRequest) -> Any:
    """Returns the sorted names of the projects that have volumes or, for an admin, data in the trash."""
    with request.swarm.client() as client:
        items = client.get("/pyswarm/volumes")["Volumes"]
        if rights_of(client).role == "admin":
            items += client.get("/pyswarm/trash")["Entries"]
    return sorted({(item.get("Labels") or {}).get(STACK_LABEL, "") for item in items} - {""})


def volumes_of_project(project: str, service_ids: Collection[str], volumes: Sequence[Volume]) -> list[Volume]:
    """Returns the volumes that have the project's label or data of its services, and the data that was set aside
    from them, the largest first.
    """

    def is_own(volume: Volume) -> bool:
        is_used = any(claim["ServiceID"] in service_ids for claim in volume["Pyswarm"]["Claims"])
        return is_used or (volume["Labels"] or {}).get(STACK_LABEL) == project

    names = {volume["Name"] for volume in volumes if is_own(volume)}
    return largest_first(volume for volume in volumes if is_own(volume) or _former_name(volume) in names)


def data_items(
    project: str, volumes: Sequence[Volume], trash: Sequence[TrashEntry], hostnames: Mapping[str, str]
) -> dict[str, list[dict[str, Any]]]:
    """Sorts a project's data into ``Volumes``, ``SetAside`` and ``Trash``, and gives each item a ``Title`` and a
    ``Command``. ``hostnames`` are those of the swarm's nodes, by ID.
    """
    present = [volume for volume in volumes if "SetAside" not in volume["Pyswarm"]]
    titles = {volume["Name"]: display_name(volume, project) for volume in present}
    items: dict[str, list[dict[str, Any]]] = {"Volumes": [], "SetAside": [], "Trash": []}
    for volume in volumes:
        ref = on_host(node_ref(volume["Pyswarm"]["NodeID"], hostnames, {}), volume["Name"])
        name = _former_name(volume) or volume["Name"]
        command = _swap_command(project, volume, present) or command_line("pyswarm volume backup", ref)
        kind = "SetAside" if "SetAside" in volume["Pyswarm"] else "Volumes"
        items[kind].append({**volume, "Title": titles.get(name, name), "Command": command})
    # Only the managers know which volume has taken a deleted one's place. Without one, the option has no effect.
    options = [option("--replace")] if present else []
    for entry in sorted(trash, key=lambda entry: -entry["DiskBytes"]):
        command = command_line("pyswarm volume undelete", *options, *_deletion_refs(entry, trash))
        title = entry.get("DisplayName", "").removeprefix(f"{project}_") or titles.get(entry["Name"])
        items["Trash"].append({**entry, "Title": title or entry["Name"], "Command": command})
    return items


def _deletion_refs(entry: TrashEntry, trash: Sequence[TrashEntry]) -> list[str]:
    """Returns the references to an entry and to those that were deleted with it, which belong together."""
    if short := entry.get("Deletion"):
        return [short]
    deletion = DELETION_ID.match(entry["ID"])
    together = [other for other in trash if other["ID"].startswith(deletion[0])] if deletion else [entry]
    return [trash_ref(other["Name"], other["ID"]) for other in together]


def _former_name(volume: Volume) -> str:
    """Returns the name of the volume from which this data was set aside, or an empty text."""
    return volume["Pyswarm"].get("SetAside", {}).get("Name", "")


def _swap_command(project: str, kept: Volume, present: Sequence[Volume]) -> str:
    """Returns the command that brings back ``kept`` with all other data that the same restore has replaced.
    Returns an empty text for other data, and if the volume that had the data is no longer on that host.
    """
    _, is_replaced, time = kept["Name"].rpartition(KEPT_INFIX)
    places = {(volume["Pyswarm"]["NodeID"], volume["Name"]) for volume in present}
    if not is_replaced or (kept["Pyswarm"]["NodeID"], _former_name(kept)) not in places:
        return ""
    return command_line("pyswarm compose", option("-p", project), "restore", option("--replaced", time))


ROUTES = (
    PageRoute("GET", "/pyswarm/projects/with-data", projects_with_data),
    PageRoute("GET", "/pyswarm/projects/{name}/data", project_data),
)
