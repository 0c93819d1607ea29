"""Runs in a virtual machine: two hosts, which are network namespaces, talk through the kernel's WireGuard."""

import subprocess
import time
from pathlib import Path

from pyswarm.overlay.etcd.model import NodeEntry
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.types.network import CreateVxlan, PutFdbSelf, PutNeighbour, SetLink, Underlay
from pyswarm.overlay.types.wireguard import DeviceChange, WireguardPeer, tunnel_addr
from pyswarm.overlay.wireguard.device import Device, why_unavailable
from pyswarm.overlay.wireguard.keys import WireguardKeys, public_key
from pyswarm.overlay.wireguard.plan import desired_tunnel
from pyswarm.overlay.wireguard.reconcile import TunnelReconciler

PORT = 4790


class Host:
    """A host with one encrypted VXLAN device, which has the address 10.0.0.``number``."""

    def __init__(self, number: int, netns: str) -> None:
        self.number, self.netns, self.mac = number, netns, f"02:42:0a:00:00:0{number}"
        directory = Path(f"/run/h{number}")
        self.keys, self.device = WireguardKeys(directory / "key"), Device(directory)
        self.reconciler = TunnelReconciler(self.device, PORT)

    def entry(self) -> NodeEntry:
        """Returns the host as etcd would list it."""
        name = f"n{self.number}"
        return NodeEntry(name, name, f"192.168.7.{self.number}", self.number, wireguard_key=self.keys.newest)

    def follow(self, *hosts: "Host") -> bool:
        """Reconciles this host's WireGuard device for a swarm of these hosts. Returns whether the device had to be
        created.
        """
        own, nodes = self.entry(), {host.entry().node_id: host.entry() for host in hosts}
        with entered(self.netns):
            self.reconciler.ensure_namespace()
            want = desired_tunnel(nodes, own.node_id, own.underlay_addr, PORT)
            return self.reconciler.run(want, self.keys, 1420, time.time()).device_made

    def make_vxlan(self, other: "Host") -> None:
        """Creates the encrypted VXLAN device, with forwarding and neighbour entries for ``other``."""
        params = Encrypted().params(4097, Underlay("", 0, 1500))
        with entered(self.netns), netlink(Kernel) as kernel:
            kernel.apply([CreateVxlan("pswv4097", params, 1370, "", self.mac), SetLink("pswv4097", up=True)])
            kernel.apply([PutFdbSelf("pswv4097", other.mac, tunnel_addr(other.number))])
            assert kernel.devices().vxlans["pswv4097"].params == params
        assert self.sh(f"ip addr add 10.0.0.{self.number}/24 dev pswv4097")
        with entered(self.netns), netlink(Kernel) as kernel:
            kernel.apply([PutNeighbour("pswv4097", f"10.0.0.{other.number}", other.mac)])

    def sh(self, command: str) -> bool:
        """Runs a shell command on the host, and returns whether it succeeded."""
        with entered(self.netns):
            return subprocess.call(["sh", "-c", command], stdout=subprocess.DEVNULL) == 0


def main() -> None:
    """Tests the kernel's WireGuard between two hosts: traffic, a restart, key rotation, many peers and removal.
    Prints a line for each step that has passed.
    """
    assert why_unavailable() == ""
    other = subprocess.Popen(["unshare", "-n", "sh", "-c", "echo; exec sleep 999"], stdout=subprocess.PIPE)
    assert other.stdout is not None
    other.stdout.readline()
    one, two = Host(1, "/proc/1/ns/net"), Host(2, f"/proc/{other.pid}/ns/net")
    assert one.sh(f"ip link add veth1 type veth && ip link set veth1 netns {other.pid}")
    for host, peer in ((one, two), (two, one)):
        link = f"veth{host.number - 1}"
        assert host.sh(f"ip addr add 192.168.7.{host.number}/24 dev {link} && ip link set {link} up")
        assert host.follow(one, two)
        host.make_vxlan(peer)
    assert one.device.pid is None
    assert one.sh("ping -c 1 -W 20 -s 1342 10.0.0.2")
    status = one.device.read()
    assert (status.public_key, status.port) == (one.keys.newest, PORT)
    assert {key: each.peer for key, each in status.peers.items()} == one.reconciler.peers
    assert status.peers[two.keys.newest].received_bytes > 1342
    print("passed: full-size packets")

    one.reconciler = TunnelReconciler(Device(Path("/run/h1")), PORT)
    assert not one.follow()
    assert one.sh("ping -c 1 -W 5 10.0.0.2")
    print("passed: restart")

    one.keys.rotate()
    one.follow(one, two)
    two.follow(one, two)
    assert one.sh("ping -c 1 -W 20 10.0.0.2")
    assert list(two.device.read().peers) == [one.keys.newest]
    print("passed: rotation")

    many = {
        public_key(bytes([1, number] * 16)): WireguardPeer(("fd00::1", PORT), (f"10.9.{number}.0/24",), 0)
        for number in range(250)
    }
    two.device.change(DeviceChange(put=many))
    assert many.items() <= {key: each.peer for key, each in two.device.read().peers.items()}.items()
    two.follow(two)
    assert not two.device.read().peers
    assert not one.sh("ping -c 1 -W 1 10.0.0.2")
    print("passed: 250 peers, and removal")

    one.reconciler.remove()
    assert not one.device.exists
    print("passed: leave")


if __name__ == "__main__":
    main()
