"""Plans what taking a project over from Docker Compose does with its images, data and ports, and prepares what
needs no downtime.
"""

from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.guard import query_of, require_no_writers
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer, requested_ports
from pyswarm.cli.deploy.move_in.old_project.bridges import require_replaceable
from pyswarm.cli.deploy.move_in.plan.guarded_ports import require_no_guarded_port
from pyswarm.cli.deploy.move_in.plan.images import Pin, choose_pin, name_images, spread_image, with_pins
from pyswarm.cli.deploy.move_in.survey.find import FoundProject
from pyswarm.cli.deploy.storage.data_guard.image_data import is_cache
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.common.command_lines import quoted_command


class AnonymousVolume(NamedTuple):
    """An anonymous volume at an image's ``VOLUME`` path ``target``, and the replica (``slot``) that gets it, such
    as ``shop_db.1``.
    """

    name: str
    slot: str
    target: str


class MeshPort(NamedTuple):
    """A port of a service that the routing mesh opens on every host. Its ``number`` is 0 if the swarm chooses
    it.
    """

    service: str
    protocol: str
    number: int


class MovePlan(NamedTuple):
    """The plan for taking a project over from Docker Compose: the services to deploy, their images, and the
    existing volumes that the swarm has to adopt.
    """

    found: FoundProject
    #: The project to deploy. It does not build the images that the move keeps.
    project: Project
    translation: Translation
    #: The images that the services keep, by the names of the services in the swarm.
    pins: dict[str, Pin]
    #: The names of the files' volumes that exist on Docker Compose's host, and that the swarm has no record of
    #: yet.
    unrecorded_volumes: list[str]
    image_volumes: list[AnonymousVolume]

    @property
    def old_ports(self) -> frozenset[tuple[str, int]]:
        """The protocols and host ports that Docker Compose's containers are set to publish, without the ports that
        the engine chooses freely. A range counts as its first port, which is the port that the service will
        publish.
        """
        ports = set()
        for container in self.found.containers:
            for protocol, port_range in requested_ports(container.inspected):
                ports.add((protocol, int(port_range.partition("-")[0])))
        return frozenset(ports)

    @property
    def mesh_ports(self) -> list[MeshPort]:
        """The ports that the services publish on every host."""
        ports = []
        for spec in self.translation.stack.services:
            for port in spec.get("EndpointSpec", {}).get("Ports", ()):
                if port.get("PublishMode", "ingress") == "ingress":
                    ports.append(MeshPort(spec["Name"], port.get("Protocol", "tcp"), port.get("PublishedPort", 0)))
        return ports

    @property
    def services_with_data(self) -> set[str]:
        """The swarm names of the services that have volumes or writable host paths, and so stay on the host where
        Docker Compose ran them.
        """
        names = {volume.slot.rpartition(".")[0] for volume in self.image_volumes}
        for group in self.translation.storage.groups:
            if group.volumes or any(group.paths.values()):
                names.update(service_name(self.project.name, key) for key in group.services)
        return names


def plan_move(client: Client, found: FoundProject, project: Project, translation: Translation) -> MovePlan:
    """Returns the plan for taking a project over from Docker Compose. The mounts of ``project`` must already point
    at the data of the old containers.

    It changes nothing, and raises CliError if the project cannot be taken over.
    """
    require_no_writers(found.hosts, query_of(translation), project.model["services"])
    require_replaceable(found.server, project.name, found.move.bridges)
    require_no_guarded_port(client, found, translation.stack)
    all_images, registries = client.get("/pyswarm/images")["Images"], ImageResolver(client)
    pins = {}
    services = dict(project.model["services"])
    for key, container in leading_containers(project, found).items():
        pin = choose_pin(registries, project.image_of(key), container.image, found.server.id, all_images)
        pins[service_name(project.name, key)] = pin
        services[key] = {field: value for field, value in services[key].items() if field != "build"}
    translation = translation._replace(storage=translation.storage._replace(home=found.server.id))
    plan = MovePlan(
        found,
        project._replace(model={**project.model, "services": services}),
        with_pins(translation, pins),
        pins,
        _unrecorded_volumes(client, found, translation),
        list(_image_volumes(found, translation)),
    )
    _require_free_ports(plan)
    return plan


