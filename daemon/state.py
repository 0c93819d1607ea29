"""What a node stores about itself: its cluster, its role and its addresses."""

from ipaddress import ip_address
from pathlib import Path

import msgspec

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.durable import read_struct, remove_durably, remove_tree_durably, write_durably


class Membership(msgspec.Struct, frozen=True, kw_only=True):
    """A node's place in its cluster. ``managers`` are the ``ip:2377`` of the managers in the leader's last
    list."""

    node_id: str
    cluster_id: str
    role: str
    advertise_addr: str
    listen_addr: str = "0.0.0.0:2377"
    managers: tuple[str, ...] = ()
    data_path_port: int = 4789
    #: From ``--data-path-addr``; empty if containers' traffic follows the advertised address when that changes.
    data_path_addr: str = ""

    @property
    def separate_data_path_addr(self) -> str:
        """The address for containers' traffic, or an empty text if that is the advertised one.

        A swarm on the loopback has no other hosts, and must keep working when its machine changes networks.
        """
        return "" if ip_address(self.advertise_addr).is_loopback else self.data_path_addr

    @property
    def effective_data_path_addr(self) -> str:
        """The address for containers' traffic."""
        return self.separate_data_path_addr or self.advertise_addr

    @property
    def manager_addr(self) -> str:
        """The ``ip:port`` at which others reach this node's manager, if it has one."""
        return f"{self.advertise_addr}:{self.listen_addr.rpartition(':')[2]}"

    def at(self, addr: str) -> "Membership":
        """Returns the same node with ``addr`` as the address at which others reach it and its manager."""
        host, _, port = self.listen_addr.rpartition(":")
        listen = f"{addr}:{port}" if host == self.advertise_addr else self.listen_addr
        data_path_addr = "" if self.data_path_addr == addr else self.data_path_addr
        moved = msgspec.structs.replace(
            self, advertise_addr=addr, listen_addr=listen, data_path_addr=data_path_addr
        )
        managers = tuple(moved.manager_addr if known == self.manager_addr else known for known in self.managers)
        return msgspec.structs.replace(moved, managers=managers)


class Folders:
    """Where a daemon keeps its files: ``data`` survives a reboot, ``run`` does not."""

    def __init__(self, data: str, run: str) -> None:
        self.data = Path(data)
        self.run = Path(run)

    @property
    def certs(self) -> Path:
        """The node's certificate, key and root."""
        return self.data / "certs"

    @property
    def manager(self) -> Path:
        """The manager's log and snapshots."""
        return self.data / "manager"

    @property
    def raft(self) -> Path:
        """The part of it that is the log and its snapshots."""
        return self.manager / "raft"

    @property
    def bootstrap(self) -> Path:
        """The first objects of a new cluster, until its store holds them."""
        return self.manager / "bootstrap.msgpack"

    @property
    def counted_in(self) -> Path:
        """Exists once the manager has become a member of the quorum."""
        return self.manager / "counted-in"

    @property
    def rescue_order(self) -> Path:
        """The order to make this manager the only one, until it is carried out."""
        return self.manager / "force-new-cluster"

    @property
    def manager_failure(self) -> Path:
        """Why the manager process last ended, as it says itself."""
        return self.run / "manager.failed"

    @property
    def etcd(self) -> Path:
        """etcd's data, which is derived from the store."""
        return self.data / "etcd"

    @property
    def agent(self) -> Path:
        """The agent's task database."""
        return self.data / "agent"

    @property
    def membership(self) -> Path:
        """The membership, as this module stores it."""
        return self.data / "node.msgpack"

    @property
    def refused(self) -> Path:
        """Has the node's id once this host was refused because another one is that node."""
        return self.data / "refused"

    @property
    def former_nodes(self) -> Path:
        """The proofs of which nodes this host was. They stay when it leaves a swarm."""
        return self.data / "former-nodes.msgpack"

    @property
    def api_socket(self) -> Path:
        """Where Docker's API is served."""
        return self.run / "docker.sock"

    @property
    def containers_socket(self) -> Path:
        """Where containers reach the API, in place of Docker's socket."""
        return self.run / "containers" / "docker.sock"

    @property
    def names_socket(self) -> Path:
        """Where the resolver's sockets are held while the daemon is replaced."""
        return self.run / "names.sock"

    @property
    def node_socket(self) -> Path:
        """Where the gateway reaches the daemon."""
        return self.run / "node.sock"

    def forget_membership(self) -> None:
        """Removes all that belongs to the cluster that this node was in."""
        remove_durably(self.membership)
        remove_durably(self.refused)
        for folder in (self.certs, self.run / "certs", self.manager, self.etcd, self.agent):
            remove_tree_durably(folder)

    def create(self) -> None:
        """Makes both folders, closed to others. Raises FailedPrecondition when that is impossible."""
        try:
            self.data.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.run.mkdir(mode=0o755, parents=True, exist_ok=True)
        except OSError as exc:
            raise FailedPrecondition(f"cannot create {exc.filename}: {exc.strerror}") from exc


def load_membership(folders: Folders) -> Membership | None:
    """Returns the membership on disk, or None. Raises FailedPrecondition when the file is damaged."""
    remedy = f"restore it from a backup, or remove the directory {folders.data} and join the swarm again"
    return read_struct(folders.membership, Membership, remedy)


def save_membership(folders: Folders, membership: Membership) -> None:
    """Replaces the membership on disk in one step."""
    write_durably(folders.membership, msgspec.msgpack.encode(membership))
