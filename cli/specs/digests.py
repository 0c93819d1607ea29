"""Finds the digest that an image's tag stands for now.

With the digest in the spec, all hosts run the same version, and an update notices a new version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError, NoAnswer
from pyswarm.common.docker.image import is_image_reference, registry_of, with_tag
from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.text import one_line

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import Platform, TaskSpec

#: How long to wait for a registry. Registries answer in a second or two, but an engine that cannot reach one may
#: try for 20 seconds.
ANSWER_LIMIT_S = 5.0
#: How long to wait for a registry without which the command fails.
_REQUIRED_ANSWER_LIMIT_S = 30.0
#: A registry may answer with a whole web page.
_MAX_REASON_CHARS = 400


class FailedLookup(NamedTuple):
    """Why a registry did not give an image's digest. ``refusal`` is None unless the registry has refused."""

    reason: str
    refusal: RegistryRefusal | None = None
    is_timeout: bool = False


class ImageResolver:
    """Asks registries, through the daemon, for the digests of images during one command.

    All methods but ``has`` and ``final_failure`` ask once for each image, and do not ask a registry again that did
    not answer.
    """

    def __init__(self, client: Client) -> None:
        self._limit_s = ANSWER_LIMIT_S
        self._client = Client(client.host, self._limit_s)
        self._answers: dict[str, Any] = {}
        self._silent: set[str] = set()
        self._reported: set[str] = set()

    def put(self, template: TaskSpec, image: str, auth: str, *, ask: bool) -> list[str]:
        """Sets the image in a service's ``TaskTemplate``, in place, and returns a list of warnings.

        With ``ask``, the image's registry is asked: an image without a digest gets its present digest, and the
        template gets the image's platforms. If that lookup fails, a digest that the template has for the same tag
        is kept, and the first call for an image without a digest returns a warning. The platforms of another image
        than the new one are never kept.
        """
        container = template["ContainerSpec"]
        present, image = container["Image"], with_tag(image)
        container["Image"] = image
        warnings = []
        if ask and "@" not in image:
            if (failure := self.failure(image, auth)) is None:
                container["Image"] = f"{image}@{self.find(image, auth)['Descriptor']['digest']}"
            else:
                is_known = present.startswith(f"{image}@")
                if is_known:
                    container["Image"] = present
                if image not in self._reported:
                    self._reported.add(image)
                    warnings.append(_warning(image, failure.reason, is_known))
        # The engine names no platform for an image that is a single OCI manifest.
        if ask and (platforms := self.platforms(image, auth)):
            template["Placement"] = {**(template.get("Placement") or {}), "Platforms": platforms}
        elif container["Image"] != with_tag(present) and (placement := template.get("Placement")):
            placement.pop("Platforms", None)
        return warnings

    def platforms(self, image: str, auth: str) -> list[Platform]:
        """Returns the image's platforms as a service's placement has them, or none if the lookup fails."""
        found = self.find(image, auth) or {}
        return [_platform(platform) for platform in found.get("Platforms") or ()]

    def find(self, image: str, auth: str) -> Any:
        """Returns the registry's answer with the image's digest and platforms, or None if the lookup fails."""
        return None if self.failure(image, auth) else self._answers[image]

    def failure(self, image: str, auth: str) -> FailedLookup | None:
        """Returns why the lookup of an image fails, or None if it succeeds."""
        if image not in self._answers:
            self._answers[image] = self._look_up(image, auth)
        answer = self._answers[image]
        return answer if isinstance(answer, FailedLookup) else None

    def final_failure(self, image: str, auth: str) -> FailedLookup | None:
        """Returns what ``failure`` does, for an image without which the command fails. After a timeout, the
        registry is asked again, and this lookup and all later lookups get more time.
        """
        failure = self.failure(image, auth)
        if failure is not None and failure.is_timeout:
            self._limit_s = _REQUIRED_ANSWER_LIMIT_S
            self._client = Client(self._client.host, self._limit_s)
            self._silent.discard(registry_of(image))
            del self._answers[image]
        return self.failure(image, auth)

    def has(self, image: str) -> bool:
        """Returns whether the image can be found in its registry without the user's credentials. Returns False
        also if the registry does not answer.
        """
        return not isinstance(self._look_up(image, ""), FailedLookup)

    def _look_up(self, image: str, auth: str) -> Any:
        """Asks the image's registry, through the daemon, for its digest and platforms, and returns the answer.
        Returns a ``FailedLookup`` if the name is invalid, the daemon reports an error, or the registry does not
        answer in time or has failed to do so before.
        """
        registry = registry_of(image)
        # An invalid name is refused, with the reason, when the service is created.
        if not is_image_reference(image):
            return FailedLookup("its name is invalid")
        if registry not in self._silent:
            try:
                return self._client.request("GET", f"/distribution/{image}/json", registry_auth=auth)
            except NoAnswer:
                self._silent.add(registry)
            except DaemonError as exc:
                return FailedLookup(one_line(str(exc), _MAX_REASON_CHARS), refusal_in(str(exc)))
        return FailedLookup(f"no answer within {self._limit_s:g} s", is_timeout=True)


def unless_spread(answer: Any, warnings: list[str]) -> list[str]:
    """Returns the ``warnings`` that an image's digest could not be looked up in a registry. Returns an empty list
    instead if the daemon's ``answer`` to the creation or update of the service says that the swarm copies the
    image between its nodes itself.

    All nodes then run the same version even without a digest.
    """
    return [] if ((answer or {}).get("Pyswarm") or {}).get("ImageFromSwarm") else warnings


def _platform(platform: dict[str, str]) -> Platform:
    # Hosts have other names for the variants of arm than images do.
    architecture = platform.get("architecture", "")
    return {"Architecture": "" if architecture == "arm" else architecture, "OS": platform.get("os", "")}


def _warning(image: str, reason: str, is_known: bool) -> str:
    """Returns the warning that an image could not be looked up in a registry, with the ``reason``.

    It begins with Docker's text, unless ``is_known`` says that the service keeps the digest that it has.
    """
    if is_known:
        return (
            f"image {image} could not be accessed on a registry ({reason}): "
            "the service stays with the version it has"
        )
    return (
        f"image {image} could not be accessed on a registry to record\n"
        f"its digest. Each node will access {image} independently,\n"
        f"possibly leading to different nodes running different\nversions of the image.\nReason: {reason}"
    )