def leading_containers(project: Project, found: FoundProject) -> dict[str, ServiceContainer]:
    """Returns one container of Docker Compose for each service that has any and that no profile disables, by the
    service's name in the Compose files. A running container is preferred.
    """
    leading = {}
    for container in sorted(found.containers, key=lambda container: container.listed.is_running):
        if container.service in project.model["services"]:
            leading[container.service] = container
    return leading


def _require_free_ports(plan: MovePlan) -> None:
    """Raises CliError if a port that Docker Compose's containers publish now will open on every host, and a
    program on another host listens on it.

    The leader could check these ports only after the containers have stopped.
    """
    opened = {(port.protocol, port.number) for port in plan.mesh_ports} & plan.old_ports
    for host in plan.found.hosts:
        for protocol, number in sorted(opened):
            if host is not plan.found.server and f"{protocol}/{number}" in host.listening:
                raise CliError(
                    f"port {number}/{protocol} would open on every host, and a program on {host.hostname} "
                    "listens on it: stop that first"
                )


def _unrecorded_volumes(client: Client, found: FoundProject, translation: Translation) -> list[str]:
    """Returns the names of the project's volumes that exist on the host where Docker Compose ran it, and that the
    swarm does not track yet. Raises CliError if the swarm tracks a volume of such a name on another host.
    """
    names = {name for group in translation.storage.groups for name in group.volumes}
    volumes = [volume for volume in client.get("/pyswarm/volumes")["Volumes"] if volume["Name"] in names]
    on_server = {volume["Name"] for volume in volumes if volume["Pyswarm"]["NodeID"] == found.server.id}
    recorded = [volume for volume in volumes if volume["Pyswarm"]["Claims"] or "Settings" in volume["Pyswarm"]]
    for volume in recorded:
        if volume["Name"] in on_server and volume["Pyswarm"]["NodeID"] != found.server.id:
            raise CliError(
                f"the swarm has another volume {volume['Name']}, on {volume['Pyswarm']['Hostname']}: if the data "
                f"on {found.server.hostname} is the right one, run "
                f"{quoted_command('pyswarm volume rm', volume_ref(volume))}"
            )
    return sorted(on_server - {volume["Name"] for volume in recorded})


def _image_volumes(found: FoundProject, translation: Translation) -> Iterator[AnonymousVolume]:
    """Yields each anonymous volume that a container of Docker Compose has for a ``VOLUME`` of its image, with the
    replica that gets it, such as ``shop_db.1``.

    Replicas are numbered from 1, even if the containers' numbers have gaps; a global service gets 0. Services that
    declare such volumes to be disposable (``cache``) are left out.
    """
    specs = {spec["Name"]: spec for spec in translation.stack.services}
    counts: Counter[str] = Counter()
    for container in sorted(found.containers, key=lambda container: container.number):
        name = service_name(translation.stack.name, container.service)
        counts[name] += 1
        spec = specs.get(name)
        if spec is not None and is_cache(spec):
            continue
        slot = 0 if spec is not None and "Global" in spec.get("Mode", {}) else counts[name]
        for target, volume in container.mounts.of_image.items():
            yield AnonymousVolume(volume, f"{name}.{slot}", target)


def prepare(client: Client, plan: MovePlan) -> None:
    """Does the part of taking a project over from Docker Compose that needs no downtime: has the swarm adopt the
    existing volumes, tags the old containers' images, and distributes them.

    Only the images of services without data are brought to the other hosts.
    """
    node_id, stack = plan.found.server.id, plan.project.name
    for name in plan.unrecorded_volumes:
        client.post(f"/pyswarm/volumes/{quote(name, safe='')}/adopt", node=node_id)
    for name, slot, target in plan.image_volumes:
        client.post(f"/pyswarm/volumes/{name}/adopt", node=node_id, slot=f"{stack}/{slot}:{target}")
    name_images(NodeEngine(client, node_id), plan.pins)
    staying = plan.services_with_data
    for image in sorted({pin.name for name, pin in plan.pins.items() if name not in staying}):
        spread_image(client, image)
