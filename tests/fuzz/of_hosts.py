"""The text that a host's kernel and programs print, other than its firewall's."""

import asyncio
import os
from collections.abc import Callable, Iterable
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

import msgspec

from fuzz.target import Target, objects, scratch, texts
from pyswarm.agent.engine.client import error_text
from pyswarm.agent.engine.pulls import Pull, parse_progress
from pyswarm.agent.host.listening import bound_sockets
from pyswarm.agent.host.usage.kernel import Cgroup, KernelCounters
from pyswarm.agent.volumes.backups.comparison.mappings import untimed_among
from pyswarm.agent.volumes.drbd.events import resource_in
from pyswarm.common.docker.registry_refusals import refusal_in
from pyswarm.common.network.host_addresses import candidates, ip_objects, public_candidates
from pyswarm.common.system.cgroups import parse_cgroups
from pyswarm.common.system.memory_mappings import writable_mappings
from pyswarm.common.system.mount_table import containing_mount, parse_mounts, read_fstab
from pyswarm.daemon.doctor.programs import listeners_in
from pyswarm.gateway.engine import _engine_error
from pyswarm.overlay.dns.upstream import name_servers_in
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.etcd.server import release_of
from pyswarm.overlay.linux.container_sockets import passive_opens
from pyswarm.overlay.linux.dockerd import makes_rules, start_time_in
from pyswarm.overlay.linux.stub_resolvers import stub_resolvers_in
from pyswarm.overlay.proxy.log_format import access_entry
from pyswarm.overlay.proxy.runtime_api import backend_connections
from pyswarm.overlay.wireguard.uapi import parse_status

MOUNTS = rb"""22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,errors=remount-ro
36 22 0:4 net:[4026532281] /run/docker/netns/5f0d1c2b3a49 rw shared:7 master:2 - nsfs nsfs rw
41 22 0:45 / /mnt/a\040b\012c rw - nfs4 192.0.2.9:/srv\134x rw,vers=4.2
42 22 0:46 / /mnt/- rw - tmpfs  rw
"""
MAPS = b"""7f10a000-7f10b000 rw-s 00000000 00:2d 1234       /mnt/data/a b (deleted)
7f10b000-7f10c000 r-xp 00001000 08:01 77         /usr/lib/libc.so.6
7f10c000-7f10d000 rw-s 00000000 103:0a 9
"""
SOCKETS = b"""  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
 8254: 00000000:0202 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 202 2 0 0
   0: 00000000000000000000000001000000:0050 00000000000000000000000000000000:0000 07 0:0 0:0 0 1000 0 9 1
"""
STUB_RESOLVERS = b""" 8253: 3500007F:0035 00000000:0000 07 00000000:00000000 00:00000000 00000000  991  0 201 2 0 0
   0: 00000000000000000000000000000000:0035 00000000000000000000000000000000:0000 07 0:0 0:0 0 1000 0 9 1
"""
LISTENERS = b"""udp UNCONN 0 0 127.0.0.53%lo:53 0.0.0.0:* users:(("systemd-resolve",pid=410,fd=13))
tcp LISTEN 0 4096 [::]:2377 [::]:* users:(("a (b) c",pid=7,fd=3),("d",pid=8,fd=3))
tcp LISTEN 0 128 *:22 *:*
"""
FSTAB = rb"""# <file system> <mount point> <type> <options>
UUID=0a1b / ext4 errors=remount-ro 0 1
nas:/srv	/mnt/a\040b	nfs	noauto,_netdev
"""
CGROUPS = b"4:cpu,cpuacct:/docker/0123abcd/init.scope\n0::/system.slice/docker-0123abcd.scope\n"
RESOLV_CONF = b"# By resolvconf\nsearch example.org\nnameserver 192.0.2.53\nnameserver fe80::1%eth0.7\n"
REQUESTS = (
    b"web 200 12 ----\t1777593600000 192.0.2.7 - 512 t1.abc ---- HTTP/1.1 GET example.org /a?b=#20 curl/8 (x)\n"
    b"shop_db 503 -1 SC\t1777593600001 2001:db8::7 - 0 - SC HTTP/2.0 POST - <BADREQ>\n"
)
STAT = b"77 (docker) d (1) S 1 77 77 0 -1 4194560 9 0 0 0 5 4 0 0 20 0 9 0 8812 1 2 3\n"
COUNTERS = (
    "cpu  120 3 40 9000 12 0 5 0 0 0\nMemTotal:       4000 kB\nMemAvailable:   3000 kB\n",
    "1 2 3 4 5 6 7\nusage_usec 1500000\ninactive_file 4096\ntotal_inactive_file 4096\n",
)
LINKS = [
    {"ifname": "eth0", "addr_info": [{"family": "inet", "local": "192.0.2.1", "prefixlen": 24}, {}]},
    {"ifname": "wg0", "addr_info": [{"family": "inet6", "local": "2001:db8::1", "temporary": True}]},
    {},
]
DRBD_EVENTS = """exists resource name:r1 role:Primary suspended:no
exists connection name:r1 peer-node-id:0 connection:Connected role:Secondary
exists device name:r1 volume:0 minor:62000 disk:UpToDate size:65536
exists peer-device name:r1 peer-node-id:0 volume:0 peer-disk:Outdated out-of-sync:12
exists -
"""
WIREGUARD = f"""private_key={"11" * 32}
listen_port=4791
public_key={"22" * 32}
endpoint=[2001:db8::1]:4791
last_handshake_time_sec=1777593600
tx_bytes=10
rx_bytes=20
persistent_keepalive_interval=25
allowed_ip=10.0.0.2/32
errno=0
"""
SNMP = "Tcp: MaxConn ActiveOpens PassiveOpens\nTcp: -1 4 7\nUdp: InDatagrams\nUdp: 2\n"
SERVERS = "# pxname,svname,qcur,qmax,scur,smax,\nb0,t1.abc,0,0,3,9,\nb0,t2.def,0,0,0,1,\n"


