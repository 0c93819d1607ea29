"""Points image tags at the images that a project has last run, on the hosts where Docker Compose could continue it
after ``compose down``. ``tags.py`` decides which tags change.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, take_snapshot
from pyswarm.cli.deploy.history.record import deployments
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_out.tags import HostImage, LastImage, ReturnHost, TagAction, TagChange, plan_tags
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import emit_lines, note, truncated_id, warn
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.tasks.progress.images import push_progress
from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.docker.foreign import foreign_container
from pyswarm.common.docker.image import repository_of, with_tag, without_moved_in_suffix
from pyswarm.common.docker.labels import IMAGE_LABEL, ONE_OFF_LABEL
from pyswarm.common.ids import new_id
from pyswarm.common.text import abridged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task


def leave_last_images(client: Client, project: str, service_ids: Collection[str], origin_id: str) -> None:
    """Points the services' image tags at the images that they last ran, on the hosts where Docker Compose could
    continue: those with data of the project, or else ``origin_id``.

    It warns of the tags that it must keep or fails to change, and of a host that does not answer. Call it as an
    admin, while the services exist. ``origin_id`` is the node on which Docker Compose ran the project before the
    swarm took it over, or empty.
    """
    try:
        changes = _plan(client, project, service_ids, origin_id)
    except DaemonError as exc:
        warn(None, [f"Docker Compose may find earlier images of {project} than those that last ran: {exc}"])
        return
    for change in changes:
        if problem := _apply(client, change):
            warn(None, [_warning(change, problem)])


def _plan(client: Client, project: str, service_ids: Collection[str], origin_id: str) -> list[TagChange]:
    """Returns what to do with the image tags that do not point at the images that their services last ran, on the
    hosts that have data of the project, or else on the node ``origin_id``. Hosts that list no images are left out
    with a warning. Services whose last image cannot be identified are left out too.
    """
    snapshot = take_snapshot(client, project)
    node_ids = _data_node_ids(client, snapshot) or {origin_id}
    if node_ids == {""}:
        return []
    images = [
        HostImage(
            node_id=listed["Pyswarm"]["NodeID"],
            id=listed["Id"],
            key=listed["Pyswarm"]["Key"],
            tags=tuple(map(with_tag, listed["RepoTags"])),
            digests=tuple(map(with_tag, listed["RepoDigests"])),
            created_s=listed["Created"],
        )
        for listed in client.get("/pyswarm/images")["Images"]
    ]
    # A host that has not answered lists no images.
    answering_ids = sorted(node_ids & {image.node_id for image in images})
    for node_id in sorted(node_ids.intersection(snapshot.nodes).difference(answering_ids)):
        hostname = snapshot.nodes[node_id]["Description"]["Hostname"]
        problem = f"the image tags of {project} on {hostname} were not checked, as that host has listed no images"
        warn(None, [f"{problem}; Docker Compose may find earlier images there than those that last ran"])
    if not answering_ids:
        return []
    last_images: dict[str, LastImage] = {}
    for task in _last_tasks(snapshot, service_ids):
        if (last := _last_image(client, project, snapshot, task, images)) is not None:
            last_images[last.tag] = last
    hosts = [
        ReturnHost(
            node_id=node_id,
            hostname=snapshot.nodes[node_id]["Description"]["Hostname"],
            images=[image for image in images if image.node_id == node_id],
            tag_users=_tag_users(NodeEngine(client, node_id), project),
        )
        for node_id in answering_ids
    ]
    return plan_tags(list(last_images.values()), hosts, has_moved_in=bool(origin_id))


def _data_node_ids(client: Client, snapshot: ProjectSnapshot) -> set[str]:
    """Returns the IDs of the nodes on which the project keeps data. Global services do not count, as they have
    data on all nodes.
    """
    service_ids = {
        service["ID"] for service in snapshot.services.values() if "Global" not in service["Spec"]["Mode"]
    }
    node_ids = set()
    for volume in client.get("/pyswarm/volumes")["Volumes"]:
        if any(claim["ServiceID"] in service_ids for claim in volume["Pyswarm"]["Claims"]):
            node_ids.add(volume["Pyswarm"]["NodeID"])
    return node_ids


def _last_tasks(snapshot: ProjectSnapshot, service_ids: Collection[str]) -> list[Task]:
    """Returns the newest task that has got a container for each of these services, sorted from the oldest to the
    newest. The one-off services of ``compose run`` are left out.

    A task of the service's present spec is preferred, because the task of an update that was rolled back is newer
    than the tasks that went on running.
    """
    found = []
    for service in snapshot.services.values():
        if service["ID"] not in service_ids or ONE_OFF_LABEL in service["Spec"]["Labels"]:
            continue
        tasks = [task for task in snapshot.tasks_of(service) if _container_id(task)]
        current = [task for task in tasks if task["ID"] in snapshot.up_to_date]
        candidates = current or tasks
        if candidates:
            found.append(candidates[-1])
    return sorted(found, key=lambda task: parse_time(task["CreatedAt"]))


def _container_id(task: Task) -> str:
    return task["Status"].get("ContainerStatus", {}).get("ContainerID", "")


def _last_image(
    client: Client, project: str, snapshot: ProjectSnapshot, task: Task, images: Sequence[HostImage]
) -> LastImage | None:
    """Returns the image that a task has run: its tag, and the key that identifies its content on all hosts.

    Returns None if the image cannot be found or identified among the hosts' ``images``, or if the Compose file
    itself names a digest.
    """
    name, _, digest = task["Spec"]["ContainerSpec"]["Image"].partition("@")
    services = (service for service in snapshot.services.values() if service["ID"] == task["ServiceID"])
    if "@" in next(services)["Spec"]["Labels"].get(IMAGE_LABEL, ""):
        return None
    tag = without_moved_in_suffix(with_tag(name))
    pinned = f"{repository_of(name)}@{digest}" if digest else ""
    found = [image for image in images if pinned in image.digests]
    if not found and not snapshot.is_lost(task):
        image_id = _image_id_of(NodeEngine(client, task["NodeID"]), _container_id(task))
        found = [image for image in images if (image.node_id, image.id) == (task["NodeID"], image_id)]
    if not found and not pinned:
        # The task's container is gone. The swarm runs the newest image of a name.
        found = sorted(
            (image for image in images if with_tag(name) in image.tags), key=lambda image: -image.created_s
        )
    if not found or not found[0].key:
        return None
    others = [image for image in images if tag in image.tags and image.key != found[0].key]
    # A registry decides what the next "up" makes of a tag that has a digest.
    has_pending_update = not pinned and _is_any_undeployed(client, project, others)
    return LastImage(tag, found[0].key, pinned, has_pending_update)


def _image_id_of(engine: NodeEngine, container_id: str) -> str:
    """Returns the ID of a container's image, or "" if the container is gone."""
    try:
        return str(engine.get(f"/containers/{container_id}/json")["Image"])
    except DaemonError as exc:
        if exc.status != HTTPStatus.NOT_FOUND:
            raise
        return ""


