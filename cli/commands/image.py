"""``pyswarm image``: lists, distributes and prunes the images of all nodes. ``docker image`` manages those of one
host.
"""

import json
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import chain
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.parsing.base import command, is_confirmed, may_be_stale, pass_client
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.cli.shared.output import (
    Row,
    emit,
    fail_with,
    list_rows,
    natural,
    note,
    parse_filters,
    truncated_id,
    warn,
)
from pyswarm.cli.shared.units import ago, human_duration, human_size
from pyswarm.cli.specs.image_checks import OUTDATED_PATH, check_images, left_out_lines, unchecked_lines
from pyswarm.cli.tasks.progress.images import arrival_state, push_progress

_COLUMNS = {
    "Repository": "REPOSITORY", "Tag": "TAG", "Digest": "DIGEST", "ID": "IMAGE ID", "CreatedSince": "CREATED",
    "CreatedAt": "CREATED AT", "Size": "SIZE", "Nodes": "NODES",
}  # fmt: skip
_DEFAULT = ("Repository", "Tag", "ID", "CreatedSince", "Size", "Nodes")
_WITH_DIGESTS = ("Repository", "Tag", "Digest", "ID", "CreatedSince", "Size", "Nodes")
_OUTDATED_COLUMNS = {
    "Project": "PROJECT", "Service": "SERVICE", "Image": "IMAGE", "Digest": "DIGEST",
    "NewerDigest": "NEWER DIGEST", "Since": "KNOWN SINCE", "SinceAt": "KNOWN SINCE",
}  # fmt: skip
_NONE = "<none>"
#: The most nodes that a table names for an image, unless ``--no-trunc`` is given.
_MOST_NODES = 4


@command(
    "ls",
    "pyswarm image ls\npyswarm image ls --filter node=h2 --filter dangling=true -q\npyswarm image ls 'shop*'",
    help="List images of all nodes, and which nodes have them.",
)
@click.argument("name", metavar="[REPOSITORY[:TAG]]", default="")
@click.option(
    "-f", "--filter", "filters", multiple=True, help="Filter by dangling, label, reference, before, since or node"
)
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("--digests", is_flag=True, help="Show digests")
@click.option("--no-trunc", is_flag=True, help="Don't truncate output")
@click.option("-q", "--quiet", is_flag=True, help="Only show image IDs")
@pass_client
@may_be_stale
def ls(
    client: Client,
    name: str,
    filters: tuple[str, ...],
    form: str | None,
    digests: bool,
    no_trunc: bool,
    quiet: bool,
) -> None:
    """List the images, the newest first. Those with the same content are in one line."""
    wanted = parse_filters(filters)
    nodes = wanted.pop("node", [""])
    if name:
        wanted.setdefault("reference", []).append(name)
    query = {"filters": json.dumps(wanted)} if wanted else {}
    images: list[Any] = []
    for node in nodes:
        answer = client.get("/pyswarm/images", node=node, **query)
        warn(answer)
        images += answer["Images"]
    images.sort(key=lambda image: image["Created"], reverse=True)
    rows = rows_of(images, datetime.now(UTC), no_trunc=no_trunc)
    if quiet:
        for image_id in dict.fromkeys(row["ID"] for row in rows):
            emit(image_id)
        return
    list_rows(rows, _COLUMNS, form, _WITH_DIGESTS if digests else _DEFAULT)


def rows_of(images: list[Any], now: datetime, *, no_trunc: bool = False) -> list[Row]:
    """Returns the table rows for the images of all nodes. Images with the same repository, tag and content share
    one row, which names their nodes. A long list of nodes is shortened unless ``no_trunc`` is set.
    """
    rows: dict[tuple[str, str, str], Row] = {}
    hostnames: dict[tuple[str, str, str], dict[str, str]] = {}
    for image in images:
        extras = image["Pyswarm"]
        for repository, tag, digest in _names(image):
            key = (repository, tag, extras["Key"] or image["Id"])
            created = datetime.fromtimestamp(image["Created"], UTC)
            rows.setdefault(
                key,
                {
                    "Repository": repository,
                    "Tag": tag,
                    "Digest": digest,
                    "ID": image["Id"] if no_trunc else truncated_id(image["Id"].removeprefix("sha256:")),
                    "CreatedSince": f"{human_duration((now - created).total_seconds())} ago",
                    "CreatedAt": f"{created.replace(tzinfo=None)} +0000 UTC",
                    "Size": human_size(image["Size"]),
                },
            )
            hostnames.setdefault(key, {})[extras["NodeID"]] = extras["Hostname"]
    for key, row in rows.items():
        hosts = sorted(hostnames[key].values(), key=natural)
        if not no_trunc and len(hosts) > _MOST_NODES:
            named = hosts[: _MOST_NODES - 1]
            hosts = [*named, f"{len(hosts) - len(named)} more"]
        row["Nodes"] = ", ".join(hosts)
    return list(rows.values())


