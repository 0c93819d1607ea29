"""Decides which tags are checked, keeps what their registries say, and finds the services with newer images. Pure.

1. A service is checked if its image has a tag, and a digest is known from its spec or from its tasks. So images
   that are built here or are in no registry are left out. So are a digest that the service's file names, the jobs
   of ``compose run``, and a service whose label says so.
2. Services share a check if they have the same tag and the same credentials. An answer never reaches a service
   with other credentials, which may not be allowed to see the repository.
3. A service has a newer image only if the tag is known to have left the service's digest. A service that was
   deployed after the last check may be ahead of that check.
"""

import hashlib
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.image import HUB, is_digest, registry_of, with_tag
from pyswarm.common.docker.labels import (
    DRILL_PULL_LABEL,
    IMAGE_CHECK_LABEL,
    IMAGE_LABEL,
    ONE_OFF_LABEL,
    STACK_LABEL,
)
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.text import one_line
from pyswarm.common.types import RegistryAuth, Service
from pyswarm.common.types.image_checks import NewerImage, TagLookup, TagRecord, UncheckedTag
from pyswarm.manager.access.registries import ANONYMOUS, credentials_for
from pyswarm.manager.consensus.state import Transaction, View

#: Stands for the swarm's login in the ID of a record.
_SWARM = "\0swarm"
_MAX_ERROR_CHARS = 300
#: How many earlier digests a record keeps beside those that services have, so that it recognizes a rollback.
_MAX_UNUSED_DIGESTS = 10


class TagUse(NamedTuple):
    """A tag, the credentials with which it is checked, and the services that have both. ``id`` is the ID of its
    record.
    """

    id: str
    tag: str
    auth: RegistryAuth
    services: list[Service]
    #: The digests of the images that these services have.
    digests: set[str]


def quota_of(tag: str) -> str:
    """Returns the registry whose rate limit a check of the tag counts against. Docker Hub has several names."""
    registry = registry_of(tag)
    return HUB if registry.endswith(f".{HUB}") else registry


def tag_uses(view: View, services: Iterable[Service]) -> list[TagUse]:
    """Returns the checks that these services need, by rules 1 and 2."""
    uses: dict[str, TagUse] = {}
    for service in services:
        if _why_left_out(view, service):
            continue
        tag, given = _tag_of(service), service.pull_auth
        auth = RegistryAuth() if given.value == ANONYMOUS.value else credentials_for(view, tag, given)
        # The swarm's password is no part of the ID, so that the record outlasts a new password.
        if given.value and auth.value:
            owner = auth.value + (_SWARM if auth.fallback else "")
        else:
            owner = _SWARM if auth.value else ""
        record_id = hashlib.sha256(f"{tag} {owner}".encode()).hexdigest()[:32]
        use = uses.setdefault(record_id, TagUse(record_id, tag, auth, [], set()))
        use.services.append(service)
        use.digests.update(*_images_of(view, service))
    return sorted(uses.values(), key=lambda use: (use.tag, use.id))


def left_out_tags(view: View, services: Iterable[Service]) -> list[UncheckedTag]:
    """Returns the tags of those services that are not checked by rule 1, each with the reason."""
    names: dict[tuple[str, str], list[str]] = {}
    for service in services:
        if reason := _why_left_out(view, service):
            names.setdefault((_tag_of(service), reason), []).append(service.spec.name)
    return [
        UncheckedTag(tag=tag, services=tuple(sorted(group)), reason=reason)
        for (tag, reason), group in sorted(names.items())
    ]


def _why_left_out(view: View, service: Service) -> str:
    """Returns why a service is not checked, as a clause, or an empty text if it is checked."""
    spec = service.spec
    name, _, digest = spec.image.partition("@")
    if ONE_OFF_LABEL in spec.labels:
        return "it is a job of 'compose run'"
    if labels_of(spec).get(IMAGE_CHECK_LABEL) == "false":
        return f"it has the label {IMAGE_CHECK_LABEL}=false"
    if digest and ":" not in name.rpartition("/")[2]:
        return "its image has a digest and no tag"
    if digest and spec.labels.get(IMAGE_LABEL, "").endswith(f"@{digest}"):
        return "its file names a digest"
    if not digest and spec.pyswarm.build_architecture:
        return "its project builds the image"
    if not _images_of(view, service):
        return "it has no digest, and no task is known to run an image from a registry"
    return ""