def _is_any_undeployed(client: Client, project: str, images: Sequence[HostImage]) -> bool:
    """Returns whether one of the images was built or tagged after the project's last deployment.

    If the managers have recorded no deployment of the project, every image counts.
    """
    if not images:
        return False
    history = deployments(client, project)
    if not history:
        return True  # Nothing says that the project has ever had these images.
    deployed_at = parse_time(history[-1]["CreatedAt"])
    for image in images:
        shown = NodeEngine(client, image.node_id).get(f"/images/{image.id}/json")
        times = (shown.get("Created"), (shown.get("Metadata") or {}).get("LastTagTime"))
        if any(parse_time(text) > deployed_at for text in times if text):
            return True
    return False


def _tag_users(engine: NodeEngine, project: str) -> dict[str, list[str]]:
    """Returns the names of a host's containers that are neither tasks nor the project's, by the tag that each was
    made from.
    """
    users: dict[str, list[str]] = {}
    for listed in engine.get("/containers/json", all="1"):
        container = foreign_container(listed)
        if container is None or container.project == project:
            continue
        name = listed["Image"]
        if name.startswith("sha256:"):
            # The list shows the image's ID once the tag means another image.
            with suppress(DaemonError):
                name = engine.get(f"/containers/{container.id}/json")["Config"]["Image"]
        users.setdefault(with_tag(name), []).append(container.name)
    return users


def _apply(client: Client, change: TagChange) -> str:
    """Points a host's tag at the image that its service last ran, unless ``change`` says to keep the tag. Fetches
    the image if needed, and prints a line on success.

    Returns why the tag stays as it is, or an empty text if it was changed.
    """
    host, tag = change.host, change.image.tag
    if change.action is TagAction.KEEP_FOR_UPDATE:
        return "an image of that name waits for the next 'pyswarm compose up'"
    if change.action is TagAction.KEEP_FOR_OTHERS:
        return f"that tag is also used by {abridged(sorted(host.tag_users[tag]))}"
    try:
        if change.action is TagAction.TAG:
            repository, _, short_tag = tag.rpartition(":")
            NodeEngine(client, host.node_id).post(f"/images/{change.image_id}/tag", repo=repository, tag=short_tag)
        elif error := _fetch(client, change):
            return f"the image cannot be brought there: {error}"
    except DaemonError as exc:
        return str(exc)
    former = f", instead of {_short(change.former_id)}" if change.former_id else ""
    emit_lines([f"The tag {tag} on {host.hostname} now means the image that last ran{former}"])
    return ""


def _fetch(client: Client, change: TagChange) -> str:
    """Has the swarm send the image in ``change`` to the host in ``change``, under the image's tag. Returns why
    that has failed, or an empty text.
    """
    note(f"Bringing {change.image.tag} to {change.host.hostname}")
    query = {"name": change.image.tag, "key": change.image.key, "push": new_id(), "node": change.host.node_id}
    *_, pushed = push_progress(client, **query)
    arrival = pushed["Nodes"][0]
    return str(arrival["Error"]) if arrival["State"] == "failed" else ""


def _warning(change: TagChange, problem: str) -> str:
    """Returns the warning that a tag was not changed, with what the user must do before returning to Docker
    Compose.
    """
    image, hostname = change.image, change.host.hostname
    text = f"the tag {image.tag} on {hostname} does not mean the image that last ran, as {problem}"
    if change.image_id:
        command = command_line("docker tag", _short(change.image_id), image.tag)
    elif image.digest:
        pull = command_line("docker pull", image.digest)
        command = f"{pull} && {command_line('docker tag', image.digest, image.tag)}"
    else:
        return f"{text}; build or load that image there before you return to Docker Compose"
    return f"{text}; before you return to Docker Compose, run {in_quotes(command)} there"


def _short(image_id: str) -> str:
    return truncated_id(image_id.removeprefix("sha256:"))
