"""Safeguards against closing a file descriptor twice, and against using the number of a closed descriptor."""

from safeguard import Mutant, safeguard

_OVERLAY = "component/overlay/test_descriptors.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "dropped-snapshot-is-closed-again",
        "the file of a snapshot that is being received is closed once, also if it cannot be deleted",
        "SnapshotStore.drop_incoming",
        "incoming, self._incoming = self._incoming, None",
        "incoming = self._incoming",
        "raft/test_journal.py::test_each_file_is_closed_once_although_the_disk_fails",
    ),
    safeguard(
        "udp-relay-gets-another-file",
        "the UDP relay, which has no privileges, gets no other file than the port's socket",
        "UdpControl.ask",
        "[sock.dup()]",
        "[sock]",
        f"{_OVERLAY}::test_the_udp_relay_gets_no_other_file_after_a_cancelled_request",
    ),
    safeguard(
        "query-is-sent-from-another-namespace",
        "a container's DNS query is sent from no other network namespace than the container's",
        "DnsRedirect._entered",
        "if self.udp.fileno() < 0:",
        "if False:",
        f"{_OVERLAY}::test_no_query_is_sent_from_the_namespace_of_a_socket_that_has_got_the_number_of_a_closed_one",
    ),
)
