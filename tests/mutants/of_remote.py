"""Safeguards of the command ``pyswarm``: it reaches the swarm that its user means, and no other."""

from safeguard import Mutant, safeguard

_FAILOVER = "component/cli/api/test_failover.py"
_TLS = "component/cli/api/test_tls.py"
_ENDPOINT = "unit/cli/api/test_endpoint.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "any-server-is-trusted",
        "the client verifies the server's certificate",
        "_client_context",
        "    if not files.verify:\n",
        "    if True:\n",
        f"{_TLS}::test_a_failure_of_tls_is_one_line_with_its_cause",
    ),
    safeguard(
        "foreign-ssh-socket-is-used",
        "a command takes over only an SSH connection of its own user",
        "_private_directories",
        "found.st_uid == os.geteuid() and ",
        "",
        "integration/test_ssh_logins.py::test_a_socket_that_another_user_could_have_made_is_not_used",
    ),
    safeguard(
        "remote-changes-are-silent",
        "a command that changes a remote swarm names it",
        "Client._send_change",
        "            self.host.announce()\n",
        "            pass\n",
        f"{_TLS}::test_an_operator_deploys_and_removes_a_stack_and_is_told_which_swarm_changes",
    ),
    safeguard(
        "another-swarm-is-used",
        "a learned manager is used only if it reports the same swarm",
        "Attempt._connect",
        'is_member = self._swarm_id in ("", self.report.swarm_id)',
        "is_member = True",
        f"{_FAILOVER}::test_a_host_that_is_now_in_another_swarm_is_not_used",
    ),
    safeguard(
        "changes-fail-over",
        "a change that may have arrived is not sent to another manager",
        "Client._send_change",
        "            answer = exchange()\n",
        "            answer = self._read(exchange)\n",
        f"{_FAILOVER}::test_a_change_whose_answer_is_lost_is_not_sent_again",
    ),
    safeguard(
        "any-manager-leaves",
        "a command for one host does not go to another manager",
        "pass_client",
        "any_manager=name not in _FOR_ONE_HOST",
        "any_manager=True",
        f"{_FAILOVER}::test_commands_for_one_host_stay_with_the_contexts_own",
    ),
    safeguard(
        "stopped-daemon-means-another-swarm",
        "commands on a host whose daemon is stopped do not go to Docker's current context",
        "chosen_context",
        "is_visible(os.path.dirname(DEFAULT_SOCKET))",
        "is_visible(DEFAULT_SOCKET)",
        f"{_ENDPOINT}::test_each_way_to_choose_a_daemon_takes_precedence_over_those_before",
    ),
    safeguard(
        "any-text-is-a-hostname",
        "ssh gets no hostname that is an option or a shell's command",
        "parse_address",
        "    if not _NAME.fullmatch(address.host):\n",
        "    if not address.host:\n",
        f"{_ENDPOINT}::test_an_invalid_address_is_refused_without_showing_a_password",
    ),
)
