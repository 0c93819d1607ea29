"""Decides which image a tag stands for in a project. As on one host with Docker Compose, a project has one image
for each tag.

1. Only a pull changes that image: ``compose pull``, ``--pull always``, or a ``pull_policy`` that looks for newer
   images. All services with the tag follow, those that the command does not deploy at their next ``up``.
2. Otherwise a service keeps its image, even if a rollback or an earlier release has left the services of a tag on
   different images. The job of ``run`` takes the image of its service, and a new service that of the others.
3. The project's record (``image_record.py``) holds the image of each removed service, as after ``down``, and a
   pull that no service can hold. Rules 1 and 2 apply as if the services were still there.
4. The registry is asked for a tag that the project does not know, or whose recorded image is gone.
5. The tag that ``--move-in`` has made for an image stays until a pull. The service returns to the original tag
   only if no registry offers that tag and a host has a newer image under it, as after a build or a load.
6. ``--pull always`` and ``pull_policy: always`` fail if the registry does not give the tag's digest, unless the
   image may be from no registry. A registry's answer does not tell which images those are, as registries also
   refuse names that they do not know.

The leader chooses the image for a name without a digest. ``builds/pulling.py`` says when a registry's image
replaces an image that the project builds.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from copy import deepcopy
from functools import cached_property
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.composefile.cluster.differences import DIFFERENCES
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.current.image_record import ImageRecord, RecordKey, change_images, load_images
from pyswarm.cli.deploy.stack.service_request import ServiceRequest, image_of
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.specs.digests import ImageResolver
from pyswarm.common.docker.image import repository_of, with_tag, without_moved_in_suffix
from pyswarm.common.docker.labels import IMAGE_LABEL, ONE_OFF_LABEL
from pyswarm.common.docker.registry_refusals import RegistryRefusal

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import Platform, ServiceSpec

#: The values of ``--resolve-image``. Services that ask the registry come first, so that the others follow.
_POLICY_ORDER = ("always", "changed", "never")
_REMEDIES = {
    None: "Check that the registry is reachable and has the tag",
    RegistryRefusal.ACCESS: "Correct the login for the registry",
    RegistryRefusal.RATE_LIMIT: "Try again when the registry's rate limit allows it",
}


class TagImage(NamedTuple):
    """The image that a ``tag`` of the Compose files stands for. ``name`` is the tag with a digest, the tag that
    ``--move-in`` has made, or the tag itself for an image from no registry.
    """

    tag: str
    name: str
    platforms: list[Platform] | None = None

    @property
    def has_digest(self) -> bool:
        """Whether the image is from a registry."""
        return "@" in self.name

    @property
    def is_moved_in(self) -> bool:
        """Whether the name is a tag that ``--move-in`` has made."""
        return not self.has_digest and self.name != self.tag


class WantedService(NamedTuple):
    """A service that a command deploys. ``policy`` is a value of ``--resolve-image``, and ``auth`` is the user's
    registry credentials. ``is_built`` says that the project builds the service's image, and ``is_pinned`` that
    the spec has the image that ``--move-in`` keeps. ``pull_policy`` is as in the Compose files, or empty.
    """

    spec: ServiceSpec
    policy: str
    auth: str
    is_built: bool
    is_pinned: bool
    pull_policy: str


class ProjectImages:
    """Chooses the images for the services of one deployment. All methods raise CliError."""

    def __init__(
        self,
        client: Client,
        project: Project,
        deployed: Mapping[str, Service],
        resolver: ImageResolver,
        *,
        is_pull: bool,
    ) -> None:
        """``deployed`` has the project's services by their names in the swarm. ``is_pull`` says that the command
        has ``--pull always``.
        """
        self._is_pull = is_pull
        self._client, self._project, self._deployed = client, project, deployed
        self.resolver = resolver
        self.recorded = load_images(client, project.name)
        self._held = held_images(deployed.values())
        #: By tag, the images that this command has pulled, and those that ``--move-in`` keeps.
        self._pulled: dict[str, TagImage] = {}
        self._pins: dict[str, TagImage] = {}
        self.notices: list[str] = []

    def requests(self, wanted: list[WantedService]) -> dict[str, ServiceRequest]:
        """Returns the request for each service by name, with its image chosen."""
        for service in wanted:
            if service.is_pinned and (pin := _image_in(service.spec)) is not None:
                self._pins[pin.tag] = pin
        ordered = sorted(wanted, key=lambda service: _POLICY_ORDER.index(service.policy))
        requests = {service.spec["Name"]: self._request(service) for service in ordered}
        return {service.spec["Name"]: requests[service.spec["Name"]] for service in wanted}

    def record(self) -> None:
        """Passes the images that this command has pulled on to the services that it has not deployed, and brings
        the project's record up to date. Call it after the deployment.
        """
        if self._pulled or self.recorded:
            # A digest from before a move must not replace the images that Docker Compose has run since.
            forgotten = [TagImage(tag, tag) for tag in self._pins]
            record_pulls(self._client, self._project, [*self._pulled.values(), *forgotten])

    def _request(self, service: WantedService) -> ServiceRequest:
        spec, tag = deepcopy(service.spec), with_tag(image_of(service.spec))
        template = spec["TaskTemplate"]
        if (deployed := self._deployed.get(spec["Name"])) is not None:
            template["ForceUpdate"] = deployed["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
        if (known := self._known_image(service, tag)) is not None:
            template["ContainerSpec"]["Image"] = known.name
            if platforms := known.platforms or self._platforms_if_new(service, known):
                template["Placement"] = {**(template.get("Placement") or {}), "Platforms": platforms}
        unresolved = []
        if known is None or service.policy == "always":
            if service.policy == "always" and (self._is_pull or service.pull_policy == "always"):
                self._require_pull(service, tag, known)
            unresolved = self.resolver.put(template, tag, service.auth, ask=service.policy != "never")
            found = TagImage(tag, image_of(spec), _platforms(spec))
            if found.name != tag and self.resolver.find(tag, service.auth) is not None:
                # A pull policy applies at each ``up``, and must not undo a rollback until the tag moves.
                if self._is_pull or all(found.name != held.name for held in self._held.values()):
                    self._pulled.setdefault(tag, found)
                known = found
        if known is not None and known.is_moved_in:
            template["ContainerSpec"]["Image"] = spec["Labels"][IMAGE_LABEL] = known.name
        return ServiceRequest(spec, service.auth, takes_new_build=True, unresolved=unresolved)

    def _platforms_if_new(self, service: WantedService, known: TagImage) -> list[Platform]:
        """Asks the registry for the platforms of an image that an earlier command has pulled for the service, and
        returns them. Returns none for an image that the service runs already.
        """
        runs_image = self._same_image(service.spec["Name"], known.name) is not None
        if runs_image or not known.has_digest or service.policy != "changed":
            return []
        return self.resolver.platforms(known.name, service.auth)

    def _require_pull(self, service: WantedService, tag: str, known: TagImage | None) -> None:
        """Raises CliError if the pull of ``tag`` fails by rule 6. ``known`` is the image that the service would
        get without a pull.
        """
        # A digest in the Compose files needs no lookup to name the right image.
        if "@" in tag or self.resolver.failure(tag, service.auth) is None:
            return
        if not self._needs_registry(service, tag, known):
            return
        if (failure := self.resolver.final_failure(tag, service.auth)) is not None:
            instead = "use --pull missing" if self._is_pull else "set the service's pull_policy to missing"
            raise CliError(
                f"cannot pull {tag} for {service.spec['Name']}, so nothing was deployed: "
                f"{failure.reason.rstrip('.')}. {_REMEDIES[failure.refusal]}, or {instead}"
            )

    def _needs_registry(self, service: WantedService, tag: str, known: TagImage | None) -> bool:
        """Returns whether the image of ``tag`` is known to come from a registry: the service has a digest from the
        same repository, a host has pulled or pushed its copy of the image, or neither a host nor a build has it.
        """
        name = service.spec["Name"]
        images = [] if known is None else [known.name]
        if name in self._deployed:
            images.append(image_of(self._deployed[name]["Spec"]))
        if any("@" in image and repository_of(image) == repository_of(tag) for image in images):
            return True
        if service.is_built:
            return False
        if copies := self._tagged(tag) + ([] if known is None else self._tagged(known.name)):
            return any(_was_in_registry(copy, repository_of(tag)) for copy in copies)
        return self._knows_all_hosts

    def _known_image(self, service: WantedService, tag: str) -> TagImage | None:
        """Returns the image that the service gets without a pull, or None if the project has none for its tag."""
        if service.is_built and service.policy == "never":
            return None
        if service.is_pinned or "@" in tag or tag != without_moved_in_suffix(tag):
            return self._same_image(service.spec["Name"], tag)
        if new := self._pins.get(tag) or self._pulled.get(tag):
            return new
        key = service.spec["Labels"].get(ONE_OFF_LABEL)
        name = service.spec["Name"] if key is None else service_name(self._project.name, key)
        image = self._held_image(name, tag)
        if image is None or (image.is_moved_in and RecordKey(tag) in self.recorded):
            image = self._recorded_image(name, tag)
            if image is not None:
                image = self._if_available(service, image)
        if image is not None and image.is_moved_in and (service.is_built or self._is_superseded(service, image)):
            return None
        return image

    def _same_image(self, name: str, image: str) -> TagImage | None:
        """Returns ``image``, which means one exact image, with its platforms if the service ``name`` runs it."""
        deployed = self._deployed.get(name)
        if deployed is None or with_tag(image_of(deployed["Spec"])) != image:
            return None
        return TagImage(image, image, _platforms(deployed["Spec"]))

    def _held_image(self, name: str, tag: str) -> TagImage | None:
        """Returns the image that the service ``name`` holds for the tag, or else the image that other services
        hold. Returns None if the record has the service's own image.
        """
        own = self._held.get(name)
        if own is not None and own.tag == tag:
            return own
        return None if RecordKey(tag, name) in self.recorded else _by_tag(self._held).get(tag)

    def _recorded_image(self, name: str, tag: str) -> TagImage | None:
        """Returns the recorded image of the service ``name``, or else that of a pull or of another service."""
        images = {key.service: TagImage(tag, image) for key, image in self.recorded.items() if key.tag == tag}
        return images.get(name) or images.get("") or _by_tag(images).get(tag)

    def _if_available(self, service: WantedService, recorded: TagImage) -> TagImage | None:
        """Returns a ``recorded`` image with its platforms. Returns None, and adds a notice, if the image is gone:
        no host has an image of ``--move-in``, or the registry has the tag but no longer the digest.
        """
        tag, name = recorded.tag, recorded.name
        is_gone = False
        if recorded.is_moved_in:
            is_gone = self._knows_all_hosts and not self._tagged(name)
        elif service.policy == "changed" and self.resolver.find(name, service.auth) is None:
            newest = self.resolver.find(tag, service.auth)
            is_gone = newest is not None and f"{tag}@{newest['Descriptor']['digest']}" != name
        if is_gone:
            notice = DIFFERENCES["forgotten-image"].notice()
            self.notices.append(f"{service.spec['Name']}: {notice}")
            return None
        return recorded

    def _is_superseded(self, service: WantedService, pin: TagImage) -> bool:
        """Returns whether the service leaves the image that ``--move-in`` has tagged, by rule 5."""
        if not (pinned := self._tagged(pin.name)):
            return False
        # The times are whole seconds, and the same for all reproducible builds.
        has_newer = any(
            image["Pyswarm"]["Key"] != pinned[0]["Pyswarm"]["Key"] and image["Created"] >= pinned[0]["Created"]
            for image in self._tagged(pin.tag)
        )
        return has_newer and (service.policy == "never" or self.resolver.find(pin.tag, service.auth) is None)

    def _tagged(self, tag: str) -> list[Any]:
        """Returns the hosts' images that are known to have the tag."""
        images = [] if self._host_images is None else self._host_images["Images"]
        return [image for image in images if tag in map(with_tag, image["RepoTags"])]

    @property
    def _knows_all_hosts(self) -> bool:
        """Whether the list of the hosts' images is complete."""
        return self._host_images is not None and not self._host_images["Warnings"]

    @cached_property
    def _host_images(self) -> Any:
        """The swarm's list of the images of all hosts, or None if the user may not read that list."""
        try:
            return self._client.get("/pyswarm/images")
        except DaemonError as exc:
            if exc.status != HTTPStatus.FORBIDDEN:
                raise
            return None


