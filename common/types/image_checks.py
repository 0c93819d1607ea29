"""What registries have said about the tags of services, and the lists of newer images that follow from that."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object, Version

#: How long a node waits for a registry's answer about a tag. An engine would give up by itself after 15 s, with an
#: error that only its words tell from a refusal.
LOOKUP_TIMEOUT_S = 12.0


class TagLookup(Object, frozen=True):
    """A registry's answer about a tag: its ``digest``, or else an ``error``. Not stored."""

    digest: str = ""
    error: str = ""
    is_rate_limited: bool = False
    #: Whether the registry or the engine has not answered in time.
    is_unanswered: bool = False
    #: Whether the registry has refused the credentials.
    is_refused: bool = False


class TagRecord(Object, frozen=True):
    """The stored record of the checks of one tag with one set of credentials."""

    id: str
    version: Version = Version()
    created_at: datetime = EPOCH
    updated_at: datetime = EPOCH
    tag: str = ""
    #: The digest in the last answer that had one, and when the swarm first saw that digest.
    digest: str = ""
    found_at: datetime = EPOCH
    #: The digests that the tag is known to have had before, the oldest first.
    superseded: tuple[str, ...] = ()
    #: When the registry was last asked, and why that has failed.
    checked_at: datetime = EPOCH
    error: str = ""
    is_unanswered: bool = False
    #: How many requests to the registry in a row, up to the last for this tag, have met its rate limit.
    rate_limits: int = 0
    #: How many checks of this tag in a row have failed, and whether the last was refused for its credentials.
    failed_checks: int = 0
    is_refused: bool = False


class NewerImage(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A service whose tag has another digest in its registry than the image that the service runs."""

    #: The service's project or stack, if it has one.
    project: str
    service: str
    tag: str
    digest: str
    newer_digest: str
    #: Since when the swarm has known of the newer digest.
    since: datetime


class UncheckedTag(Object, frozen=True, kw_only=True, omit_defaults=False):
    """A tag of which the swarm does not know whether it has a newer image."""

    tag: str
    services: tuple[str, ...]
    reason: str


class OutdatedImages(Object, frozen=True, kw_only=True, omit_defaults=False):
    """The reply to ``pyswarm image outdated``."""

    images: tuple[NewerImage, ...] = ()
    unchecked: tuple[UncheckedTag, ...] = ()
    #: The tags of the services that are not checked at all.
    left_out: tuple[UncheckedTag, ...] = ()
    #: Set if a check has tags left. The client goes on with the check by sending this value back.
    resume: str = ""


class ImageNotice(Object, frozen=True, kw_only=True, omit_defaults=False):
    """The newer images of one project or stack. ``status`` lists them, but not as a problem."""

    #: Empty for the services that belong to no project or stack.
    project: str
    title: str
    images: tuple[NewerImage, ...]
    since: datetime
    #: The outcome of the rehearsal of these images, in sentences. Empty if there was none.
    verdict: str
    command: str


class FailingCheck(Object, frozen=True, kw_only=True, omit_defaults=False):
    """The notice about a tag whose checks for a newer image keep failing."""

    id: str
    title: str
    services: tuple[str, ...]
    #: The error of the last check, and when that was.
    reason: str
    checked_at: datetime
    remedy: str
    commands: tuple[str, ...]