def _tag_of(service: Service) -> str:
    return with_tag(service.spec.image.partition("@")[0])


def _images_of(view: View, service: Service) -> list[tuple[str, ...]]:
    """Returns the images of a service, each as the digests that it has in its registry. Without a digest in the
    spec, these are the images of the running tasks or, if none runs, the image of the last task that has run.
    """
    spec = service.spec
    if digest := spec.image.partition("@")[2]:
        return [(digest,)]
    tasks = [task for task in view.tasks.by_service(service.id) if task.spec.container_spec.image == spec.image]
    latest = [task for task in tasks if task.is_wanted and task.status.has_process]
    if not latest:
        started = (task for task in tasks if task.status.running_since or task.status.image_digests)
        latest = sorted(started, key=lambda task: task.created_at)[-1:]
    return sorted({task.status.image_digests for task in latest} - {()})


def rehearsing_projects(view: View) -> set[str]:
    """Returns the projects in which a service has the label that asks for scheduled rehearsals."""
    specs = (service.spec for service in view.services.values())
    labelled = (spec for spec in specs if labels_of(spec).get(DRILL_PULL_LABEL) == "true")
    return {spec.labels[STACK_LABEL] for spec in labelled if STACK_LABEL in spec.labels}


def last_asked(view: View) -> dict[str, TagRecord]:
    """Returns for each registry, as ``quota_of`` names it, the record of the tag that was last checked there."""
    in_order = sorted(view.tag_records.values(), key=lambda record: record.checked_at)
    return {quota_of(record.tag): record for record in in_order}


def record_lookup(tx: Transaction, use: TagUse, lookup: TagLookup) -> None:
    """Stores a registry's answer. ``use`` must have the services as they were before the registry was asked."""
    stored, last = tx.view.tag_records.get(use.id), last_asked(tx.view).get(quota_of(use.tag))
    is_answered = is_digest(lookup.digest)
    record = stored or TagRecord(id=use.id, tag=use.tag)
    record = replace(
        record,
        checked_at=tx.now,
        error="" if is_answered else one_line(lookup.error, _MAX_ERROR_CHARS) or "the answer has no valid digest",
        is_unanswered=lookup.is_unanswered,
        rate_limits=(last.rate_limits if last is not None else 0) + 1 if lookup.is_rate_limited else 0,
        failed_checks=0 if is_answered else record.failed_checks + 1,
        is_refused=lookup.is_refused,
    )
    if is_answered:
        in_use = sorted(use.digests - {lookup.digest})
        unused = [old for old in (*record.superseded, record.digest) if old not in ("", lookup.digest, *in_use)]
        record = replace(
            record,
            digest=lookup.digest,
            found_at=_first_seen(tx.view, use.tag, lookup.digest) or tx.now,
            superseded=(*unused[-_MAX_UNUSED_DIGESTS:], *in_use),
        )
    if stored is None:
        tx.create(record)
    else:
        tx.update(record)


def _first_seen(view: View, tag: str, digest: str) -> datetime | None:
    """Returns when the swarm first saw this digest of a tag, with any credentials, or None."""
    same = (record for record in view.tag_records.values() if (record.tag, record.digest) == (tag, digest))
    return min((record.found_at for record in same), default=None)


def newer_images(view: View, services: Iterable[Service]) -> list[NewerImage]:
    """Returns those of the services that are known to have a newer image, by project and name."""
    found = _newer_images(view, services) if len(view.tag_records) else ()
    return sorted(found, key=lambda image: (image.project, image.service))


def _newer_images(view: View, services: Iterable[Service]) -> Iterator[NewerImage]:
    for use in tag_uses(view, services):
        if (record := view.tag_records.get(use.id)) is None:
            continue
        for service in use.services:
            others = (
                digest for image in _images_of(view, service) if record.digest not in image for digest in image
            )
            if outdated := [digest for digest in others if digest in record.superseded]:
                yield NewerImage(
                    project=service.spec.labels.get(STACK_LABEL, ""),
                    service=service.spec.name,
                    tag=use.tag,
                    digest=outdated[0],
                    newer_digest=record.digest,
                    since=record.found_at,
                )
