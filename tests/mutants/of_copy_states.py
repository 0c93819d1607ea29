"""Safeguards of the marks on copies that are set aside."""

from safeguard import Mutant, safeguard

_MARKS = "component/manager/volume_data/recovery/test_marked_copies.py"
_UNSENT = "component/manager/volume_data/recovery/test_unsent_data.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "name-taken-for-a-mark",
        "a user's volume is not taken for unsent data because of its name",
        "_with_mark",
        " or not _has_marks_in_names(view)",
        "",
        f"{_MARKS}::test_a_users_volume_is_ordinary_whatever_its_name",
    ),
    safeguard(
        "stored-mark-cleared",
        "a stored mark holds although the host reports none",
        "with_reported_mark",
        "        return record\n",
        "        return replace(record, set_aside=listed.set_aside)\n",
        f"{_MARKS}::test_the_records_of_release_0_6_are_converted_once",
    ),
    safeguard(
        "two-failovers-combined",
        "the copies of two failovers never return together",
        "_unsent_mark",
        "operation_id=failover.spec.parent or failover.id",
        'operation_id="any"',
        f"{_UNSENT}::test_the_copies_of_two_failovers_do_not_return_together",
    ),
    safeguard(
        "returned-data-offered-again",
        "unsent data that has returned is never offered again",
        "note_returned",
        "replace(mark, is_returned=True)",
        "mark",
        f"{_MARKS}::test_returned_data_is_not_offered_after_a_later_restore",
    ),
    safeguard(
        "lost-unsent-data-resolved",
        "a notification says that unsent data is gone",
        "_resolution",
        "text = fate_of_unsent(view, alert.key.subject_id, alert.node_ids)",
        "pass",
        "unit/manager/monitoring/test_notify_alerts.py::test_the_end_of_unsent_data_is_reported_as_its_loss",
    ),
)
