"""Safeguards of published ports."""

from safeguard import Mutant, safeguard

_RESTRICTED = "integration/test_restricted_ports.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "mesh-forwards-without-the-allowlist",
        "the mesh forwards a restricted port only for admitted clients",
        "_fixed_chains",
        "{other} {_TO_HERE} drop",
        "{other} {_TO_HERE} counter",
        f"{_RESTRICTED}::test_a_port_is_closed_while_its_allowlist_is_missing",
    ),
    safeguard(
        "relay-listens-without-the-allowlist",
        "the relay of a restricted port takes only admitted clients",
        "set_admission",
        "if not is_restricted:",
        "if True:",
        f"{_RESTRICTED}::test_a_relay_accepts_no_connection_that_it_could_forward_after_the_repair",
    ),
    safeguard(
        "open-connection-needs-no-admission",
        "the open connections of a restricted port's relay take only admitted clients",
        "restrict_sockets",
        "if sock.family == socket.AF_INET6:",
        "if False:",
        "integration/test_ipv6_relays.py::test_an_open_connection_follows_the_restriction_of_its_port",
    ),
    safeguard(
        "flood-ends-the-flows-of-other-ports",
        "a flood of one UDP port takes no flow from another port",
        "UdpRelay._begin_flow",
        "max(self._ports.values(),",
        "max([port for port in self._ports.values() if port.flows][-1:],",
        "integration/test_udp_relay.py::test_a_flood_ends_only_the_idle_flows_of_its_own_port",
    ),
    safeguard(
        "smtp-is-relayed",
        "port 25 is relayed over IPv6 only on request",
        "PortFamilies.is_withheld",
        "_SMTP_PORT in (published, target)",
        "False",
        "unit/manager/cluster/overlaymap/test_withheld_ports.py",
    ),
    safeguard(
        "domain-target-is-relayed",
        "the target of a domain is relayed over IPv6 only on request",
        "PortFamilies.is_withheld",
        "target in self._domain_ports or ",
        "",
        "unit/manager/cluster/overlaymap/test_withheld_ports.py",
    ),
    safeguard(
        "unknown-domain-target-is-relayed",
        "no TCP port is relayed before the image's port for domains is known",
        "PortFamilies.is_withheld",
        " or UNKNOWN_PORT in self._domain_ports",
        "",
        "unit/manager/cluster/overlaymap/test_withheld_ports.py",
    ),
    safeguard(
        "host-port-is-relayed",
        "a withheld port in mode host admits no IPv6 client",
        "_is_withheld_from_ipv6",
        "port.host_ip or not port.published_port",
        "True",
        "unit/manager/cluster/overlaymap/test_withheld_ports.py",
    ),
    safeguard(
        "renumbered-port-opens",
        "another client does not open a port on one address by changing both of its numbers",
        "_inherited_address",
        "if limited and all(map(is_on_all_addresses, replaced)):",
        "if False:",
        "gateway/test_kept_options.py::test_a_port_does_not_open_when_both_of_its_numbers_change",
    ),
    safeguard(
        "guarded-port-moves-in",
        "a project does not move in while only its server's firewall guards a port",
        "guarding_rule",
        "if not _drops_before_accepting(steps):",
        "if True:",
        "unit/cli/deploy/test_move_in_ports.py::test_a_rule_that_guards_a_port_is_an_obstacle",
    ),
)
