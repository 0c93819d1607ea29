"""Safeguards of a host's trash, and of the copies that it has set aside."""

from safeguard import Mutant, safeguard

TRASH, COPIES = "integration/test_volume_trash.py", "integration/test_set_aside_copies.py"
ROOM = "component/agent/volumes/test_trash.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "files-taken-from-a-container",
        "the files of a volume in use are not moved",
        "plan_deletion",
        "if engine is Disposal.TRASH and facts.is_used:",
        "if False:",
        f"{TRASH}::test_a_volume_in_use_stays",
    ),
    safeguard(
        "refused-removal-keeps-the-files-away",
        "the files go back if the engine refuses to remove their volume",
        "Transit._remove_origin",
        "            rename_durably(parcel.data, Path(origin))\n",
        "",
        f"{TRASH}::test_a_volume_in_use_stays",
    ),
    safeguard(
        "files-returned-to-a-silent-engine",
        "the files stay away while the engine may still remove their volume",
        "Transit._remove_origin",
        "        except EngineUnavailable:\n            raise\n",
        "",
        f"{TRASH}::test_the_files_stay_away_while_the_engine_may_still_remove_the_volume",
    ),
    safeguard(
        "interrupted-deletion-forgotten",
        "the next daemon completes an interrupted deletion or undeletion",
        "Upkeep.recovered",
        "await self._transit.settle(directory)",
        "pass",
        f"{TRASH}::test_a_kill_at_any_step_loses_nothing",
    ),
    safeguard(
        "set-aside-copy-deleted-as-redundant",
        "a copy that is set aside is never redundant",
        "plan_deletion",
        "if why is Why.REDUNDANT and any(",
        "if False and any(",
        f"{COPIES}::test_only_a_command_that_names_the_copy_deletes_it",
    ),
    safeguard(
        "host-prunes-incoming-copy",
        "a prune spares the data of a move or a restore",
        "HostVolumes._is_spared",
        " or mark.is_incoming",
        "",
        f"{COPIES}::test_a_copy_keeps_its_mark_when_it_moves_or_gets_a_size",
    ),
    safeguard(
        "pointer-replaces-files",
        "a pointer does not replace a volume that has files",
        "SetAsideCopies._point_at",
        "if volume.used_by or self._shelter.is_name_taken(volume):",
        "if volume.used_by:",
        f"{COPIES}::test_a_volume_with_files_that_has_taken_the_pointers_name_stays",
    ),
    safeguard(
        "earlier-copies-unmarked",
        "what an earlier release has set aside is marked before any prune",
        "Upkeep.recovered",
        "            self._migrate(await self._listing())\n",
        "",
        f"{COPIES}::test_what_an_earlier_release_has_left_is_marked_and_sheltered",
    ),
    safeguard(
        "trash-ages-by-the-clock",
        "a clock that jumps does not empty the trash",
        "Trash._running_s",
        "self._clock.monotonic() + self._offset_s",
        "self._clock.now() + self._clock.monotonic() + self._offset_s",
        f"{ROOM}::test_entries_expire_by_the_running_time_across_restarts",
    ),
    safeguard(
        "trash-emptied-in-vain",
        "a write that cannot fit costs no entry of the trash",
        "Trash.make_room",
        "if lacking_bytes <= self.held_bytes(directory):",
        "if True:",
        f"{ROOM}::test_the_trash_counts_as_free_and_gives_way_only_if_that_helps",
    ),
    safeguard(
        "data-deleted-early-in-vain",
        "nothing is deleted early unless that relieves the disk noticeably",
        "expendable",
        "left if sum(left.values()) >= noticeable else {}",
        "dict(sizes)",
        f"{ROOM}::test_a_full_disk_costs_only_large_entries_and_not_at_once",
    ),
    safeguard(
        "trash-losses-shown-to-all",
        "a user who is limited to stacks does not learn what a trash has deleted",
        "_trash_problems",
        "if whole_view(view) is not view:",
        "if False:",
        "unit/manager/monitoring/status/test_status_trash.py::test_an_early_deletion_is_named_to_unlimited_users",
    ),
    safeguard(
        "trash-fills-the-disk",
        "the trash gives way before a disk is nearly full",
        "Trash._clean_up",
        "if not wait_s]",
        "if False]",
        f"{ROOM}::test_the_oldest_entries_go_well_before_the_floor_is_reached",
    ),
)
