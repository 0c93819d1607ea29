"""What a move does with a project's images, data and ports, and the part of that which needs no downtime."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.bridges import require_replaceable
from pyswarm.cli.deploy.move_in.guard import MAX_NAMED, query_of, require_no_writers
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.images import Pin, choose_pin, name_images, spread_image, with_pins
from pyswarm.cli.deploy.move_in.survey import Survey
from pyswarm.cli.deploy.move_in.variables import published_ports
from pyswarm.cli.deploy.storage.image_data import is_cache, volume_ref
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.common.docker.foreign import COMPOSE_NUMBER_LABEL
from pyswarm.common.text import abridged, is_number
from pyswarm.common.types.volume import is_anonymous
from pyswarm.common.volumes.names import on_host


class ImageVolume(NamedTuple):
    """An anonymous volume at an image's ``VOLUME``, and the slot that gets it, such as ``shop_db.1``."""

    name: str
    slot: str
    target: str


class MovePlan(NamedTuple):
    """``project`` and ``translation`` are what is deployed. ``pins`` are by the services' names in the swarm.
    ``unrecorded`` are the volumes in the files that the swarm does not know yet."""

    survey: Survey
    project: Project
    translation: Translation
    pins: dict[str, Pin]
    unrecorded: list[str]
    image_volumes: list[ImageVolume]

    @property
    def ports(self) -> frozenset[tuple[str, int]]:
        """Those that the old containers publish. Of a range, a service takes the first."""
        published = (each for old in self.survey.olds for each in published_ports(old.inspected))
        return frozenset((protocol, int(text.partition("-")[0])) for protocol, text in published)


def plan_move(client: Client, survey: Survey, project: Project, translation: Translation) -> MovePlan:
    """``project`` has its data where the survey has found it. Changes nothing, and raises CliError."""
    require_no_writers(survey.hosts, query_of(translation), project.model["services"])
    require_replaceable(survey.host, project.name, survey.move.bridges)
    images, registries = client.get("/pyswarm/images")["Images"], ImageResolver(client)
    # Of a service's containers, one that runs counts.
    olds = {old.container.service: old for old in sorted(survey.olds, key=lambda old: old.container.is_running)}
    pins = {
        service_name(project.name, key): choose_pin(
            registries, project.image_of(key), old.image, survey.host.id, images
        )
        for key, old in olds.items()
        if key in project.model["services"]
    }
    unbuilt = {
        key: {field: value for field, value in service.items() if field != "build" or key not in olds}
        for key, service in project.model["services"].items()
    }
    translation = translation._replace(storage=translation.storage._replace(home=survey.host.id))
    plan = MovePlan(
        survey,
        project._replace(model={**project.model, "services": unbuilt}),
        with_pins(translation, pins),
        pins,
        _unrecorded(client, survey, translation),
        list(_image_volumes(survey, translation)),
    )
    _require_free_ports(plan)
    return plan


def _require_free_ports(plan: MovePlan) -> None:
    """The leader can check the old containers' ports only once they have stopped."""
    opened = {(protocol, number) for _, protocol, number in _mesh_ports(plan.translation)} & plan.ports
    for host in (host for host in plan.survey.hosts if host is not plan.survey.host):
        for protocol, number in sorted(opened):
            if f"{protocol}/{number}" in host.listening:
                raise CliError(
                    f"port {number}/{protocol} would open on every host, and a program on {host.hostname} "
                    "listens on it: stop that first"
                )


def _mesh_ports(translation: Translation) -> Iterator[tuple[str, str, int]]:
    for spec in translation.stack.services:
        for port in spec.get("EndpointSpec", {}).get("Ports", ()):
            if port.get("PublishMode", "ingress") == "ingress":
                yield spec["Name"], port.get("Protocol", "tcp"), port.get("PublishedPort", 0)


def _volume_names(survey: Survey) -> set[str]:
    return {name for old in survey.olds for name in (*old.mounts.named.values(), *old.mounts.anonymous.values())}


