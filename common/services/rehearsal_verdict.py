"""Puts the outcome of an update's rehearsal into words, which quote no output of a container. Pure."""

from collections.abc import Iterable

from pyswarm.common.command_lines import stack_or_compose
from pyswarm.common.services.drill_summary import drill_summary
from pyswarm.common.text import abridged
from pyswarm.common.types.drill import DrillResult, ImageChange, Rehearsal

_SHORT_DIGEST_CHARS = 12


def verdict(rehearsal: Rehearsal) -> str:
    """Returns sentences that name the old and the new images, say whether the rehearsal has passed, and for a
    failed copy whether that also fails with today's images.
    """
    result = rehearsal.result
    subject, error = f"The rehearsal of {_changes_in_words(result.plan.images)}", result.report.error.rstrip(".")
    if result.outcome == "not run":
        return f"{subject} could not run: {error}."
    if result.outcome == "failed":
        return f"{subject} failed: {error}.{_baseline_in_words(rehearsal)}"
    summary = f" {drill_summary(result)}." if result.plan.volume_count else ""
    return f"{subject} passed{' in part' if result.is_partial else ''}.{summary}"


def update_command(rehearsal: Rehearsal, *, is_stack: bool) -> str:
    """Returns the command that deploys what a passed rehearsal has tested."""
    return stack_or_compose(rehearsal.id, "update", rehearsal.update_id, is_stack=is_stack)


def _changes_in_words(changes: Iterable[ImageChange]) -> str:
    def short(image: str) -> str:
        return image.rpartition(":")[2][:_SHORT_DIGEST_CHARS]

    texts = {f"{each.new.partition('@')[0]} ({short(each.old)} to {short(each.new)})" for each in changes}
    return abridged(sorted(texts))


def _baseline_in_words(rehearsal: Rehearsal) -> str:
    if (report := rehearsal.baseline) is None:
        return ""
    outcome, error = DrillResult(report=report).outcome, report.error.rstrip(".")
    if outcome == "passed":
        return " With today's images, the copy passes."
    if outcome == "failed":
        return f" The copy also fails with today's images: {error}."
    return f" The copy could not be tried with today's images: {error}."
