"""Reads what the two swarms and their hosts have. Nothing here changes anything."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.types.objects import Service
from pyswarm.cli.provision.takeover.data import keepable_paths
from pyswarm.cli.provision.takeover.inventory import HELPER, HostContents, Survey, count_of, is_task_container
from pyswarm.cli.provision.takeover.journal import on_each
from pyswarm.cli.provision.takeover.machine import Api, Engine, Machine
from pyswarm.cli.provision.takeover.record import MovedService
from pyswarm.cli.provision.takeover.way_back import NewSwarm
from pyswarm.cli.shared.errors import CliError, DaemonError, NoAnswer
from pyswarm.cli.specs.registry_auth import credentials, registry_auth
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.image import registry_of, repository_of
from pyswarm.common.docker.ownership import is_keeper, is_of_drill
from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.security.registry_auth import address_of
from pyswarm.common.text import abridged

_REGISTRY_TIMEOUT_S = 10.0


class Logins(NamedTuple):
    """The credentials for the images that need some, and what is wrong with them."""

    #: The header ``X-Registry-Auth``, by the image.
    auths: Mapping[str, str] = {}
    obstacles: Sequence[str] = ()
    notes: Sequence[str] = ()


def contents_of(machine: Machine) -> HostContents:
    """Returns what a host and its engine have."""
    engine = machine.engine
    info = engine.get("/info")
    local_networks = (network for network in engine.get("/networks") if network["Scope"] == "local")
    return HostContents(
        machine.hostname,
        info,
        machine.facts(info["DockerRootDir"]),
        tasks=list(filter(is_task_container, engine.get("/containers/json", all="1"))),
        standalone=standalone_containers(engine),
        volumes=frozenset(volume["Name"] for volume in engine.get("/volumes")["Volumes"] or ()),
        attachable_networks=frozenset(network["Name"] for network in local_networks if network["Attachable"]),
    )


def standalone_containers(engine: Engine) -> list[Any]:
    """Returns the containers that belong to neither swarm as the engine inspects them, the newest first."""
    inspected = []
    for listed in engine.get("/containers/json", all="1"):
        name, labels = "".join(listed["Names"][:1]).lstrip("/"), listed.get("Labels") or {}
        is_helper = HELPER in labels or is_keeper(name, labels) or is_of_drill(name, labels)
        if not is_helper and not is_task_container(listed):
            inspected.append(found(engine, f"/containers/{listed['Id']}/json"))
    return list(filter(None, inspected))


def found(api: Api, path: str) -> Any:
    """Returns an object, or None if there is none."""
    try:
        return api.get(path)
    except DaemonError as exc:
        if exc.status != HTTPStatus.NOT_FOUND:
            raise
        return None


def survey_docker_swarm(machines: Sequence[Machine]) -> Survey:
    """Reads the Docker Swarm of these hosts. Raises CliError if none of them is a working manager."""
    hosts = on_each(machines, contents_of)
    pairs = zip(machines, hosts, strict=True)
    docker = next((machine.engine for machine, host in pairs if host.info["Swarm"].get("ControlAvailable")), None)
    if docker is None:
        raise CliError(
            "no host is a working manager of a Docker Swarm: name all its hosts, and run 'docker swarm unlock' on "
            "those that are locked"
        )

    def listed(kind: str) -> list[Any]:
        return [each for each in docker.get(f"/{kind}") if HELPER not in (each["Spec"].get("Labels") or {})]

    services = listed("services")
    networks = docker.get("/networks", filters=json.dumps({"scope": ["swarm"]}))
    names = {network["Id"]: network["Name"] for network in networks}
    for service in services:
        # Portainer's form gives the networks in this older field, which engines before 29 return unchanged.
        if older := service["Spec"].pop("Networks", None):
            template = service["Spec"]["TaskTemplate"]
            template["Networks"] = template.get("Networks") or older
        for attached in service["Spec"]["TaskTemplate"].get("Networks") or ():
            if attached["Target"] not in names:
                names[attached["Target"]] = docker.get(f"/networks/{attached['Target']}")["Name"]
    contents = dict(zip(machines, hosts, strict=True))
    # The specs are parsed before the threads start, because msgspec can crash the process if two threads use a
    # type for the first time.
    paths, images = _paths_and_images(services)
    return Survey(
        swarm=docker.get("/swarm"),
        nodes=docker.get("/nodes"),
        hosts=on_each(machines, lambda machine: _with_paths_and_images(machine, contents[machine], paths, images)),
        services=services,
        tasks=docker.get("/tasks"),
        networks=networks,
        secrets=listed("secrets"),
        configs=listed("configs"),
        network_names=names,
    )


def _paths_and_images(services: Sequence[Service]) -> tuple[set[str], set[str]]:
    """Returns the paths on hosts where these services may keep data, and the services' images."""
    paths, images = set[str](), set[str]()
    for spec in (service["Spec"] for service in services):
        paths.update(
            keepable_paths(MovedService(id="", name="", spec_json=json.dumps(spec), count=count_of(spec)))
        )
        images.add(spec["TaskTemplate"].get("ContainerSpec", {}).get("Image", ""))
    return paths, images


def _with_paths_and_images(
    machine: Machine, host: HostContents, paths: set[str], images: set[str]
) -> HostContents:
    """Adds what a host has of these paths, of these images and of its tasks' images, and the version of its
    engine's API.
    """
    images = images | {container.get("ImageID", "") for container in host.tasks}
    inspected = {ref: found(machine.engine, f"/images/{ref}/json") for ref in images if ref and "@" not in ref}
    layers = {ref: tuple(image["RootFS"].get("Layers") or ()) for ref, image in inspected.items() if image}
    api_version = machine.engine.get("/version")["ApiVersion"]
    return host._replace(filled_paths=machine.filled_among(sorted(paths)), layers=layers, api_version=api_version)


