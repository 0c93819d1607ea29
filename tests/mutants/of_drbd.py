"""Safeguards of a host's copies of volumes with a synchronous standby."""

from safeguard import Mutant, safeguard

COPIES = "integration/test_synchronous_copies.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "drbd-image-mounted-bare",
        "an image that DRBD has is never mounted directly",
        "VolumeStore.mount",
        "if self.is_replicated(name):",
        "if False:",
        f"{COPIES}::test_after_a_reboot_nothing_is_mounted_without_an_order",
    ),
    safeguard(
        "standby-over-another-volume",
        "a standby never takes the image of another volume",
        "CopyFiles.is_adoptable",
        " and self.roles.primary_id == self._node_id",
        "",
        f"{COPIES}::test_another_volume_of_the_name_is_neither_overwritten_nor_removed",
    ),
    safeguard(
        "connects-without-a-grant",
        "a host connects only after the managers have granted it",
        "DrbdSteps._connect",
        "answer.verdict is not FenceVerdict.GRANTED",
        "answer.verdict is FenceVerdict.REFUSED",
        f"{COPIES}::test_no_connection_begins_without_a_grant",
    ),
    safeguard(
        "refused-primary-resumes",
        "the handler resumes writes only after a grant",
        "SynchronousVolumes._may_go_on",
        "return verdict is FenceVerdict.GRANTED",
        "return True",
        f"{COPIES}::test_the_handler_outwaits_the_managers_and_a_restart_of_the_daemon",
    ),
    safeguard(
        "frozen-step-holds-the-loop",
        "a step that hangs on a frozen device does not keep the loser from ending the freeze",
        "VolumeLoop._advance",
        "if is_busy and not copy.is_suspended:",
        "if is_busy:",
        f"{COPIES}::test_the_loser_ends_its_freeze_although_a_step_hangs",
    ),
    safeguard(
        "down-beside-a-handler",
        "a resource goes down only after its handlers have ended",
        "DrbdSteps._down",
        "await self._until_handlers_ended()",
        "pass",
        f"{COPIES}::test_a_waiting_handler_is_refused_before_its_resource_goes_down",
    ),
)
