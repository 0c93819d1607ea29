"""Decides when the notification targets get a summary of newer images. Pure.

- There is at most one summary a day, and none during a silence. It covers what the swarm checks by itself.
- A summary has the projects with news, which is a digest or the verdict of a scheduled rehearsal that no summary
  has announced for that project. It also has each tag whose checks have begun to keep failing.
- A summary waits until no tag is due and no drill is under way, so that it has all results, but at most for six
  hours.
"""

import hashlib
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types.image_checks import FailingCheck, ImageNotice
from pyswarm.common.types.notify import ImageSummary, Notification, Notifications
from pyswarm.common.types.status import Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.failing_checks import failing_checks
from pyswarm.manager.monitoring.status.newer_images import image_notices, rehearsal_for
from pyswarm.manager.tasks.image_checks.schedule import checked_services, due_tags
from pyswarm.manager.volume_data.drills.results import due_rehearsal
from pyswarm.manager.volume_data.operations import steps

_DAY = timedelta(days=1)
_LONGEST_WAIT = timedelta(hours=6)
#: Further projects wait for the next summary, so that they push no problem out of the queue.
_MAX_PROJECTS = 50
_MAX_AFFECTED = 20


def with_summary(view: View, now: datetime) -> Notifications | None:
    """Returns the swarm's notification state with a summary queued, or None if no summary is due."""
    if (cluster := view.cluster) is None:
        return None
    stored, last = cluster.notifications, cluster.notifications.image_summary
    if not stored.receivers or stored.is_silent(now) or (last is not None and now < last.at + _DAY):
        return None
    facts = _notices_with_facts(view, now)
    announced = set(last.announced if last is not None else ())
    news = [notice for notice in facts if not announced.issuperset(facts[notice])][:_MAX_PROJECTS]
    found_at = [at for notice in news for key, at in facts[notice].items() if key not in announced]
    if not news or (now < min(found_at) + _LONGEST_WAIT and _awaits_results(view, now)):
        return None
    announced.update(key for notice in news for key in facts[notice])
    summary = ImageSummary(now, tuple(key for keys in facts.values() for key in keys if key in announced))
    return replace(stored, image_summary=summary).with_queued(news)


def _notices_with_facts(view: View, now: datetime) -> dict[Notification, dict[str, datetime]]:
    """Returns the notices about what the swarm checks by itself, each with its facts as ``_facts`` has them."""
    services = checked_services(view)
    projects = {service.spec.labels.get(STACK_LABEL, "") for service in services}
    names = {service.spec.name for service in services}
    facts = {}
    for notice in image_notices(view):
        if notice.project in projects:
            facts[_notification(notice, now)] = _facts(view, notice)
    for check in failing_checks(view):
        if not names.isdisjoint(check.services):
            facts[_failure_notification(check, now)] = {check.id: check.checked_at}
    return facts


def _awaits_results(view: View, now: datetime) -> bool:
    is_drilling = any(op.spec.kind in steps.DRILL_KINDS for op in steps.unfinished(view))
    return is_drilling or bool(due_tags(view, now) or due_rehearsal(view))


def _facts(view: View, notice: ImageNotice) -> dict[str, datetime]:
    """Returns a key for each fact in a notice, with the time at which the swarm has learned it."""
    facts = {f"{image.tag}@{image.newer_digest}": image.since for image in notice.images}
    if (rehearsal := rehearsal_for(view, notice.project)) is not None and rehearsal.is_scheduled:
        facts[f"{rehearsal.update_id} {rehearsal.result.outcome}"] = rehearsal.result.at
    return {hashlib.sha256(f"{notice.project} {fact}".encode()).hexdigest()[:12]: at for fact, at in facts.items()}


def _notification(notice: ImageNotice, now: datetime) -> Notification:
    return Notification(
        event="notice",
        id=f"images/{notice.project}",
        severity=Severity.WARNING,
        time=now,
        title=notice.title,
        text=notice.verdict,
        commands=(notice.command,),
        affected=tuple(image.service for image in notice.images[:_MAX_AFFECTED]),
    )


def _failure_notification(check: FailingCheck, now: datetime) -> Notification:
    return Notification(
        event="notice",
        id=f"image-checks/{check.id}",
        severity=Severity.WARNING,
        time=now,
        title=check.title,
        remedy=check.remedy,
        commands=check.commands[-_MAX_AFFECTED:],
        affected=check.services[:_MAX_AFFECTED],
    )