def survey_objects(swarm: Client) -> NewSwarm:
    """Reads the objects of the new swarm that users define."""
    return NewSwarm(
        nodes=swarm.get("/nodes"),
        services=swarm.get("/services"),
        networks=[network for network in swarm.get("/networks") if network["Scope"] == "swarm"],
        secrets=swarm.get("/secrets"),
        configs=swarm.get("/configs"),
    )


def survey_new_swarm(swarm: Client) -> NewSwarm:
    """Reads the new swarm, with its tasks and its data."""
    return survey_objects(swarm)._replace(
        tasks=swarm.get("/tasks"),
        volumes=swarm.get("/pyswarm/volumes")["Volumes"],
        operations=[operation["Title"] for operation in swarm.get("/pyswarm/status").get("Operations", ())],
    )


def without_empty_volumes(
    services: Iterable[MovedService], machines: Mapping[str, Machine]
) -> tuple[MovedService, ...]:
    """Returns the services without the anonymous volumes that are empty, and so need not tie them to a host.
    ``machines`` has the hosts by the IDs of their nodes.
    """
    services = tuple(services)
    names: dict[Machine, list[str]] = {}
    for replica in (replica for service in services for replica in service.replicas if replica.anonymous):
        names.setdefault(machines[replica.node_id], []).extend(replica.anonymous.values())

    def empty_on(machine: Machine) -> set[str]:
        volumes = filter(None, (found(machine.engine, f"/volumes/{name}") for name in names[machine]))
        paths = {volume["Mountpoint"]: volume["Name"] for volume in volumes if volume["Driver"] == "local"}
        return {paths[path] for path in machine.empty_among(paths)} if paths else set()

    empty = set[str]().union(*on_each(list(names), empty_on))

    def filtered(service: MovedService) -> MovedService:
        replicas = (
            replace(
                replica, anonymous={path: name for path, name in replica.anonymous.items() if name not in empty}
            )
            for replica in service.replicas
        )
        return replace(service, replicas=tuple(replicas))

    return tuple(map(filtered, services))


def find_logins(docker: Engine, images: Iterable[str]) -> Logins:
    """Tries the user's credentials for the images that a registry does not give to everybody.

    Docker Swarm does not show the credentials that it has. An image without a digest may be in no registry at all,
    so a missing login is only noted.
    """
    auths, obstacles, silent = dict[str, str](), [], set[str]()

    def refusal(image: str, auth: str) -> RegistryRefusal | bool:
        """Returns False if the registry has the image, and True if it has not said."""
        if registry_of(image) in silent:
            return True
        with suppress(NoAnswer):
            try:
                docker.look_up(image, auth, _REGISTRY_TIMEOUT_S)
            except DaemonError as exc:
                return refusal_in(str(exc), exc.status) or True
            return False
        silent.add(registry_of(image))
        return True

    # A registry may count each lookup, and grants access by the repository. So one image stands for all.
    repositories: dict[str, list[str]] = {}
    for image in sorted(set(images), key=lambda image: ("@" not in image, image)):
        repositories.setdefault(repository_of(image), []).append(image)
    unchecked, public, without_login = set(), set[str](), []
    refused: dict[str, list[str]] = {}
    for repository, members in sorted(repositories.items()):
        image, registry = members[0], registry_of(members[0])
        try:
            has_login = any(credentials(address_of(registry)).values())
        except CliError as exc:
            obstacles.append(
                f"cannot read the login for {registry} ({exc}): repair this machine's Docker settings"
            )
            continue
        if not (has_login or "@" in image or image.startswith("sha256:")):
            without_login.append(image)
        if not (has_login or "@" in image):
            continue
        if not (result := refusal(image, "")):
            if has_login:
                public.add(registry)
            continue
        if has_login:
            auths |= dict.fromkeys(members, registry_auth(image))
            result = refusal(image, auths[image])
        if result is RegistryRefusal.ACCESS and "@" in image:
            refused.setdefault(registry, []).append(repository)
        elif result and "@" in image:
            unchecked.add(registry)
    for registry, names in refused.items():
        login = quoted_command("docker login", registry)
        obstacles.append(f"{registry} needs a working login for {abridged(names)}: run {login} on this machine")
    return Logins(auths, list(dict.fromkeys(obstacles)), list(_notes(auths, public, unchecked, without_login)))


def _notes(
    with_login: Iterable[str], public: Iterable[str], unchecked: Iterable[str], without_login: Sequence[str]
) -> Iterator[str]:
    """Yields what the plan says about logins. ``with_login`` and ``without_login`` are images, and the other two
    are registries.
    """
    for registry in sorted(set(map(registry_of, with_login))):
        yield (
            f"This machine's login for {registry} is stored in the services that need it. If it expires, renew it "
            "there with 'pyswarm service update --with-registry-auth'."
        )
    for registry in sorted(public):
        login = quoted_command("pyswarm login", registry)
        yield f"The public images of {registry} are pulled without a login, unless you run {login} afterwards."
    for registry in sorted(unchecked):
        yield f"{registry} has not said whether its images need a login. The hosts use theirs."
    if without_login:
        yield (
            f"Docker Swarm's stored logins do not move, and this machine has none for {abridged(without_login)}. "
            "If such an image comes from a private registry, run 'docker login' here first."
        )
