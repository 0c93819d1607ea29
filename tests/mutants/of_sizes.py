"""Safeguards of volumes with a size."""

from safeguard import Mutant, safeguard

STORE, TASKS = "integration/test_volume_store.py", "integration/test_task_volumes.py"
SIZED = "component/manager/resources/volume_records/test_volumes_sized.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "lost-volume-made-again",
        "a volume that had data is never replaced by an empty one",
        "TaskVolumes._ensure",
        "        if existing is not None or (wanted.has_data and wanted.size_bytes):\n",
        "        if wanted.has_data and wanted.size_bytes:\n",
        f"{TASKS}::test_a_lost_volume_is_never_replaced_by_an_empty_one",
    ),
    safeguard(
        "floor-given-away",
        "volumes leave a part of their disk free",
        "VolumeStore.free_bytes",
        "max(free_bytes - floor_bytes, 0)",
        "max(free_bytes, 0)",
        f"{STORE}::test_the_floor_stays_free",
    ),
    safeguard(
        "fast-write-passes-the-floor",
        "what ends between two checks leaves the floor free too",
        "Floor.guard",
        "watch())\n        await self.require(directory, purpose)\n",
        "watch())\n",
        "component/agent/volumes/test_floor.py::test_writing_fails_below_the_floor",
    ),
    safeguard(
        "uncommitted-data-not-counted",
        "snapshots are dropped before a volume is full",
        "VolumeStore.used_bytes",
        ".free - pending\n",
        ".free\n",
        f"{TASKS}::test_snapshots_are_dropped_after_a_warning_and_before_they_fill_the_volume",
    ),
    safeguard(
        "disk-given-twice",
        "the space of a volume that is about to be made is taken",
        "SchedulerSnapshot.place",
        "            task = msgspec.structs.replace(task, volumes=volumes)\n",
        "            pass\n",
        f"{SIZED}::test_volumes_go_to_nodes_with_space",
    ),
    safeguard(
        "engines-size-taken-over",
        "a size from before the upgrade stays an option of the engine",
        "with_managed_mounts",
        "mount.source not in for_engine",
        "True",
        f"{SIZED}::test_a_size_that_release_0_2_has_stored_stays_the_engines",
    ),
    safeguard(
        "allowance-ignored",
        "a limited user's services reserve no more than the allowance",
        "check_object",
        "            require_allowance(user, view)\n",
        "            pass\n",
        "unit/manager/access/users/test_volume_allowance.py::test_all_volumes_that_a_service_may_get_count",
    ),
    safeguard(
        "conversion-unflushed",
        "a plain volume is removed only once its copy is on the disk",
        "Conversions._copy",
        "        await flush(target)\n",
        "",
        "integration/test_volume_conversion.py::test_the_copy_is_on_the_disk_before_the_switch_begins",
    ),
)
