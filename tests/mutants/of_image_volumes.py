"""Safeguards of the data in the volumes of a project's images, and of a known database's data outside projects."""

from safeguard import Mutant, safeguard

_MANAGERS = "component/manager/resources/volume_records/test_image_volumes.py"
_ANONYMOUS = "integration/test_image_volumes.py::test_only_an_anonymous_volume_with_a_database_goes_into_the_trash"
_DATABASES = "component/manager/volume_data/test_databases.py"
_OUTSIDE = "integration/test_image_volumes.py::test_a_database_outside_a_project"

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
        "if self._keeps_all and self.written:",
        "if False:",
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
    safeguard(
        "database-volume-unrecorded",
        "a known database's anonymous volume is recorded",
        "_kept_paths",
        "return anonymous_database_paths(without_volumes(task.spec).container_spec, written)",
        "return ()",
        f"{_DATABASES}::test_a_database_stays_with_its_data_and_fails_over_from_its_default_backup",
    ),
    safeguard(
        "database-path-not-followed",
        "a known database's later tasks stay with its recorded path",
        "_paths_outside_project",
        "if keeps_database(service.spec):",
        "if False:",
        f"{_DATABASES}::test_a_database_stays_with_its_data_and_fails_over_from_its_default_backup",
    ),
    safeguard(
        "database-path-on-share-recorded",
        "a path on a file server ties no database to a host",
        "record_paths_of",
        "info.share or ",
        "",
        f"{_DATABASES}::test_a_path_on_a_file_server_is_not_recorded",
    ),
    safeguard(
        "database-path-asked-once",
        "a host that has not reported on a database's path is asked again",
        "record_paths_of",
        "is_settled = False",
        "pass",
        f"{_DATABASES}::test_a_path_is_recorded_only_once_its_host_has_answered",
    ),
    safeguard(
        "database-replicas-share-path",
        "a database's new replica is not sent to another replica's path",
        "_path_for",
        " if is_shared else []",
        "",
        f"{_DATABASES}::test_a_new_replica_is_not_sent_to_the_path_of_another_replica",
    ),
    safeguard(
        "database-successor-without-path",
        "a task that was prepared on another host before its slot's path was recorded is replaced",
        "_pass_on_paths",
        "replace_outdated(tx, misplaced)",
        "pass",
        f"{_DATABASES}::test_a_successor_that_was_created_without_knowing_the_record_never_starts",
    ),
    safeguard(
        "successor-missed-image-volume",
        "a task that was created while its slot's volume was being recorded is replaced",
        "record_written",
        "service is not None and added_volumes(task.spec)",
        "False",
        f"{_DATABASES}::test_a_successor_that_was_created_without_knowing_the_record_never_starts",
    ),
    safeguard(
        "named-database-volume-discarded",
        "a volume that a service mounts by its name outlasts the service",
        "goes_with_service",
        "if any(own.source == volume.spec.name for own in container.mounts):",
        "if False:",
        f"{_DATABASES}::test_an_image_that_moves_its_volume_pauses_the_update",
    ),
    safeguard(
        "database-volume-of-former-service",
        "a service that is created again does not get the former service's volume",
        "recorded_volumes",
        "bool(task.service_id) and mount.service_id == task.service_id",
        "True",
        f"{_DATABASES}::test_the_volume_of_a_removed_service_goes_into_the_trash_and_can_be_undeleted",
    ),
    safeguard(
        "recorded-database-volume-removed",
        "a database's recorded volume outlives the container for which the engine made it",
        "ImageVolumes._remove_with_anonymous",
        "bool(databases or added_volumes(task.spec))",
        "bool(databases)",
        f"{_OUTSIDE}_reports_its_volume_which_stays_once_it_is_recorded",
    ),
    safeguard(
        "moved-database-volume-ignored",
        "a database does not start empty on an image that has moved its VOLUME",
        "ImageVolumes.mounted",
        "require_database_in_place(task, declared_volumes(image.content), declared_variables(image.content))",
        "pass",
        f"{_OUTSIDE}_is_refused_an_image_that_has_moved_its_volume",
    ),
)
