"""The rules of a deletion hold for every combination of a reason, the parts, and what the host has."""

from collections.abc import Iterator
from itertools import product

import pytest

from pyswarm.agent.volumes.local.deletion_plan import (
    DeletionFacts,
    DeletionPlan,
    DeletionRefusal,
    Disposal,
    Part,
    PartFiles,
    Why,
    plan_deletion,
)

BOTH = (False, True)
FILES = (None, *(PartFiles(*values) for values in product(BOTH, BOTH)))


def situations() -> Iterator[tuple[Part, DeletionFacts]]:
    """Yields each choice of parts with all facts that a host can report for that choice."""
    for parts in map(Part, range(Part.ALL.value + 1)):
        for facts in map(DeletionFacts._make, product(FILES, FILES, FILES, BOTH, BOTH, BOTH, [False])):
            is_listed = facts.plain or facts.is_used or facts.is_name_taken
            implications = (
                (is_listed, Part.ENGINE in parts),
                (facts.sheltered, Part.SHELTERED in parts),
                (facts.is_name_taken, facts.sheltered),
                (facts.image, facts.has_image),
                (facts.has_image, Part.IMAGE in parts),
            )
            if all(consequence for premise, consequence in implications if premise):
                yield parts, facts


SITUATIONS = list(situations())


def files_by_part(facts: DeletionFacts) -> dict[Part, PartFiles]:
    files = {Part.ENGINE: facts.plain, Part.SHELTERED: facts.sheltered, Part.IMAGE: facts.image}
    return {part: found for part, found in files.items() if found is not None}


def keepable(facts: DeletionFacts) -> set[Part]:
    return {part for part, files in files_by_part(facts).items() if files.fits_trash}


def parts_with(plan: DeletionPlan | DeletionRefusal, disposal: Disposal) -> set[Part]:
    assert isinstance(plan, DeletionPlan)
    disposals = {Part.ENGINE: plan.engine, Part.SHELTERED: plan.sheltered, Part.IMAGE: plan.image}
    return {part for part in disposals if disposals[part] is disposal}


def test_no_situation_is_left_out() -> None:
    # Of the engine and the shelter, neither, one or both are meant. An image that is meant has 6 states.
    assert len(SITUATIONS) == (1 + 10 + 5 + 10 * 9) * (1 + 6)


@pytest.mark.parametrize("why", Why)
def test_exactly_the_parts_that_are_meant_go(why: Why) -> None:
    for parts, facts in SITUATIONS:
        if isinstance(plan := plan_deletion(why, parts, facts), DeletionPlan):
            meant = parts if facts.has_image else parts & Part.PLAIN
            assert parts_with(plan, Disposal.LEAVE) == set(Part.ALL) - set(meant), (parts, facts)


def test_a_purge_keeps_nothing_unless_the_name_is_taken() -> None:
    for parts, facts in SITUATIONS:
        plan = plan_deletion(Why.PURGED, parts, facts)
        if facts.is_name_taken:
            assert plan is DeletionRefusal.NAME_TAKEN, facts
        else:
            assert not parts_with(plan, Disposal.TRASH), facts


def test_redundant_data_is_purged_unless_a_part_is_set_aside() -> None:
    for parts, facts in SITUATIONS:
        expected = plan_deletion(Why.PURGED, parts, facts)
        if any(files.is_set_aside for files in files_by_part(facts).values()):
            expected = DeletionRefusal.SET_ASIDE
        assert plan_deletion(Why.REDUNDANT, parts, facts) == expected, facts


def test_the_trash_gets_all_that_it_can_keep_of_a_named_volume() -> None:
    for parts, facts in SITUATIONS:
        plan = plan_deletion(Why.NAMED, parts, facts)
        if facts.is_name_taken:
            assert plan is DeletionRefusal.NAME_TAKEN, facts
        elif facts.is_used and Part.ENGINE in keepable(facts):
            assert plan is DeletionRefusal.IN_USE, facts
        else:
            assert parts_with(plan, Disposal.TRASH) == keepable(facts), facts


def test_a_promised_volume_stays_if_a_part_does_not_fit_the_trash() -> None:
    for parts, facts in SITUATIONS:
        expected = plan_deletion(Why.NAMED, parts, facts)
        if not facts.is_name_taken and any(not files.fits_trash for files in files_by_part(facts).values()):
            expected = DeletionRefusal.TRASH_CANNOT_KEEP
        assert plan_deletion(Why.PROMISED, parts, facts) == expected, facts
