"""Safeguards of images that nodes give each other: nobody gets another one than the name means."""

from safeguard import Mutant, safeguard

_SERVICE, _UNIT = "component/manager/tasks/images/test_images_service.py", "unit/agent/images/test_images.py"
_CHOICE = "component/manager/tasks/images/test_images_choice.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "tagged-image-removed",
        "an image that a user has tagged is not removed",
        "superseded",
        " and all(map(is_swarm_tag, present[image_id].names))",
        "",
        "unit/agent/images/test_owned.py::test_only_our_untagged_images_with_a_successor_are_superseded",
    ),
    safeguard(
        "rollback-image-removed",
        "the image of a service's previous spec is not removed",
        "_in_use",
        "(service.spec, service.previous_spec)",
        "(service.spec,)",
        "component/manager/tasks/images/test_image_upkeep.py"
        "::test_copies_go_when_no_rollback_needs_them_and_a_users_builds_stay",
    ),
    safeguard(
        "image-of-anybody",
        "nodes get only the image that a service was made with",
        "sources",
        "    wanted = key or copies[0].key\n",
        "    wanted = copies[0].key\n",
        f"{_UNIT}::test_only_what_a_name_meant_when_the_service_was_made_is_taken",
    ),
    safeguard(
        "image-described-otherwise",
        "a node sends the image that it was asked for",
        "described",
        "    if content.key != key:\n",
        "    if False:\n",
        f"{_SERVICE}::test_a_node_sends_only_what_it_was_asked_for",
    ),
    safeguard(
        "layer-unchecked",
        "each layer has its digest",
        "LayerCache.adding",
        "            if found != digest:\n",
        "            if False:\n",
        f"{_SERVICE}::test_a_node_sends_only_what_it_was_asked_for",
    ),
    safeguard(
        "configuration-as-given",
        "engines read in a configuration what was checked",
        "configuration_for",
        "    return msgspec.json.encode(made)\n",
        "    return given\n",
        f"{_UNIT}::test_a_configuration_that_engines_would_read_otherwise_is_not_passed_on",
    ),
    safeguard(
        "images-of-any-name",
        "a node cannot put anything else into a request to another engine",
        "ImagesServicer.Describe",
        "            if not is_image_reference(name):\n",
        "            if False:\n",
        f"{_SERVICE}::test_only_names_of_images_are_passed_on",
    ),
    safeguard(
        "images-for-all-nodes",
        "a node gets only images of its own tasks",
        "key_for",
        "    if task.node_id != node_id or ",
        "    if ",
        f"{_SERVICE}::test_nodes_get_only_images_that_their_tasks_need",
    ),
    safeguard(
        "workers-images-without-a-record",
        "without a record only managers' images count",
        "ImageCopies.find",
        "            if key and not any(copy.key == key for copy in copies):\n"
        "                copies += await search.ask(workers)\n",
        "            if not any(copy.key == key for copy in copies):\n"
        "                copies += await search.ask(workers)\n",
        f"{_CHOICE}::test_without_a_record_only_the_images_of_managers_count",
    ),
    safeguard(
        "worker-before-registry",
        "a node takes another node's image only if no registry has one of that name",
        "TaskImages._with_key",
        "            if named is not None and not is_own:\n",
        "            if True:\n",
        "component/manager/tasks/images/test_images_rebuilt.py::test_a_registry_is_believed_before_another_node",
    ),
    safeguard(
        "push-before-build",
        "no earlier push of its tag replaces a Compose build",
        "TaskImages._with_key",
        "            if task.build_architecture:\n",
        "            if False:\n",
        "component/manager/tasks/images/test_project_images.py::test_a_build_wins_over_an_earlier_push_of_its_tag",
    ),
    safeguard(
        "all-remove-their-copies",
        "of nodes that remove an image at the same time, one keeps it",
        "ImageNeeds.last_copy_of",
        " and (c.node_id, c.id) not in self._removing]",
        "]",
        "component/manager/tasks/images/test_image_removal.py::test_of_nodes_that_remove_an_image_at_the_same_time_one_has_to_keep_it",
    ),
    safeguard(
        "cut-off-node-prunes-everything",
        "a node that reaches no manager keeps the images of its tasks",
        "ImageRemoval.prune_if_any_is_needed",
        "needed |= spared(images, _needs_of(self._tasks()))",
        "needed |= {}",
        "component/manager/tasks/images/test_image_removal.py::test_while_no_manager_answers_only_the_images_of_the_nodes_own_tasks_are_spared",
    ),
    safeguard(
        "nobody-asked-before-leading",
        "a leader that cannot ask nodes yet has the request repeated",
        "QueryBroker.wait_for_new_listener",
        "            self._streams.require_leading()\n            now_s",
        "            now_s",
        f"{_CHOICE}::test_a_leader_that_cannot_ask_nodes_yet_does_not_say_that_none_has_the_image",
    ),
    safeguard(
        "all-asked-for-each-that-returns",
        "a search asks each node once, however many come back meanwhile",
        "_Search.ask",
        " if node_id not in known]",
        "]",
        f"{_CHOICE}::test_nodes_are_asked_once_however_many_others_come_back",
    ),
    safeguard(
        "ignored-files-are-built-in",
        "files that .dockerignore excludes never reach the builder",
        "BuildContext._entries",
        "is_included = not ignored.matches(name)",
        "is_included = True",
        "unit/cli/deploy/test_builds.py::test_ignored_files_stay_out_of_the_archive",
    ),
    safeguard(
        "registry-replaces-a-build",
        "no registry's image replaces one that the project builds",
        "translate",
        "built = {build.image for build in builds_of(project)}",
        "built = set()",
        "unit/cli/deploy/test_builds.py::test_a_shared_image_is_built_once_and_never_taken_from_a_registry",
    ),
)