def held_images(services: Iterable[Service]) -> dict[str, TagImage]:
    """Returns the image that each service runs or has pulled, by name, in the order of their last changes.
    The jobs of ``run`` are left out, and so are services that do not follow a tag of the Compose files.
    """
    held = {}
    for service in sorted(services, key=lambda service: parse_time(service["UpdatedAt"])):
        image = _image_in(service["Spec"])
        if image is not None and ONE_OFF_LABEL not in service["Spec"]["Labels"]:
            pulled = service.get("Pyswarm", {}).get("PulledImage") or image.name
            # The spec's platforms are those of the image that runs.
            held[service["Spec"]["Name"]] = image if pulled == image.name else TagImage(image.tag, pulled)
    return held


def record_pulls(
    client: Client, project: Project, pulled: Iterable[TagImage], named: Collection[str] = ()
) -> None:
    """Makes the ``pulled`` images those of their tags for the project's next commands. The record keeps only the
    images of the Compose files' removed services, of their tags that no service holds, and the pulls for services
    that cannot hold a digest.

    If the user may not change a service, that is an error for the services ``named``, and else a warning.
    """
    images = {image.tag: image for image in pulled}
    services = {service["Spec"]["Name"]: service for service in listed(client, "services", project.name)}
    built = {with_tag(project.image_of(key)) for key, given in project.all_services.items() if "build" in given}
    held = held_images(services.values())
    for name, old in held.items():
        new = images.get(old.tag, old)
        # A pulled digest outlasts new builds of the service's image, and would later replace them.
        runs_build = old.tag in built and not old.has_digest
        if new.name != old.name and new.has_digest and not old.is_moved_in and not runs_build:
            try:
                client.post(f"/pyswarm/services/{services[name]['ID']}/pull", image=new.name)
            except DaemonError as exc:
                if exc.status != HTTPStatus.FORBIDDEN or name in named:
                    raise
                warn(None, [f"{name} keeps its image, and does not follow the pull of {old.tag}: {exc}"])
    tags = {service_name(project.name, key): with_tag(project.image_of(key)) for key in project.all_services}
    unheld = set(tags.values()) - built - _by_tag(held).keys()
    needed = {RecordKey(tag, name) for name, tag in tags.items() if name not in held}
    needed |= {RecordKey(image.tag) for image in held.values() if image.is_moved_in and image.tag not in built}

    def change(recorded: ImageRecord) -> ImageRecord:
        entries = {key: name for key, name in recorded.items() if key.tag not in images}
        entries |= {RecordKey(tag): image.name for tag, image in images.items() if image.has_digest}
        return {key: name for key, name in entries.items() if key in needed or key.tag in unheld}

    change_images(client, project.name, change)


