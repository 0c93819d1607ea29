"""Safeguards of the command ``pyswarm``: it reaches the swarm that its user means, and no other."""

from safeguard import Mutant, safeguard

_TLS = "component/cli/test_tls.py"
_ENDPOINT = "unit/cli/test_endpoint.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "any-server-is-trusted",
        "the client verifies the server's certificate",
        "cli/remote/tcp.py",
        "    if not files.verify:\n",
        "    if True:\n",
        f"{_TLS}::test_a_failure_of_tls_is_one_line_with_its_cause",
    ),
    safeguard(
        "remote-changes-are-silent",
        "a command that changes a remote swarm names it",
        "cli/api/client.py",
        "            self.host.announce()\n",
        "            pass\n",
        f"{_TLS}::test_an_operator_deploys_and_removes_a_stack_and_is_told_which_swarm_changes",
    ),
    safeguard(
        "stopped-daemon-means-another-swarm",
        "commands on a host whose daemon is stopped do not go to Docker's current context",
        "cli/api/endpoint.py",
        "os.path.exists(os.path.dirname(DEFAULT_SOCKET))",
        "os.path.exists(DEFAULT_SOCKET)",
        f"{_ENDPOINT}::test_each_way_to_choose_a_daemon_takes_precedence_over_those_before",
    ),
    safeguard(
        "any-text-is-a-hostname",
        "ssh gets no hostname that is an option or a shell's command",
        "cli/remote/address.py",
        "    if not _NAME.fullmatch(address.host):\n",
        "    if not address.host:\n",
        f"{_ENDPOINT}::test_an_invalid_address_is_refused_without_showing_a_password",
    ),
)
