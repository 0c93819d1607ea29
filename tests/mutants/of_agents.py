"""Safeguards of the hosts that run tasks: a container is started once, and keeps what it needs while it runs."""

from safeguard import Mutant, safeguard

_RESTART = "component/agent/test_restart.py"
_QUERIES = "component/proto/test_node_queries.py"
_VIPS = "component/overlay/test_vip_updates.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "started-before-stored",
        "no container is started twice because its agent ended in between",
        "agent/task_manager.py",
        "                    await self._context.journal.durable(mark)\n",
        "                    pass\n",
        f"{_RESTART}::test_a_container_is_not_started_before_that_is_stored",
    ),
    safeguard(
        "evicted-container-kept",
        "the disk space of an evicted task is freed",
        "agent/transitions.py",
        "TaskState.REMOVE or situation.evicted",
        "TaskState.REMOVE",
        "component/agent/test_disk_limit.py::test_a_task_above_its_limit_is_evicted_and_its_container_removed",
    ),
    safeguard(
        "last-lines-removed",
        "whoever follows a log gets the last lines of a container that is removed",
        "agent/task_manager.py",
        "                await self._context.logs.until_read(self.task.id)\n",
        "",
        "component/manager/logs/test_logs_service.py::test_a_container_is_kept_for_a_while_until_its_last_lines_are_read",
    ),
    safeguard(
        "orphans-answer",
        "a container of an ended task does not answer for an address that others may have",
        "agent/worker.py",
        "self._stop(container, cut_off=True)",
        "self._stop(container, cut_off=False)",
        f"{_RESTART}::test_a_running_orphan_is_stopped",
    ),
    safeguard(
        "files-swept-away",
        "secrets of a task that is about to start stay in place",
        "agent/secrets_configs.py",
        "            if task_id in self._users:\n                return\n",
        "",
        "component/agent/test_files.py::test_the_files_of_a_task_that_is_not_started_yet_are_not_swept_away",
    ),
    safeguard(
        "redirected-without-a-pause",
        "managers that name each other as the leader are not asked again and again",
        "agent/session.py",
        " and redirects < _MAX_REDIRECTS:",
        ":",
        "component/agent/test_session.py::test_managers_that_redirect_to_each_other_are_not_asked_without_a_pause",
    ),
    safeguard(
        "any-number-of-links",
        "users in containers do not use up the daemon's open files",
        "agent/enginelink.py",
        "if self._open > MAX_CONNECTIONS:",
        "if False:",
        "component/agent/test_engine_links.py::test_a_node_opens_a_limited_number_of_connections_to_its_engine",
    ),
    safeguard(
        "answers-too-large-to-send",
        "an answer that managers would not accept is replaced by the reason",
        "agent/queries.py",
        "if len(body) > MAX_ANSWER_BYTES:",
        "if False:",
        f"{_QUERIES}::test_an_answer_too_large_for_a_manager_is_refused_by_the_node",
    ),
    safeguard(
        "questions-lost-with-a-session",
        "a question that a stream left unanswered is sent again",
        "manager/nodequery/broker.py",
        " or stream.continues(pending.sent_on)",
        "",
        f"{_QUERIES}::test_a_question_outlasts_its_session_and_is_carried_out_once",
    ),
    safeguard(
        "questions-carried-out-twice",
        "an agent does only once what it is asked again",
        "agent/queries.py",
        "if query.id not in self._answers:",
        "if True:",
        f"{_QUERIES}::test_a_question_outlasts_its_session_and_is_carried_out_once",
    ),
    safeguard(
        "questions-repeated-to-any-agent",
        "an agent that cannot know what was done is not asked again",
        "manager/nodequery/broker.py",
        ' and self.listener == other.listener != ""',
        "",
        f"{_QUERIES}::test_a_question_is_not_repeated_to_an_agent_that_would_do_it_twice",
    ),
    safeguard(
        "renewed-by-the-former-certificate",
        "a certificate is renewed by its own life",
        "daemon/certificates/renewal.py",
        "        self._taken.set()\n",
        "",
        "component/daemon/test_renewal.py::"
        "test_a_certificate_with_a_shorter_life_than_the_one_before_is_renewed_in_time",
    ),
    safeguard(
        "new-leader-expects-nobody",
        "a new leader asks nodes for an image that have not found it yet",
        "manager/nodequery/broker.py",
        "if node.status.state in _HEARD_OF",
        "if False",
        "component/manager/images/test_images_choice.py::"
        "test_a_new_leader_waits_for_the_node_that_has_the_image_of_a_new_service",
    ),
    safeguard(
        "withdrawals-wait",
        "only further tasks may wait before they come into containers' tables",
        "overlay/vips/service.py",
        " and can_wait(before[networks], want):",
        ":",
        f"{_VIPS}::test_a_withdrawn_task_leaves_the_table_at_once_during_a_pause",
    ),
    safeguard(
        "failed-table-stays",
        "a table that could not be changed is tried again",
        "overlay/vips/service.py",
        "if any(job.error or job.flows_error for job in jobs):",
        "if False:",
        f"{_VIPS}::test_a_table_that_could_not_be_changed_is_tried_again",
    ),
    safeguard(
        "retries-wait-for-each-other",
        "a table's first failure does not wait as long as what keeps failing",
        "overlay/vips/service.py",
        "(job.error and not client.complaint) or (job.flows_error and client.stale == _NO_FLOWS)",
        "False",
        f"{_VIPS}::test_a_container_that_keeps_failing_does_not_delay_the_retry_of_another",
    ),
    safeguard(
        "stale-flows-stay",
        "flows that could not be forgotten are searched again",
        "overlay/vips/service.py",
        "self.known and self.stale == _NO_FLOWS",
        "self.known",
        f"{_VIPS}::test_flows_that_could_not_be_forgotten_are_tried_again_each_time",
    ),
)