def keep_images(client: Client, project: str, services: Iterable[Service]) -> None:
    """Adds the images that ``services`` hold to the project's record. Call it before they are removed."""
    kept = {name: image for name, image in held_images(services).items() if image.name != image.tag}

    def change(recorded: ImageRecord) -> ImageRecord:
        entries = dict(recorded)
        for name, image in kept.items():
            # A pull that waits in the record replaces the image of a move.
            if image.has_digest or RecordKey(image.tag) not in recorded:
                entries[RecordKey(image.tag, name)] = image.name
        return entries

    try:
        if kept:
            change_images(client, project, change)
    except DaemonError as exc:
        # The removal must go on, as it may be what makes room in a store that is full.
        warn(None, [f"the next 'up' may get newer images than those that {project} has now: {exc}"])


def _was_in_registry(host_image: Any, repository: str) -> bool:
    """Returns whether a host is known to have pulled its image from the repository, or to have pushed it there.
    containerd's image store lists the ID of every image as a digest, so such a digest proves nothing.
    """
    digests = (name for name in host_image["RepoDigests"] if repository_of(name) == repository)
    return any(name.partition("@")[2] != host_image["Id"] for name in digests)


def _by_tag(held: Mapping[str, TagImage]) -> dict[str, TagImage]:
    """Returns one image for each tag. Where services differ, a digest wins, and then the last service."""
    return {image.tag: image for image in sorted(held.values(), key=lambda image: image.has_digest)}


def _image_in(spec: ServiceSpec) -> TagImage | None:
    """Returns the image of a service's spec. Returns None if the Compose files give a digest, or if
    ``service update --image`` has chosen another tag than theirs.
    """
    written, image = with_tag(spec["Labels"].get(IMAGE_LABEL, "")), image_of(spec)
    if with_tag(image.partition("@")[0]) != written:
        return None
    return TagImage(without_moved_in_suffix(written), image if "@" in image else written, _platforms(spec))


def _platforms(spec: ServiceSpec) -> list[Platform] | None:
    return (spec["TaskTemplate"].get("Placement") or {}).get("Platforms")
