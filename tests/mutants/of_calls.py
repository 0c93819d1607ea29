"""Safeguards of calls: no change is made twice, and nobody takes up the memory, places or time of others."""

from safeguard import Mutant, safeguard

_FORWARDING, _LISTENER = "component/manager/control/test_forwarding.py", "component/gateway/test_tls_listener.py"
_TUNNEL, _AUDIT = "component/gateway/test_tunnel.py", "component/manager/access/test_audit.py"

MUTANTS: tuple[Mutant, ...] = (
    # -- once, and with the right outcome
    safeguard(
        "change-sent-to-the-next-leader",
        "a change that the lost leader may have stored is not made again by the next one",
        "manager/leading/forward.py",
        "if call.effect is not Effect.IDEMPOTENT or forwarded:",
        "if forwarded:",
        f"{_FORWARDING}::test_a_change_that_may_have_arrived_is_not_sent_again",
    ),
    safeguard(
        "change-sent-to-another-manager",
        "a change that a dead manager may have passed on is not sent to another one",
        "proto/control/failover.py",
        "if not was_never_sent(exc) and not call.fails_over:",
        "if False:",
        f"{_FORWARDING}::test_a_client_sends_a_change_to_no_other_manager_when_its_own_dies",
    ),
    safeguard(
        "late-change-taken-for-refused",
        "nobody is told that a change failed which the leader may still store",
        "manager/leading/forward.py",
        "exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED and call.effect is Effect.READ:",
        "exc.code() is grpc.StatusCode.DEADLINE_EXCEEDED:",
        f"{_FORWARDING}::test_a_change_that_the_leader_does_not_answer_in_time_may_have_been_stored",
    ),
    safeguard(
        "calls-broken-off-by-a-renewal",
        "calls under way end in peace when the gateway's certificate is renewed",
        "gateway/connector.py",
        "        await self._clock.sleep(RETIRE_S)\n",
        "",
        "component/gateway/test_connector.py",
    ),
    safeguard(
        "unknown-outcome-noted-as-refused",
        "the audit trail does not call a change refused that was stored",
        "manager/audit/auditor.py",
        "if not (exc.retryable or isinstance(exc, OutcomeUnknown)):",
        "if not exc.retryable:",
        f"{_AUDIT}::test_a_change_of_unknown_outcome_is_not_noted_as_refused_and_names_are_cut",
    ),
    safeguard(
        "late-reports-set-hosts-back",
        "a host's late report does not hold a task that may stop",
        "manager/dispatcher/withdrawals.py",
        "max(fence, self._applied.get(node_id, _NOTHING))",
        "fence",
        "unit/manager/dispatcher/test_withdrawals.py"
        "::test_a_late_confirmation_of_an_earlier_state_does_not_set_a_host_back",
    ),
    # -- limits of time
    safeguard(
        "manager-looked-for-without-end",
        "a client looks for a manager no longer than its caller waits",
        "proto/control/failover.py",
        "min(self._retry_timeout_s, timeout_s)",
        "self._retry_timeout_s",
        f"{_FORWARDING}::test_a_client_looks_for_a_manager_no_longer_than_its_caller_waits",
    ),
    safeguard(
        "logs-asked-for-without-end",
        "whoever reads logs learns that no manager answers",
        "gateway/streams/logs.py",
        "if not exc.retryable or self._clock.monotonic() - heard_s > timeout_s:",
        "if not exc.retryable:",
        "component/gateway/test_logs.py::test_logs_are_asked_for_again_only_for_a_limited_time",
    ),
    safeguard(
        "silent-strangers-kept",
        "who says nothing over TCP is let go",
        "gateway/auth/tls_listener.py",
        "asyncio.timeout(HANDSHAKE_LIMIT_S)",
        "asyncio.timeout(None)",
        f"{_LISTENER}::test_a_client_that_says_nothing_is_let_go",
    ),
    # -- limits of memory and places
    safeguard(
        "any-number-of-connections",
        "strangers do not use up the gateway's open files",
        "gateway/auth/tls_listener.py",
        "if self._open >= MAX_CONNECTIONS:",
        "if False:",
        f"{_LISTENER}::test_connections_beyond_the_limit_are_closed_until_others_end",
    ),
    safeguard(
        "answers-kept-for-slow-clients",
        "a client over TCP that reads slowly does not fill the gateway's memory",
        "gateway/auth/tls_listener.py",
        "            await self._writer.drain()\n",
        "",
        f"{_LISTENER}::test_neither_a_slow_client_nor_a_slow_api_fills_the_gateways_memory",
    ),
    safeguard(
        "requests-kept-for-a-slow-api",
        "a client over TCP that sends faster than the API takes it does not fill the gateway's memory",
        "gateway/auth/tls_listener.py",
        "        await inner.drain()\n",
        "",
        f"{_LISTENER}::test_neither_a_slow_client_nor_a_slow_api_fills_the_gateways_memory",
    ),
    safeguard(
        "events-kept-for-slow-clients",
        "a client that reads events slowly does not fill the gateway's memory",
        "gateway/streams/events.py",
        "asyncio.Queue(MAX_WAITING)",
        "asyncio.Queue()",
        "component/gateway/test_events.py"
        "::test_a_client_that_reads_slowly_does_not_fill_the_gateways_memory_with_events",
    ),
    safeguard(
        "lines-without-end",
        "an engine that sends a line without end does not fill the gateway's memory",
        "gateway/engine.py",
        "if len(rest) > _MAX_LINE_BYTES:",
        "if False:",
        f"{_TUNNEL}::test_a_line_without_end_from_the_engine_is_not_kept",
    ),
    safeguard(
        "answers-without-end",
        "an engine that answers without end does not fill the gateway's memory",
        "gateway/streams/exec_attach.py",
        "if self.ended or len(self._kept) >= _MAX_ANSWER_BYTES:",
        "if self.ended:",
        f"{_TUNNEL}::test_an_engine_that_answers_without_end_instead_of_a_stream_is_not_listened_to",
    ),
    safeguard(
        "former-leaders-kept",
        "a manager does not keep its connections to all former leaders",
        "manager/leading/forward.py",
        "if len(self._leaders) > MAX_CHANNELS:",
        "if False:",
        f"{_FORWARDING}::test_connections_to_former_leaders_are_closed",
    ),
    safeguard(
        "streams-blocked-by-another",
        "answers that nobody reads on one stream do not keep a node's others waiting",
        "proto/multiplex/peers.py",
        "stream.idle or self.charged_bytes",
        "self.charged_bytes",
        "component/proto/test_multiplex_limits.py::test_answers_that_nobody_reads_do_not_block_a_nodes_other_streams",
    ),
    safeguard(
        "trail-filled-with-refusals",
        "whoever is refused again and again adds few entries to the trail",
        "manager/audit/trail.py",
        "self._refusals[who] > MAX_WAITING",
        "False",
        f"{_AUDIT}::test_whoever_is_refused_again_and_again_does_not_fill_the_trail",
    ),
    safeguard(
        "notes-of-any-length",
        "a long name in a refused request does not fill the managers' memory",
        "manager/audit/request.py",
        "one_line(name, MAX_NAME_CHARS)",
        "name",
        f"{_AUDIT}::test_a_change_of_unknown_outcome_is_not_noted_as_refused_and_names_are_cut",
    ),
)
