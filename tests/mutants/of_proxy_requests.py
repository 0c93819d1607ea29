"""Safeguards of haproxy's configuration and of its changes."""

from safeguard import Mutant, safeguard

_REQUESTS, _CHANGES = "integration/test_proxy_requests.py", "integration/test_proxy_changes.py"
_REPEATS = "integration/test_proxy_repeats.py"
_LOST = "integration/test_proxy_lost_tasks.py"
_PLANS = "unit/overlay/test_proxy_plan.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "forged-forwarding-headers",
        "a client's own forwarding headers do not reach the task",
        "_FORWARDING_HEADERS",
        "x[^a-z0-9]forwarded.*",
        "x[^a-z0-9]other.*",
        f"{_REQUESTS}::test_a_client_cannot_forge_forwarding_headers",
    ),
    safeguard(
        "every-client-is-trusted",
        "only trusted load balancers name the client",
        "_client",
        'condition = "trusted"',
        'condition = "TRUE"',
        f"{_REQUESTS}::test_a_client_cannot_forge_forwarding_headers",
    ),
    safeguard(
        "request-leaves-its-path",
        "a request cannot leave its route's path with a parent segment",
        "_PARENT_SEGMENT",
        r"(\.|%2e){2}",
        r"(\.|%2e){9}",
        f"{_REQUESTS}::test_errors_are_plain_text",
    ),
    safeguard(
        "path-in-host-header",
        "the Host header cannot choose a path's service",
        "_FIND_ROUTE",
        '" unless { var(txn.host) -m sub / }"',
        '""',
        f"{_REQUESTS}::test_a_malformed_host_has_no_route",
    ),
    safeguard(
        "wildcard-serves-every-name",
        "a certificate serves only the name that it is given for",
        "certificate_line",
        '{certificate_file(name)} {name} {name}."',
        '{certificate_file(name)}"',
        f"{_REQUESTS}::test_a_wildcard_certificate_serves_only_the_name_that_it_is_given_for",
    ),
    safeguard(
        "post-is-repeated",
        "the proxy repeats only idempotent requests",
        "_configuration",
        "TRACE PUT DELETE }",
        "TRACE PUT DELETE POST }",
        f"{_REPEATS}::test_a_request_without_an_answer_ends_in_502",
    ),
    safeguard(
        "client-is-told-to-repeat",
        "a request that a task has not answered ends in 502",
        "_configuration",
        '"option http-server-close",',
        '"http-reuse always",',
        f"{_REPEATS}::test_a_request_without_an_answer_ends_in_502",
    ),
    safeguard(
        "another-user-s-connection-is-aborted",
        "only connections of the proxy's user are aborted",
        "tcp_connections",
        "if owner == uid:",
        "if True:",
        f"{_LOST}::test_only_the_connections_of_the_proxy_s_user_to_the_task_are_aborted",
    ),
    safeguard(
        "connection-to-another-task-is-aborted",
        "only connections to the lost task's address and port are aborted",
        "connections_to",
        "(connection.peer_addr, connection.peer_port) == (server.addr, server.port)",
        "True",
        f"{_LOST}::test_only_the_connections_of_the_proxy_s_user_to_the_task_are_aborted",
    ),
    safeguard(
        "new-task-with-the-address-is-cut-off",
        "a new task that has a lost task's address keeps its connections",
        "connections_to",
        "connection.local_port in local_ports",
        "True",
        f"{_LOST}::test_a_new_task_with_the_same_address_keeps_its_requests",
    ),
    safeguard(
        "websocket-extends-the-drain",
        "a withdrawn task does not wait for its WebSockets",
        "_tasks_frontend",
        "status 101",
        "status 102",
        f"{_CHANGES}::test_a_task_drains_until_its_requests_have_ended_but_not_its_websockets",
    ),
    safeguard(
        "withdrawal-reported-at-once",
        "a withdrawal is reported after the task's requests in flight",
        "ProxyService._follow_changes",
        "self._drains.finish(self._busy,",
        "self._drains.finish((),",
        f"{_CHANGES}::test_a_withdrawal_is_reported_after_the_requests_in_flight",
    ),
    safeguard(
        "unusable-certificate-is-written",
        "a certificate that haproxy cannot load stays out of its files",
        "CertificateFilter.accept",
        "await asyncio.to_thread(_loadable, pem)",
        "pem",
        f"{_CHANGES}::test_an_unusable_certificate_harms_nothing",
    ),
    safeguard(
        "backend-reused-at-once",
        "a backend is reused only after the servers of its former service are deleted",
        "next_state",
        "present.backends.keys() | present.withdrawn.keys()",
        "present.backends.keys()",
        f"{_PLANS}::test_the_backend_of_a_removed_service_is_reused_only_after_its_servers_are_deleted",
    ),
    safeguard(
        "text-becomes-haproxy-syntax",
        "text with a meaning for haproxy reaches neither its files nor its socket",
        "next_state",
        " if words.is_plain_route(route)]",
        "]",
        f"{_PLANS}::test_text_with_a_meaning_reaches_neither_files_nor_commands",
    ),
)
