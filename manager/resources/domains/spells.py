"""Finds the spells in which many requests to a service's domains get a 5xx status. Pure.

- A spell begins and ends with a step of 15 seconds in which over a fifth of the requests have failed.
- It goes on over better steps if, together with the next bad step, still over a fifth have failed.
- It is over after a minute with at least ``MIN_REQUESTS`` requests of which at most a fifth have failed, or after
  five minutes without a bad step.
- It is reported once it has lasted for a minute and has ``MIN_REQUESTS`` requests.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.common.types.usage import STEP_S, RequestCounts

MIN_REQUESTS = 20
#: For how many steps the leader keeps the counts of requests.
WINDOW_STEPS = 5 * 60 // STEP_S
_MINUTE_STEPS = 60 // STEP_S


class Spell(NamedTuple):
    """The requests from the first to the last step of a spell."""

    first_step: int
    last_step: int
    counts: RequestCounts

    @property
    def is_confirmed(self) -> bool:
        """Whether the spell is long enough, and has enough requests, to be reported."""
        return self.last_step - self.first_step + 1 >= _MINUTE_STEPS and self.counts.total >= MIN_REQUESTS


def present_spell(earlier: Spell | None, requests: Mapping[int, RequestCounts], now_step: int) -> Spell | None:
    """Returns the spell that is not over yet, if there is one. ``earlier`` is the previous result, and
    ``requests`` has the counts of the last ``WINDOW_STEPS`` steps.
    """
    spell, since_spell = earlier, RequestCounts()
    for step, counts in sorted(requests.items()):
        if spell is not None and step <= spell.last_step:
            continue
        since_spell += counts
        if (
            spell is not None
            and _is_bad(counts)
            and _is_bad(since_spell)
            and step - spell.last_step < WINDOW_STEPS
        ):
            spell, since_spell = Spell(spell.first_step, step, spell.counts + since_spell), RequestCounts()
            continue
        if spell is not None and _is_over(spell, since_spell, step):
            spell = None
        if _is_bad(counts) and (spell is None or not spell.is_confirmed):
            spell, since_spell = Spell(step, step, counts), RequestCounts()
    return None if spell is None or now_step - spell.last_step >= WINDOW_STEPS else spell


def _is_bad(counts: RequestCounts) -> bool:
    return 5 * counts.errors > counts.total


def _is_over(spell: Spell, since_spell: RequestCounts, step: int) -> bool:
    steps = step - spell.last_step
    return steps >= WINDOW_STEPS or (steps >= _MINUTE_STEPS and since_spell.total >= MIN_REQUESTS)
