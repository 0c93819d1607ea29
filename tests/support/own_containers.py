"""Users' own containers in a lab, and the check that their networks are kept apart."""

import re

from support.cluster import Cluster
from support.env import wait_until

SLEEPS = ("busybox:latest", "sleep", "1000")
_INTERFACE = re.compile(r"(eth\d) +inet ([\d.]+)")


def run(cluster: Cluster, host: str, name: str, network: str, *options: str) -> str:
    """Runs ``docker run`` through a host's socket; returns the container's address on the network."""
    lab = cluster.lab
    lab.sh(host, "docker", "run", "-d", "--label", "own", "--name", name, "--network", network, *options, *SLEEPS)
    return addr_of(cluster, host, name, network)


def addr_of(cluster: Cluster, host: str, name: str, network: str) -> str:
    """Returns a container's address on a network, as its engine shows it."""
    form = f'{{{{with index .NetworkSettings.Networks "{network}"}}}}{{{{.IPAddress}}}}{{{{end}}}}'
    return cluster.lab.docker(host, "inspect", "--format", form, name).stdout.strip()


def within(cluster: Cluster, host: str, name: str, command: str) -> tuple[int, str]:
    """Runs a command line in a container; returns exit code and output."""
    done = cluster.lab.docker(host, "exec", name, "sh", "-c", command, check=False)
    return done.returncode, done.stdout + done.stderr


def reaches(cluster: Cluster, host: str, name: str, addr: str) -> bool:
    """Returns whether an address answers a ping from a container."""
    return within(cluster, host, name, f"ping -c1 -W1 {addr}")[0] == 0


def reached(cluster: Cluster, host: str, name: str, *addrs: str) -> set[str]:
    """Returns which of these addresses answer a container; all are asked at the same time."""
    ask = f"for a in {' '.join(addrs)}; do ping -c1 -W1 $a >/dev/null 2>&1 && echo $a & done; wait"
    return set(within(cluster, host, name, ask)[1].split())


def gateway_of(cluster: Cluster, host: str) -> str:
    """Returns the host's address on the egress bridge."""
    form = "{{(index .IPAM.Config 0).Gateway}}"
    return cluster.lab.docker(host, "network", "inspect", "--format", form, "docker_gwbridge").stdout.strip()


def heard(cluster: Cluster, host: str, name: str) -> int:
    """Returns how many echo requests a container has received."""
    lines = within(cluster, host, name, "cat /proc/net/snmp")[1].splitlines()
    names, values = (line.split() for line in lines if line.startswith("Icmp:"))
    return int(values[names.index("InEchos")])


def remove_own(cluster: Cluster, host: str) -> None:
    """Removes the containers that `run` started on a host."""
    if made := cluster.lab.docker(host, "ps", "-aq", "--filter", "label=own").stdout.split():
        cluster.lab.docker(host, "rm", "-f", *made)


def require_networks_apart(cluster: Cluster, host: str, other: str, networks: tuple[str, str]) -> None:
    """Fails if a container of the first network on ``host`` reaches one of the second, there or on ``other``. It
    must not even with NET_ADMIN, with which it may change its addresses and routes."""
    first, second = networks
    run(cluster, host, "plain", first)
    run(cluster, host, "admin", first, "--cap-add", "NET_ADMIN")
    near, far = run(cluster, host, "near", second), run(cluster, other, "far", second)
    wait_until(lambda: reaches(cluster, host, "near", far), 5, "the network itself works")
    egress = addr_of(cluster, host, "near", "docker_gwbridge")
    for name in ("plain", "admin"):
        assert not reached(cluster, host, name, near, far, egress)
        assert far not in within(cluster, host, name, "timeout 2 nslookup far")[1]

    stolen = f"{near.rpartition('.')[0]}.252"
    gateways = (cluster.get(f"/networks/{first}")["IPAM"]["Config"][0]["Gateway"], gateway_of(cluster, host))
    # Engines from 28 on number a container's interfaces in any order.
    devices = {addr: name for name, addr in _INTERFACE.findall(within(cluster, host, "admin", "ip -o -4 addr")[1])}
    assert set(devices.values()) == {"eth0", "eth1"}
    on_network = devices[addr_of(cluster, host, "admin", first)]
    # The container gives itself an address of the other network, and a route there by each bridge. Nothing
    # arrives, whether or not an answer could return.
    before = [heard(cluster, host, "near"), heard(cluster, other, "far")]
    for device in devices.values():
        assert within(cluster, host, "admin", f"ip addr add {stolen}/24 dev {device}")[0] == 0
        assert not reached(cluster, host, "admin", near, far)
        # ARP is not filtered on the egress bridge, where a container answers for each of its addresses.
        for addr in (near, far) if device == on_network else (far,):
            said = within(cluster, host, "admin", f"arping -c1 -w1 -I {device} {addr}")[1]
            assert "Received 0 response" in said, said
        within(cluster, host, "admin", f"ip addr del {stolen}/24 dev {device}")
    assert within(cluster, host, "admin", f"ip addr add {stolen}/32 dev lo")[0] == 0
    for gateway in gateways:
        ways = "; ".join(f"ip route replace {addr} via {gateway} src {stolen} || echo no" for addr in (near, far))
        assert within(cluster, host, "admin", ways) == (0, "")
        assert not reached(cluster, host, "admin", near, far)
    assert [heard(cluster, host, "near"), heard(cluster, other, "far")] == before