def _unrecorded(client: Client, survey: Survey, translation: Translation) -> list[str]:
    """Raises CliError if the swarm keeps other data under one of their names."""
    names = {name for group in translation.storage.groups for name in group.volumes}
    volumes = [volume for volume in client.get("/pyswarm/volumes")["Volumes"] if volume["Name"] in names]
    here = {volume["Name"] for volume in volumes if volume["Pyswarm"]["NodeID"] == survey.host.id}
    for volume in volumes:
        about = volume["Pyswarm"]
        if (
            volume["Name"] in here
            and (about["Claims"] or "Settings" in about)
            and about["NodeID"] != survey.host.id
        ):
            raise CliError(
                f"the swarm has another volume {volume['Name']}, on {about['Hostname']}: if the data on "
                f"{survey.host.hostname} is the right one, run 'pyswarm volume rm {volume_ref(volume)}'"
            )
    return sorted(
        here - {each["Name"] for each in volumes if each["Pyswarm"]["Claims"] or "Settings" in each["Pyswarm"]}
    )


def _image_volumes(survey: Survey, translation: Translation) -> Iterator[ImageVolume]:
    """Slots are numbered without the gaps that containers may have."""
    specs = {spec["Name"]: spec for spec in translation.stack.services}
    counts: dict[str, int] = {}
    numbers = {old.container.id: old.container.labels.get(COMPOSE_NUMBER_LABEL, "") for old in survey.olds}
    for old in sorted(survey.olds, key=lambda old: int(n) if is_number(n := numbers[old.container.id]) else 0):
        name = service_name(translation.stack.name, old.container.service)
        counts[name] = counts.get(name, 0) + 1
        spec = specs.get(name)
        if spec is None or not is_cache(spec):
            slot = 0 if spec is not None and "Global" in spec.get("Mode", {}) else counts[name]
            yield from (ImageVolume(volume, f"{name}.{slot}", at) for at, volume in old.mounts.of_image.items())


def plan_lines(plan: MovePlan) -> Iterator[str]:
    """The plan, for the user to confirm."""
    survey, hostname = plan.survey, plan.survey.host.hostname
    begins = "goes on moving" if survey.is_resumed else "moves"
    yield f"The project {plan.project.name} {begins} in from Docker Compose on {hostname}."
    yield "These containers are stopped, and removed once the project is healthy:"
    yield f"  {', '.join(each.name for each in survey.move.containers)}"
    if sick := [old.container.name for old in survey.olds if _is_failing(old.inspected["State"])]:
        yield f"These are not healthy now, and the move is undone unless they become so: {', '.join(sick)}"
    data = [
        *(f"{on_host(hostname, source)}, as {portable}" for portable, source in sorted(survey.move.paths.items())),
        *(on_host(hostname, path) for path in _absolute_paths(plan)),
        *(f"volume {name[:12] if is_anonymous(name, {}) else name}" for name in sorted(_volume_names(survey))),
        *(f"volume {each.name[:12]}, as {each.target} of {each.slot}" for each in plan.image_volumes),
    ]
    if data:
        yield "This data stays where it is, and receives no edits from other copies of the project:"
        yield from (f"  {line}" for line in data)
    if ports := [
        f"{number or 'a free port'}/{protocol} ({name})"
        for name, protocol, number in _mesh_ports(plan.translation)
    ]:
        yield f"These ports open on every host ({abridged([host.hostname for host in survey.hosts], MAX_NAMED)}):"
        yield f"  {', '.join(ports)}"


def _is_failing(state: Mapping[str, Any]) -> bool:
    """A stopped container counts as unhealthy too."""
    is_unhealthy = (state.get("Health") or {}).get("Status") == "unhealthy"
    return bool(state.get("Restarting") or (state["Running"] and is_unhealthy))


def _absolute_paths(plan: MovePlan) -> list[str]:
    written = {path for group in plan.translation.storage.groups for path, writes in group.paths.items() if writes}
    return sorted(written - {mount.source for old in plan.survey.olds for mount in old.mounts.paths})


def prepare(client: Client, plan: MovePlan) -> None:
    """Records the volumes on their host, and brings images to the hosts where their services may start."""
    node_id, stack = plan.survey.host.id, plan.project.name
    for name in plan.unrecorded:
        client.post(f"/pyswarm/volumes/{quote(name, safe='')}/adopt", node=node_id)
    for name, slot, target in plan.image_volumes:
        client.post(f"/pyswarm/volumes/{name}/adopt", node=node_id, slot=f"{stack}/{slot}:{target}")
    name_images(NodeEngine(client, node_id), plan.pins)
    groups = (group for group in plan.translation.storage.groups if group.volumes or any(group.paths.values()))
    staying = {service_name(stack, key) for group in groups for key in group.services}
    staying |= {each.slot.rpartition(".")[0] for each in plan.image_volumes}
    for image in sorted({pin.name for name, pin in plan.pins.items() if name not in staying}):
        spread_image(client, image)
