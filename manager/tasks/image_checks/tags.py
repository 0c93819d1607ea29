"""Decides which tags are checked, keeps what their registries say, and finds the services with newer images. Pure.

1. A service is checked if its image has a tag and a digest. So images that are built here or are in no registry
   are left out. So are a digest that the service's file names, the jobs of ``compose run``, and a service whose
   label says so.
2. Services share a check if they have the same tag and the same credentials. An answer never reaches a service
   with other credentials, which may not be allowed to see the repository.
3. A service has a newer image only if the tag is known to have left the service's digest. A service that was
   deployed after the last check may be ahead of that check.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.image import HUB, registry_of, with_tag
from pyswarm.common.docker.labels import (
    DRILL_PULL_LABEL,
    IMAGE_CHECK_LABEL,
    IMAGE_LABEL,
    ONE_OFF_LABEL,
    STACK_LABEL,
)
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.text import one_line
from pyswarm.common.types import RegistryAuth, Service, ServiceSpec
from pyswarm.common.types.image_checks import NewerImage, TagLookup, TagRecord
from pyswarm.manager.access.registries import ANONYMOUS, login_for
from pyswarm.manager.consensus.state import Transaction, View

_DIGEST = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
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


def quota_of(tag: str) -> str:
    """Returns the registry whose rate limit a check of the tag counts against. Docker Hub has several names."""
    registry = registry_of(tag)
    return HUB if registry.endswith(f".{HUB}") else registry


def tag_uses(view: View, services: Iterable[Service]) -> list[TagUse]:
    """Returns the checks that these services need, by rules 1 and 2."""
    uses: dict[str, TagUse] = {}
    for service in services:
        if not (tag := _checked_tag(service.spec)):
            continue
        if service.pull_auth.value == ANONYMOUS.value:
            auth, owner = RegistryAuth(), ""
        elif service.pull_auth.value:
            auth, owner = RegistryAuth(value=service.pull_auth.value), service.pull_auth.value
        else:
            # The record outlasts a new password of the swarm.
            auth = login_for(view.cluster, tag)
            owner = "\0swarm" if auth.value else ""
        record_id = hashlib.sha256(f"{tag} {owner}".encode()).hexdigest()[:32]
        uses.setdefault(record_id, TagUse(record_id, tag, auth, [])).services.append(service)
    return sorted(uses.values(), key=lambda use: (use.tag, use.id))


def _checked_tag(spec: ServiceSpec) -> str:
    """Returns the tag of a service's image, or an empty text if the service is not checked."""
    name, _, digest = spec.image.partition("@")
    has_tag = ":" in name.rpartition("/")[2]
    if not digest or not has_tag or spec.labels.get(IMAGE_LABEL, "").endswith(f"@{digest}"):
        return ""
    if ONE_OFF_LABEL in spec.labels or labels_of(spec).get(IMAGE_CHECK_LABEL) == "false":
        return ""
    return with_tag(name)


def rehearsing_projects(view: View) -> set[str]:
    """Returns the projects in which a service has the label that asks for scheduled rehearsals."""
    specs = (service.spec for service in view.services.values())
    labelled = (spec for spec in specs if labels_of(spec).get(DRILL_PULL_LABEL) == "true")
    return {spec.labels[STACK_LABEL] for spec in labelled if STACK_LABEL in spec.labels}


def digest_of(service: Service) -> str:
    """Returns the digest in the service's image."""
    return service.spec.image.partition("@")[2]


def last_asked(view: View) -> dict[str, TagRecord]:
    """Returns for each registry, as ``quota_of`` names it, the record of the tag that was last checked there."""
    in_order = sorted(view.tag_records.values(), key=lambda record: record.checked_at)
    return {quota_of(record.tag): record for record in in_order}


def record_lookup(tx: Transaction, use: TagUse, lookup: TagLookup) -> None:
    """Stores a registry's answer. ``use`` must have the services as they were before the registry was asked."""
    stored, last = tx.view.tag_records.get(use.id), last_asked(tx.view).get(quota_of(use.tag))
    is_answered = _DIGEST.fullmatch(lookup.digest) is not None
    record = replace(
        stored or TagRecord(id=use.id, tag=use.tag),
        checked_at=tx.now,
        error="" if is_answered else one_line(lookup.error, _MAX_ERROR_CHARS) or "the answer has no valid digest",
        is_unanswered=lookup.is_unanswered,
        rate_limits=(last.rate_limits if last is not None else 0) + 1 if lookup.is_rate_limited else 0,
    )
    if is_answered:
        in_use = sorted({digest_of(service) for service in use.services} - {lookup.digest})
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
        record = view.tag_records.get(use.id)
        for service in use.services:
            if record is not None and digest_of(service) in record.superseded:
                yield NewerImage(
                    project=service.spec.labels.get(STACK_LABEL, ""),
                    service=service.spec.name,
                    tag=use.tag,
                    digest=digest_of(service),
                    newer_digest=record.digest,
                    since=record.found_at,
                )