class LineFormat(NamedTuple):
    """A format with one record in each line. ``read`` returns the records, and raises nothing."""

    read: Callable[[bytes], Iterable[object]]
    sample: bytes


def _text(data: bytes) -> str:
    return data.decode(errors="replace")


def _file_with(data: bytes) -> Path:
    path = scratch(os.getpid())
    path.write_bytes(data)
    return path


def _mounts(data: bytes) -> Iterable[object]:
    mounts = parse_mounts(data)
    containing_mount("/mnt/a b", mounts)
    return [(mount, mount.device_number) for mount in mounts]


def _fstab(data: bytes) -> Iterable[object]:
    entries = read_fstab(_file_with(data))
    assert not any("\0" in entry.point for entry in entries)
    return entries


def _name_servers(data: bytes) -> Iterable[object]:
    servers = name_servers_in(_text(data), "169.254.53.53")
    for addr, _ in servers:
        ip_address(addr)
        addr.encode("idna")  # as getaddrinfo does
    return servers


LINE_FORMATS = {
    "mountinfo": LineFormat(_mounts, MOUNTS),
    "fstab": LineFormat(_fstab, FSTAB),
    "cgroup": LineFormat(parse_cgroups, CGROUPS),
    "maps": LineFormat(lambda data: list(writable_mappings(data.split(b"\n"))), MAPS),
    "maps-of-comparison": LineFormat(lambda data: untimed_among(data, [data]), MOUNTS + MAPS),
    "sockets": LineFormat(lambda data: list(bound_sockets("udp", _text(data).split("\n"))), SOCKETS),
    "stub-resolvers": LineFormat(lambda data: sorted(stub_resolvers_in(_text(data))), STUB_RESOLVERS),
    "ss": LineFormat(lambda data: listeners_in(_text(data)), LISTENERS),
    "resolv-conf": LineFormat(_name_servers, RESOLV_CONF),
    "haproxy-log": LineFormat(lambda data: list(filter(None, map(access_entry, data.split(b"\n")))), REQUESTS),
}


def read_counters(data: bytes) -> None:
    """Reads the content as each of the files with the counters of a host and of a cgroup."""
    root = _file_with(data).parent
    if not (root / "proc").is_dir():
        (root / "proc").mkdir()
        names = ("cpu.stat", "cpuacct.usage", "memory.current", "memory.usage_in_bytes", "memory.stat")
        for name in ("stat", "meminfo", *names):
            (root / "proc" / name).symlink_to(root / "file")
    counters = KernelCounters(root)
    counters.available_bytes()
    for is_v2 in (True, False):
        counters.of_cgroup(Cgroup(f"{root}/proc", f"{root}/proc", is_v2))
    counters.idle_s()
    counters.of_host()


def read_links(data: bytes) -> None:
    """Reads the output of ``ip -j addr``. Only an output that is no list is refused."""
    try:
        links = ip_objects(_text(data))
    except ValueError:
        return
    candidates(links)
    public_candidates(links)


def read_engine_error(data: bytes) -> None:
    """Reads the body of an error response as the agent and the gateway do. Both messages can be sent on."""
    message = error_text(_text(data))
    assert "\n" not in message
    refusal_in(message)
    msgspec.msgpack.encode([message, str(_engine_error(500, data))])


def read_haproxy_servers(data: bytes) -> None:
    """Reads the answer to ``show stat``."""

    async def answer(_command: str) -> str:
        return _text(data)

    asyncio.run(backend_connections(answer, "b0"))


_ERRORS = ('{"message": "No such image: web:1\\n"}', "page not found\n")
_PROGRESS = {"status": "Downloading", "id": "0a1b", "progressDetail": {"current": 5, "total": 9}}
_ARGUMENTS = "--iptables=false\0--firewall-backend\0nftables\0--config-file"
TARGETS: dict[str, Target] = {
    **{
        name: Target(line_format.read, lambda sample=line_format.sample: [sample], (), share=1)
        for name, line_format in LINE_FORMATS.items()
    },
    "process-stat": Target(start_time_in, lambda: [STAT], (ProcessLookupError,), share=1),
    "counters": Target(read_counters, texts(*COUNTERS), (OSError,), share=1),
    "snmp": Target(lambda data: passive_opens(_text(data)), texts(SNMP), (OverlayError,), share=1),
    "ip": Target(read_links, objects(LINKS), (), "json", share=1),
    "engine-error": Target(read_engine_error, texts(*_ERRORS), (), share=1),
    "engine-options": Target(
        lambda data: makes_rules(_text(data).split("\0"), {}), texts(_ARGUMENTS), (), share=1
    ),
    "pull-progress": Target(
        lambda data: Pull(0).record_progress(parse_progress(data), 1), objects(_PROGRESS), (ValueError,), "json", 1
    ),
    "drbd-events": Target(lambda data: resource_in(_text(data), "r1"), texts(DRBD_EVENTS), (ValueError,), share=1),
    "wireguard-go": Target(
        lambda data: parse_status(_text(data).split("\n")), texts(WIREGUARD), (OSError,), share=1
    ),
    "haproxy-servers": Target(read_haproxy_servers, texts(SERVERS), (), share=1),
    "etcd-version": Target(lambda data: release_of(_text(data)), texts("etcd Version: 3.4.23\n"), (), share=1),
}
