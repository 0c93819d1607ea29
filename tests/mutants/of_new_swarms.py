"""Safeguards of a new swarm's defaults, and of the addresses of a stack's ports."""

from safeguard import Mutant, safeguard

_ENCRYPTION = "unit/daemon/test_encryption_preflight.py"
_PORTS = "component/cli/deploy/test_stack_port_addresses.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "new-swarm-has-no-backups",
        "a new swarm backs up its volumes, whichever client has created it",
        "first_cluster_spec",
        "new_swarm.BACKUP_EVERY_S",
        "0",
        "component/gateway/test_clients.py::test_a_new_swarm_has_backups_and_image_checks_with_either_client",
    ),
    safeguard(
        "public-swarm-is-in-clear",
        "'swarm init' encrypts on a public address",
        "with_encryption",
        "encrypted=True",
        "encrypted=False",
        f"{_ENCRYPTION}::test_a_swarm_on_a_public_address_is_encrypted",
    ),
    safeguard(
        "dockers-swarm-is-in-clear",
        "'docker swarm init' leaves a public swarm in clear only on a host without WireGuard",
        "with_encryption",
        " and why_cannot_encrypt(transport)",
        "",
        f"{_ENCRYPTION}::test_dockers_client_gets_a_swarm_in_clear_only_on_a_host_without_wireguard",
    ),
    safeguard(
        "clear-networks-have-no-notice",
        "the notice about traffic in clear lasts until the older networks are replaced",
        "clear_traffic",
        " and transports <= {NetworkTransport.ENCRYPTED}",
        "",
        "unit/manager/monitoring/status/test_clear_traffic.py",
    ),
    safeguard(
        "stack-ignores-a-ports-address",
        "a stack's port is open only on the address that its file names",
        "from_short",
        "    targets, published = _ranges(short)",
        '    targets, published = _ranges(short := short._replace(ip=""))',
        f"{_PORTS}::test_each_port_is_published_on_its_address_and_the_file_can_be_deployed_again",
    ),
    safeguard(
        "stack-cuts-off-a-ports-clients",
        "a stack's port that is open to everybody is closed only on the user's order",
        "require_no_open_port",
        "if name not in present:",
        "if True:",
        f"{_PORTS}::test_a_port_that_is_open_to_everybody_is_closed_only_on_the_users_order",
    ),
)
