"""Creates a new cluster: its IDs, its CA, its tokens and its first node."""

import msgspec

from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import new_id
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import new_join_token
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.security.unlock_key import new_unlock_key, parse_unlock_key
from pyswarm.common.types import (
    Cluster,
    JoinTokens,
    ManagerStatus,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeStatus,
)
from pyswarm.common.types.backup_store import BackupStores
from pyswarm.common.types.takeover import FormerSwarm
from pyswarm.daemon.addresses import check_listen_addr, choose_manager_addrs, host_addresses, port_of
from pyswarm.daemon.hostsettings import DOCKERS_SUBNET_SIZE
from pyswarm.daemon.membership.preflight import check_local_address, local_data_path_addr
from pyswarm.daemon.state import Membership
from pyswarm.manager.ca import create_root, sign_node_certificate
from pyswarm.manager.cluster.membership.bootstrap import BootstrapFile


def refuse_settings(options: InitOptions) -> None:
    """Raises InvalidArgument if ``options`` has a setting that only a new swarm accepts. It is called for
    ``--force-new-cluster``, with which the swarm keeps its settings.
    """
    for name, given in (
        ("--default-addr-pool", options.default_addr_pool),
        ("--default-addr-pool-mask-length", options.subnet_size not in (0, DOCKERS_SUBNET_SIZE)),
        ("--availability", options.availability not in ("", NodeAvailability.ACTIVE.value)),
        ("--data-path-port", options.data_path_port),
        ("--etcd-endpoints", options.etcd_endpoints),
        ("FormerSwarm", options.former_swarm),
        *((setting, True) for setting in options.given_settings),
    ):
        if given:
            raise InvalidArgument(f"{name} cannot be given with --force-new-cluster: the swarm keeps its own")


def rescued_membership(membership: Membership, options: InitOptions) -> Membership:
    """Returns the membership that this manager has after ``--force-new-cluster``: it is the only manager, at the
    addresses in ``options`` if any are given.

    Raises InvalidArgument for an invalid address, and for an option that only a new swarm accepts.
    """
    refuse_settings(options)
    addr, listen = membership.advertise_addr, membership.listen_addr
    if options.listen_addr != InitOptions().listen_addr:
        listen = check_listen_addr(options.listen_addr, host_addresses())
        check_local_address(listen.rpartition(":")[0], "--listen-addr")
    if options.advertise_addr:
        addr, listen = choose_manager_addrs(options.advertise_addr, listen, host_addresses(), alone=True)
        check_local_address(addr, "--advertise-addr")
    kept = membership.at(addr).data_path_addr
    data_path_addr = local_data_path_addr(options.data_path_addr, addr) if options.data_path_addr else kept
    moved = msgspec.structs.replace(
        membership, advertise_addr=addr, listen_addr=listen, data_path_addr=data_path_addr
    )
    return msgspec.structs.replace(moved, managers=(moved.manager_addr,))


def new_cluster(
    addr: str,
    listen: str,
    availability: NodeAvailability,
    pools: tuple[str, ...],
    subnet_size: int,
    data_path_port: int,
    host: NodeDescription,
    options: InitOptions,
) -> tuple[Membership, TLSIdentity, BootstrapFile]:
    """Creates a new cluster's IDs, root CA and join tokens in memory. Returns the first node's membership (its ID,
    role and addresses), its TLS identity, and the cluster object and node object with which the manager starts.

    Writes nothing.
    """
    former = options.former_swarm or FormerSwarm()
    cluster_id, node_id = former.cluster_id or new_id(), former.node_id or new_id()
    unlock_key = parse_unlock_key(former.unlock_key) if former.unlock_key else new_unlock_key()
    root_pem, root_key = create_root(cluster_id)
    key_pem, csr_pem = new_key_and_request()
    certificate = sign_node_certificate(
        root_cert_pem=root_pem,
        root_key_pem=root_key,
        csr_pem=csr_pem,
        node_id=node_id,
        role="manager",
        cluster_id=cluster_id,
        life_s=options.spec.node_cert_expiry_ns / 1e9,
        addr=addr,
    )
    membership = Membership(
        node_id=node_id,
        cluster_id=cluster_id,
        role="manager",
        advertise_addr=addr,
        listen_addr=listen,
        managers=(f"{addr}:{port_of(listen)}",),
        data_path_port=data_path_port,
    )
    cluster = Cluster(
        id=cluster_id,
        spec=options.spec,
        join_tokens=JoinTokens(worker=new_join_token(root_pem), manager=new_join_token(root_pem)),
        root_ca_cert=root_pem,
        root_ca_key=root_key,
        default_addr_pool=pools,
        subnet_size=subnet_size,
        data_path_port=data_path_port,
        etcd_endpoints=options.etcd_endpoints,
        unlock_key=unlock_key if options.spec.auto_lock_managers else b"",
        reserved_nodes=former.other_nodes,
        backup_stores=BackupStores(recovery_key=new_recovery_key()),
    )
    node = Node(
        id=node_id,
        spec=NodeSpec(role=NodeRole.MANAGER, availability=availability),
        # The ingress network is made before the agent describes this host.
        description=host,
        status=NodeStatus(addr=addr),
        manager_status=ManagerStatus(addr=membership.manager_addr),
        underlay_addr=addr,
    )
    return membership, TLSIdentity(root_pem, certificate, key_pem), BootstrapFile(cluster=cluster, node=node)
