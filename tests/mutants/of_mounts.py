"""Safeguards of a Compose project's mounts: no data is hidden or filled twice, and no archive leads outside."""

from safeguard import Mutant, safeguard

_PLACED = "unit/cli/deploy/test_placement_of_data.py"
_ARCHIVES = "unit/common/test_secret_archives.py::test_an_entry_that_leads_elsewhere_is_refused"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "seeded-twice",
        "a directory's volume is filled only once",
        "PlacementFacts.directories_to_seed",
        " and volume not in self.copies:",
        ":",
        f"{_PLACED}::test_a_directory_is_seeded_once_also_after_down",
    ),
    safeguard(
        "half-seeded-volume-used",
        "a volume that was not filled to its end does not count as existing",
        "complete_volumes",
        ' not in ("running", "failed")',
        " not in ()",
        f"{_PLACED}::test_a_volume_whose_seeding_was_interrupted_is_seeded_again",
    ),
    safeguard(
        "started-away-from-data",
        "no service is made while the host with its data is down",
        "_available",
        "    if not available and facts.is_new(group):\n",
        "    if False:\n",
        f"{_PLACED}::test_nothing_starts_while_the_host_with_the_data_is_down",
    ),
    safeguard(
        "silent-host-ignored",
        "a written path is not created while a host that may have it does not answer",
        "choose_host",
        "    _refuse_silent_hosts(group, deciding_paths, bound.hosts)\n",
        "",
        f"{_PLACED}::test_nothing_starts_while_the_host_with_the_data_is_down",
    ),
    safeguard(
        "constrained-away-from-path",
        "a new constraint does not take a service away from the path that it has written to",
        "_refuse_leaving_pinned_host",
        "if not candidates or pinned in candidates:",
        "if True:",
        f"{_PLACED}::test_a_new_constraint_waits_until_the_written_path_is_copied",
    ),
    safeguard(
        "outdated-path-chosen",
        "no service is started on an outdated copy of a path",
        "_has_outdated_copy",
        "if not host.details(path).is_outdated:",
        "if True:",
        "unit/cli/deploy/test_host_paths.py::test_a_constraint_does_not_lead_to_an_outdated_copy",
    ),
    safeguard(
        "parent-started-empty",
        "a parent that is only read does not follow a path in it to a host that lacks the rest",
        "_refuse_parent_on_several_hosts",
        "if contains_moved_path and len(hosts) > 1:",
        "if False:",
        "unit/cli/deploy/test_host_paths.py::test_a_parent_that_is_only_read_stays_behind_and_never_starts_empty",
    ),
    safeguard(
        "sent-files-emptied",
        "a clone that lacks a file does not replace the deployed one with an empty directory",
        "place_data",
        "    shadowing.require_sent_files(stack, storage, deployed)\n",
        "",
        f"{_PLACED}::test_a_clone_without_a_sent_path_does_not_empty_it",
    ),
    safeguard(
        "renamed-directory-refilled",
        "a service does not lose its volume when the directory gets another name",
        "place_data",
        "shadowing.require_same_volumes(stack, storage, seeded, deployed)",
        "pass",
        f"{_PLACED}::test_another_name_for_a_written_directory_does_not_replace_its_volume",
    ),
    safeguard(
        "kept-data-gets-new-password",
        "no password is generated for the volumes that down has kept",
        "generate_secrets",
        "    if volume := unproven and _volume_left(client, project.name):\n",
        '    if volume := "":\n',
        "unit/cli/deploy/applying/test_generated_secrets.py::test_the_data_of_a_project_that_is_down_keeps_its_password",
    ),
    safeguard(
        "left-out-writer-forgotten",
        "a directory is a volume even while the service that writes to it is not started",
        "_Mounts.__init__",
        ", **project.disabled}",
        "}",
        "unit/cli/composefile/cluster/test_mounts.py"
        "::test_a_directory_stays_a_volume_when_its_writer_is_not_started",
    ),
    safeguard(
        "archive-is-a-link",
        "an archive cannot make the engine mount a path of the host",
        "_is_valid",
        "        return not member.issym()\n",
        "        return True\n",
        _ARCHIVES,
    ),
    safeguard(
        "archive-written-through-link",
        "an archive writes nothing behind a link",
        "_is_valid",
        " and stat.S_ISDIR(earlier[directory].mode)",
        "",
        _ARCHIVES,
    ),
    safeguard(
        "paths-shown-to-operators",
        "only those who may mount a host's path learn whether it exists",
        "HostSearch.find",
        "            require_bind(require_caller(view, ORIGIN.get()))\n",
        "",
        "component/manager/resources/volume_records/test_finding_hosts.py"
        "::test_an_operator_learns_of_no_path_and_labels_no_volume_for_another_stack",
    ),
    safeguard(
        "edited-file-leaves-its-volume",
        "a file that has a volume keeps it, whatever the client has at its path",
        "is_data_file",
        "if file_volume(project.name, portable) in deployed.volumes:",
        "if False:",
        "unit/cli/deploy/test_data_files.py::test_a_file_keeps_its_volume_whatever_the_client_has",
    ),
    safeguard(
        "single-file-follows-a-link",
        "a link in the place of a volume's file does not lead a container to the host's files",
        "_mount_regular_file",
        " | os.O_NOFOLLOW",
        "",
        "integration/test_single_files.py::test_a_link_in_the_files_place_is_not_followed",
    ),
)
