"""Changes the cluster's settings, join tokens, unlock key and root certificate."""

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.security.join_token import new_join_token
from pyswarm.common.security.unlock_key import new_unlock_key
from pyswarm.common.types import Cluster, ClusterSpec, JoinTokens, Network, NetworkTransport
from pyswarm.manager.ca.changes import CAChanges
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.nodes import cluster_of, require_version
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.size import check_log_driver, check_policy_size
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.nodes.nat import public_addr
from pyswarm.manager.resources.allocator.ingress import ingress_network
from pyswarm.manager.resources.allocator.subnets import allocate_network
from pyswarm.manager.resources.allocator.transports import require_free_wireguard_port
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class ClusterControl(ControlHandlers):
    """Handles the call that updates the swarm's settings. Runs on the leader only."""

    def __init__(self, shared: ControlContext, ca: CAChanges) -> None:
        super().__init__(shared)
        self._ca = ca

    @handles(calls.UPDATE_CLUSTER)
    async def update(self, request: pb.UpdateClusterRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Changes the swarm's settings, and returns the cluster object.

        If the request asks for it, this also replaces the join tokens, replaces the unlock key of a swarm with
        autolock, or begins to rotate the root certificate. Each manager applies a new unlock key to its own disk
        afterwards.
        """
        spec = decoded(request.spec, ClusterSpec) if request.spec else None
        if spec is not None:
            await run_check(specs.check_cluster, spec)
        await self._raft.read_barrier()
        present = cluster_of(self._store.view)
        # Only a changed log driver is checked, as a stored log driver may exceed today's limits.
        if spec is not None and spec.log_driver != present.spec.log_driver:
            check_log_driver(spec)
        if spec is not None and spec.pyswarm.policy.nodes != present.spec.pyswarm.policy.nodes:
            check_policy_size(spec.pyswarm.policy)
        change = await self._ca.prepare(present, spec or present.spec, request.ca_cert, request.ca_key)
        ingress_id = new_id()

        def build(tx: Transaction) -> None:
            cluster = cluster_of(tx.view)
            if request.version:
                require_version(cluster, request.version)
            root, tokens = cluster.root_ca_cert, cluster.join_tokens
            tokens = JoinTokens(
                worker=new_join_token(root) if request.rotate_worker_token else tokens.worker,
                manager=new_join_token(root) if request.rotate_manager_token else tokens.manager,
            )
            longest = max(cluster.longest_cert_expiry_ns, cluster.spec.node_cert_expiry_ns)
            changed = replace(
                cluster,
                spec=spec or cluster.spec,
                join_tokens=tokens,
                unlock_key=_unlock_key(cluster, spec or cluster.spec, rotate=request.rotate_unlock_key),
                longest_cert_expiry_ns=longest,
            )
            tx.update(change(tx.view, changed))
            if changed.spec.encrypted and not cluster.spec.encrypted:
                encrypt_swarm(tx, ingress_id)
            elif cluster.spec.encrypted and not changed.spec.encrypted:
                _require_no_nat(tx.view)

        await self._store.update(build, reason="swarm update")
        return object_reply(cluster_of(self._store.view))


def encrypt_swarm(tx: Transaction, ingress_id: str) -> None:
    """Completes a transaction that has turned on the encryption of the swarm's networks: replaces the ingress
    network, if it is unused and unencrypted, by an encrypted network with the ID ``ingress_id``.

    Raises FailedPrecondition if a service publishes WireGuard's port, or if a node that is up cannot use WireGuard
    and so would lose its published ports.
    """
    view = tx.view
    require_free_wireguard_port(view, NetworkTransport.ENCRYPTED, "--encrypted")
    for node in view.nodes.values():
        if node.description.wireguard_error and not node.status.is_away:
            raise FailedPrecondition(
                f"--encrypted needs WireGuard on every node; {node.description.hostname}: "
                f"{node.description.wireguard_error}"
            )
    ingress = ingress_network(view)
    if ingress is None or ingress.transport is NetworkTransport.ENCRYPTED or view.tasks.by_network(ingress.id):
        return
    if all(service.endpoint.mesh_network_id != ingress.id for service in view.services.values()):
        # Its MTU may not fit any more, and it may have declined encryption.
        spec = replace(ingress.spec, options={})
        tx.delete(ingress)
        same = Network(id=ingress_id, spec=spec, subnet=ingress.subnet, gateway=ingress.gateway)
        tx.create(allocate_network(tx.view, same))


def _require_no_nat(view: View) -> None:
    """Raises FailedPrecondition if a node is behind NAT and has no separate data-path address, and so can be
    reached only in an encrypted swarm.
    """
    for node in view.nodes.values():
        if public_addr(node.description) and not node.data_path_addr:
            raise FailedPrecondition(
                f"--encrypted=false would cut off {node.display_name}, which is behind NAT: remove that node first"
            )


def _unlock_key(cluster: Cluster, spec: ClusterSpec, *, rotate: bool) -> bytes:
    if not spec.auto_lock_managers:
        return b""
    return new_unlock_key() if rotate or not cluster.unlock_key else cluster.unlock_key
