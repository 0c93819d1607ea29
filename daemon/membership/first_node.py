"""Prepares ``swarm init`` of a new swarm: checks this host, and writes the data with which its manager starts."""

import msgspec

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.network.host_addresses import is_public
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import timestamp
from pyswarm.daemon.addresses import (
    choose_manager_addrs,
    host_addresses,
    port_of,
)
from pyswarm.daemon.certificates.first import with_external_root
from pyswarm.daemon.hostsettings import HostSettings
from pyswarm.daemon.managerlock import ManagerLock
from pyswarm.daemon.membership.init_options import (
    check_availability,
    check_etcd_endpoints,
    check_former_swarm,
    check_init_data_path_port,
    check_pools,
)
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.daemon.membership.new_host import clean_host, describe_host
from pyswarm.daemon.membership.preflight import (
    check_data_path_port,
    check_encryption,
    check_local_address,
    check_manager_ports,
    check_programs,
    check_root,
    local_data_path_addr,
    why_cannot_encrypt,
)
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.cluster.membership.bootstrap import save_bootstrap
from pyswarm.manager.control.validate.specs import check_cluster


async def prepare_first_node(
    options: InitOptions,
    *,
    folders: Folders,
    engine: DockerEngine,
    settings: HostSettings,
    lock: ManagerLock,
    clock: Clock,
) -> tuple[Membership, TLSIdentity]:
    """Prepares ``swarm init``: checks the options and this host, removes the containers and networks of an earlier
    swarm, and writes the file with the new swarm's cluster object and first node, from which the manager starts.
    Returns the first manager's membership (its ID, role and addresses) and TLS identity.
    """
    check_root()
    own_etcd = not check_etcd_endpoints(options.etcd_endpoints)
    check_programs(manager=True, own_etcd=own_etcd)
    addr, listen = choose_manager_addrs(options.advertise_addr, options.listen_addr, host_addresses(), alone=True)
    data_path_addr = local_data_path_addr(options.data_path_addr, addr)
    check_local_address(addr, "--advertise-addr")
    check_local_address(listen.rpartition(":")[0], "--listen-addr")
    availability = check_availability(options.availability)
    check_cluster(options.spec)
    check_former_swarm(options.former_swarm)
    check_init_data_path_port(options.data_path_port)
    host = await describe_host(clock, data_path_addr or addr, settings.mtu)
    pools, subnet_size = check_pools(options.default_addr_pool, options.subnet_size, host.routes)
    data_path_port = options.data_path_port or 4789
    await check_manager_ports(engine, port_of(listen), own_etcd=own_etcd)
    await clean_host(engine, folders.run, is_takeover=options.former_swarm is not None)
    check_data_path_port(data_path_port)
    options = with_encryption(options, data_path_addr or addr, settings.transport, data_path_port)
    membership, identity, bootstrap = new_cluster(
        addr, listen, availability, pools, subnet_size, data_path_port, host, options
    )
    membership = msgspec.structs.replace(membership, data_path_addr=data_path_addr)
    if options.spec.ca.external_cas:
        identity, bootstrap = await with_external_root(bootstrap, timestamp(clock.now()))
    folders.manager.mkdir(mode=0o700, parents=True, exist_ok=True)
    keys = lock.keyring()
    keys.protect(bootstrap.cluster.unlock_key, as_of=0)
    save_bootstrap(folders.bootstrap, bootstrap, keys)
    return membership, identity


def with_encryption(options: InitOptions, data_path_addr: str, transport: str, data_path_port: int) -> InitOptions:
    """Returns the options with a spec that says whether the new swarm is encrypted. Raises FailedPrecondition if
    the swarm is to be encrypted, and this host cannot do that.
    """
    if options.spec.encrypted:
        check_encryption(transport, data_path_port)
        return options
    if not (options.encrypt_if_public and is_public(data_path_addr)):
        return options
    if options.clear_without_wireguard and why_cannot_encrypt(transport):
        return options
    try:
        check_encryption(transport, data_path_port)
    except FailedPrecondition as exc:
        raise FailedPrecondition(
            f"{exc}. The swarm would be encrypted because {data_path_addr} is a public address; to send the "
            "containers' traffic in clear, give --encrypted=false to 'pyswarm swarm init'"
        ) from exc
    return msgspec.structs.replace(options, spec=msgspec.structs.replace(options.spec, encrypted=True))
