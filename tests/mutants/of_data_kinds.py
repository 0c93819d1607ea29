"""Safeguards of the rarer kinds of data: disks inside a path or a volume, and the volumes of images."""

from safeguard import Mutant, safeguard

_KINDS = "component/manager/volume_data/test_data_kinds.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "inner-disk-forgotten",
        "a task waits for a disk inside its path",
        "with_inner_disks",
        "info.inner_disks is None or",
        "True or",
        f"{_KINDS}::test_a_task_waits_for_a_disk_inside_its_path",
    ),
    safeguard(
        "unsent-without-disk",
        "unsent data does not return while one of its disks is not mounted",
        "why_not_returnable",
        "if copy.absent_disk:",
        "if False:",
        f"{_KINDS}::test_unsent_data_does_not_return_without_one_of_its_disks",
    ),
    safeguard(
        "image-volume-returns-apart",
        "the volume of an image returns to the host of its replica's other data",
        "node_to_return_to",
        "if volume.node_id in node_ids:",
        "if True:",
        f"{_KINDS}::test_the_volume_of_an_image_returns_to_the_new_host_of_its_service",
    ),
    safeguard(
        "mounted-volume-emptied",
        "the engine is not asked to remove a volume whose directory is a mount point",
        "plan_deletion",
        "if facts.is_mount_point:",
        "if False:",
        "integration/test_volume_trash.py::test_a_disk_that_is_mounted_as_a_volume_keeps_its_files",
    ),
)
