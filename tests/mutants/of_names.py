"""Safeguards of the containers' name service."""

from safeguard import Mutant, safeguard

_DNS = "component/overlay/test_dns.py"
_INTERNAL = f"{_DNS}::test_no_query_of_an_internal_network_reaches_the_hosts_name_server"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "internal-container-is-forwarded-for",
        "the host asks no name server for a container that has only internal networks",
        "Resolver._has_only_internal_networks",
        "client.networks <= self._internal_subnets().keys()",
        "False",
        _INTERNAL,
    ),
    safeguard(
        "internal-address-is-forwarded-for",
        "a query from an address on an internal network is not forwarded",
        "Resolver._forward",
        "self._may_come_from_internal_network(source)",
        "False",
        _INTERNAL,
    ),
    safeguard(
        "host-asks-an-internal-containers-server",
        "the own name servers of an internal container are asked only from the container",
        "only_from_container",
        "ContainerServer(server.addr, server.in_container)",
        "server",
        f"{_DNS}::test_the_own_name_server_of_an_internal_container_is_asked_only_from_the_container",
    ),
    safeguard(
        "forged-query-is-accepted",
        "a query from an internal network cannot pose as a query from another network",
        "guard_table",
        "(_FORGED_QUERIES, _NAMES_TO_RESOLVER)",
        "(_NAMES_TO_RESOLVER,)",
        "unit/overlay/test_guard.py::test_from_internal_networks_the_host_answers_names_only",
    ),
    safeguard(
        "queries-go-to-a-published-port-53",
        "queries for the resolver do not reach another name server of the host",
        "ResolverAddress.put",
        "not self._has_redirected",
        "False",
        "integration/test_resolver_address.py::"
        "test_queries_reach_the_resolver_beside_a_server_on_port_53_of_all_addresses",
    ),
    safeguard(
        "unlisted-client-gets-any-stack",
        "a name of several stacks is not answered before the client's stack is known",
        "ClusterNames.answer",
        "self._is_in_several_stacks(labels, networks)",
        "False",
        f"{_DNS}::test_a_name_of_two_stacks_waits_until_the_state_tells_the_clients_stack",
    ),
    safeguard(
        "query-bypasses-the-vpn",
        "the host does not repeat a query that a container's VPN has blocked",
        "way_to",
        "not ipaddress.ip_address(addr).is_loopback",
        "False",
        "unit/overlay/test_own_servers.py::test_the_way_to_a_server",
    ),
    safeguard(
        "client-is-created-before-its-db",
        "a stack's private services exist before its services on shared networks",
        "in_order",
        "names.sort(key=late.__contains__)",
        "pass",
        "unit/cli/deploy/test_stack_order.py::test_a_service_on_a_shared_network_comes_after_the_private_services",
    ),
    safeguard(
        "stack-keeps-its-way-out",
        "a stack that asks for an internal network is not deployed on a network with a way out",
        "_require_protection",
        'spec["Internal"] and not stored["Internal"]',
        "False",
        "component/gateway/test_transport_options.py::test_a_stack_does_not_keep_a_way_out_unnoticed",
    ),
    safeguard(
        "declared-name-leads-elsewhere",
        "a short name that a stack declares leads to no other stack",
        "ClusterNames.answer",
        "stack in self._declaring_stacks(labels)",
        "False",
        "control/test_declared_names.py::test_a_service_that_is_not_deployed_keeps_its_name",
    ),
    safeguard(
        "removed-service-frees-its-name",
        "a stack keeps the short name of a service that is removed by hand",
        "ServiceChanges.remove",
        "keep_names_of(tx, service)",
        "pass",
        "control/test_declared_names.py::test_a_stack_of_dockers_client_keeps_the_name_of_a_removed_service",
    ),
    safeguard(
        "left-out-service-frees-its-alias",
        "a stack keeps the aliases of a service that is not deployed",
        "_declare_names",
        "written_names(project)",
        "project.all_services",
        "control/test_declared_names.py::test_a_service_that_is_not_deployed_keeps_its_other_names",
    ),
    safeguard(
        "unknown-client-leaves-its-stack",
        "a client of unknown stack gets no name that its stack may declare",
        "ClusterNames._is_in_several_stacks",
        "if len(stacks) != 1 or",
        "if True or",
        "overlay/test_name_ranks.py::test_a_service_on_a_network_that_the_client_lacks_keeps_its_short_name",
    ),
)
