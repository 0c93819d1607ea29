"""Safeguards of the data in the volumes of a project's images."""

from safeguard import Mutant, safeguard

_MANAGERS = "component/manager/resources/volume_records/test_image_volumes.py"
_ANONYMOUS = "integration/test_image_volumes.py::test_only_an_anonymous_volume_with_a_database_goes_into_the_trash"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "successor-without-image-volume",
        "a task that was prepared before its slot had data is replaced",
        "_pass_on_to_later_tasks",
        "            outdated.append(other)\n",
        "            pass\n",
        f"{_MANAGERS}::test_a_successor_that_was_prepared_without_the_data_never_starts",
    ),
    safeguard(
        "image-volume-of-any-name",
        "a node reports only volumes that were made for its task",
        "_may_record",
        " or not is_made_for(task, path, name)",
        "",
        f"{_MANAGERS}::test_nothing_is_recorded_for_a_stack_a_cache_or_another_name",
    ),
    safeguard(
        "adopted-volume-removed",
        "an anonymous volume with data outlives its container",
        "ImageVolumes.remove_container",
        "with_volumes=not (self.written or databases)",
        "with_volumes=not databases",
        "integration/test_image_volumes.py::test_only_the_volume_with_data_outlives_its_container",
    ),
    safeguard(
        "anonymous-database-deleted",
        "an anonymous volume with a database goes into the trash",
        "TaskVolumes.remove_anonymous",
        "Why.LEFT_BY_TASK if is_database else Why.REDUNDANT",
        "Why.REDUNDANT",
        _ANONYMOUS,
    ),
    safeguard(
        "named-volume-taken-for-anonymous",
        "a volume that a task mounts by its name stays, whatever the name looks like",
        "anonymous_mounts",
        " and clean_path(mount.target) not in named",
        "",
        _ANONYMOUS,
    ),
)