def _names(image: Any) -> Iterator[tuple[str, str, str]]:
    """Yields the repository, tag and digest of each name of an image, as Docker lists them. A missing part is
    ``<none>``.
    """
    digests = dict(name.split("@", 1) for name in image["RepoDigests"])
    tags = [name.rpartition(":")[::2] for name in image["RepoTags"]]
    for repository, tag in tags:
        yield repository, tag, digests.get(repository, _NONE)
    untagged = digests.keys() - {repository for repository, _ in tags}
    for repository in sorted(untagged):
        yield repository, _NONE, digests[repository]
    if not tags and not untagged:
        yield _NONE, _NONE, _NONE


@command("outdated", "pyswarm image outdated\npyswarm image outdated --format '{{.Service}} {{.NewerDigest}}'")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
def outdated(client: Client, form: str | None) -> None:
    """List the services whose tag now has another digest in its registry.

    Each tag is asked for once, and no layer is downloaded. The exit code is 1 if a tag could not be checked.
    """
    if rights_of(client).role == "viewer":
        note("These are the results of the last checks, as a viewer may not ask registries.")
        answer = client.get(OUTDATED_PATH)
    else:
        answer = check_images(client)
    now = datetime.now(UTC)
    rows: list[Row] = [
        {
            **{key: image[key] for key in ("Project", "Service", "Digest", "NewerDigest")},
            "Image": image["Tag"],
            "Since": ago(image["Since"], now),
            "SinceAt": image["Since"],
        }
        for image in answer["Images"]
    ]
    list_rows(rows, _OUTDATED_COLUMNS, form, ("Project", "Service", "Image", "Since"))
    for line in left_out_lines(answer):
        note(line)
    fail_with([f"Error: {line}" for line in unchecked_lines(answer)])


@command(
    "push",
    "pyswarm image push shop:1\npyswarm image push --node h4 shop:1",
    help="Distribute an image from this or another host to all nodes.",
)
@click.argument("name", metavar="NAME[:TAG]")
@click.option("--node", default="", help="Only give it to this node")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@pass_client
def push(client: Client, name: str, node: str, quiet: bool) -> None:
    """Wait until the nodes have the image. On those with another image of that name, it takes the name over."""
    display = Display(quiet)
    reports = push_progress(client, name=name, node=node)
    warn(first := next(reports))
    try:
        for pushed in chain([first], reports):
            hostnames = {arrival["NodeID"]: arrival["Hostname"] for arrival in pushed["Nodes"]}
            for arrival in pushed["Nodes"]:
                display.set(node_ref(arrival["NodeID"], hostnames, {}), arrival_state(arrival))
    except KeyboardInterrupt:
        display.say("Operation continuing in background.")
        return
    failed = [arrival for arrival in pushed["Nodes"] if arrival["State"] == "failed"]
    fail_with([f"{arrival['Hostname']}: {arrival['Error']}" for arrival in failed])


@command(
    "prune",
    "pyswarm image prune\npyswarm image prune --all --force --filter until=24h",
    help="Remove unused images on all nodes.",
)
@click.option("-a", "--all", "every", is_flag=True, help="Remove all unused images, not just dangling ones")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option(
    "--filter", "filters", multiple=True, help='Provide filter values ("until=TIME", "label=KEY[=VALUE]")'
)
@click.option("--node", default="", help="Only prune this node")
@pass_client
def prune(client: Client, every: bool, force: bool, filters: tuple[str, ...], node: str) -> None:
    """Remove images that no container uses, after a confirmation."""
    if not force:
        which = "images without at least one container associated to them" if every else "dangling images"
        emit(f"WARNING! This will remove all {which} on {f'node {node}' if node else 'all nodes'}.")
        if every:
            emit("Images that services need stay, unless a registry is known to have them.")
        if not is_confirmed(client):
            return
    wanted = {**parse_filters(filters), "dangling": [str(not every).lower()]}
    answer = client.post("/pyswarm/images/prune", None, filters=json.dumps(wanted), node=node)
    warn(answer)
    if answer["ImagesDeleted"]:
        emit("Deleted Images:")
        for text in answer["ImagesDeleted"]:
            emit(text)
        emit("")
    emit(f"Total reclaimed space: {human_size(answer['SpaceReclaimed'])}")
