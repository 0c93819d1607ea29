"""What a node stores about itself: its cluster, its role and its addresses."""

from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

import msgspec

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.process_end import reason_file
from pyswarm.common.system.durable import read_struct, remove_durably, remove_tree_durably, write_durably


class Membership(msgspec.Struct, frozen=True, kw_only=True):
    """What a node stores about its membership in a cluster: its ID, role and addresses. ``managers`` are the
    managers' ``ip:port`` from the leader's last list.
    """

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
        """The address for containers' traffic, or an empty text if that traffic uses the advertised address.

        It is always empty for a swarm on a loopback address, which has no other hosts and must keep working when
        its machine changes networks.
        """
        return "" if ip_address(self.advertise_addr).is_loopback else self.data_path_addr

    @property
    def effective_data_path_addr(self) -> str:
        """The address for containers' traffic."""
        return self.separate_data_path_addr or self.advertise_addr

    @property
    def manager_addr(self) -> str:
        """The ``ip:port`` at which other nodes reach this node's manager, or would if the node were a manager."""
        return f"{self.advertise_addr}:{self.listen_addr.rpartition(':')[2]}"

    def at(self, addr: str) -> "Membership":
        """Returns a copy of the membership with ``addr`` as the advertised address. The listen address and this
        node's entry in ``managers`` change too if they had the old address. A separate address for containers'
        traffic is cleared if it equals ``addr``.
        """
        host, _, port = self.listen_addr.rpartition(":")
        listen = f"{addr}:{port}" if host == self.advertise_addr else self.listen_addr
        data_path_addr = "" if self.data_path_addr == addr else self.data_path_addr
        moved = msgspec.structs.replace(
            self, advertise_addr=addr, listen_addr=listen, data_path_addr=data_path_addr
        )
        managers = tuple(moved.manager_addr if known == self.manager_addr else known for known in self.managers)
        return msgspec.structs.replace(moved, managers=managers)


class Folders:
    """The paths of a daemon's files and sockets. The folder ``data`` is for what must survive a reboot, and
    ``run`` is for what need not, such as sockets and pid files.
    """

    def __init__(self, data: str, run: str) -> None:
        self.data = Path(data)
        self.run = Path(run)

    @property
    def certs(self) -> Path:
        """The folder with the node's certificate, its key and the root certificates."""
        return self.data / "certs"

    @property
    def manager(self) -> Path:
        """The folder with all data of this host's manager."""
        return self.data / "manager"

    @property
    def raft(self) -> Path:
        """The folder with the manager's Raft log and snapshots."""
        return self.manager / "raft"

    @property
    def bootstrap(self) -> Path:
        """The file in which ``swarm init`` passes a new swarm's cluster object and first node to the manager. It
        is kept until both are in the Raft log.
        """
        return self.manager / "bootstrap.msgpack"

    @property
    def counted_in(self) -> Path:
        """A marker file that exists once the manager has become a member of the Raft group."""
        return self.manager / "counted-in"

    @property
    def rescue_order(self) -> Path:
        """The file by which ``--force-new-cluster`` or a restore tells this manager to become the swarm's only
        manager. It exists until that is done.
        """
        return self.manager / "force-new-cluster"

    @property
    def manager_failure(self) -> Path:
        """The file in which the manager process writes why it failed."""
        return reason_file(self.run, "manager")

    @property
    def etcd(self) -> Path:
        """The folder with etcd's data, which the leader derives from the swarm's state in Raft."""
        return self.data / "etcd"

    @property
    def agent(self) -> Path:
        """The folder with the agent's data, such as its task database."""
        return self.data / "agent"

    @property
    def membership(self) -> Path:
        """The file in which this node's ``Membership`` is stored."""
        return self.data / "node.msgpack"

    @property
    def refused(self) -> Path:
        """The file that holds the node's ID once this host was refused because another host has the same ID."""
        return self.data / "refused"

    @property
    def former_nodes(self) -> Path:
        """The file with the signed statements that prove which nodes this host has been, so that it gets its
        volumes back when it joins again. The file stays when the host leaves a swarm.
        """
        return self.data / "former-nodes.msgpack"

    @property
    def api_socket(self) -> Path:
        """The Unix socket on which pyswarm serves Docker's API on this host."""
        return self.run / "docker.sock"

    @property
    def containers_socket(self) -> Path:
        """The Unix socket on which containers reach the API, in place of Docker's socket."""
        return self.run / "containers" / "docker.sock"

    @property
    def names_socket(self) -> Path:
        """The Unix socket of the process that keeps the DNS resolver's sockets open while the daemon restarts."""
        return self.run / "resolver.sock"

    @property
    def saved_names(self) -> Path:
        """The file from which a restarted daemon answers DNS queries until it hears from the managers."""
        return self.run / "saved-names"

    @property
    def node_socket(self) -> Path:
        """The Unix socket on which the gateway reaches the daemon."""
        return self.run / "node.sock"

    def forget_membership(self) -> None:
        """Deletes the files that belong to this node's cluster: the membership, the certificates, and the data of
        the manager, etcd and the agent.
        """
        remove_durably(self.membership)
        remove_durably(self.refused)
        with suppress(OSError):  # No later membership would use the file.
            self.saved_names.unlink()
        for folder in (self.certs, self.run / "certs", self.manager, self.etcd, self.agent):
            remove_tree_durably(folder)

    def create(self) -> None:
        """Creates the folders ``data`` and ``run`` if they are missing, ``data`` so that only its owner can read
        it. Raises FailedPrecondition when that is impossible.
        """
        try:
            self.data.mkdir(mode=0o700, parents=True, exist_ok=True)
            self.run.mkdir(mode=0o755, parents=True, exist_ok=True)
        except OSError as exc:
            raise FailedPrecondition(f"cannot create {exc.filename}: {exc.strerror}") from exc


def load_membership(folders: Folders) -> Membership | None:
    """Returns the node's stored swarm membership (its ID, role and addresses), or None if the host is in no swarm.
    Raises FailedPrecondition when the file is damaged.
    """
    remedy = f"restore it from a backup, or remove the directory {folders.data} and join the swarm again"
    return read_struct(folders.membership, Membership, remedy)


def save_membership(folders: Folders, membership: Membership) -> None:
    """Atomically replaces the file with the node's swarm membership: its ID, role and addresses."""
    write_durably(folders.membership, msgspec.msgpack.encode(membership))
