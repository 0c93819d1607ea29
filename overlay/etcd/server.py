"""The command line of an etcd member, for the installed release. Pure.

The TLS options follow from what 3.4.23 and 3.5.16 were seen to do:

- A member dials its peers at ``https://IP:2380`` and checks the answering certificate against that IP: every
  manager's certificate needs its advertise address as an IP SAN. There is no option to expect another name.
- ``--peer-cert-allowed-hostname`` then also demands the manager's DNS name, of whoever dials and whoever answers:
  any other certificate of the CA is refused on the peer port.
- Without ``--peer-skip-client-san-verification`` a member refuses peers whose source address is not in their
  certificate; a host with several addresses dials from whichever its routes choose.
- etcd's HTTP gateway calls gRPC with the *server's* certificate; it is switched off, so that no worker's request
  is made in a manager's name.
"""

import re

import msgspec

CLIENT_PORT = 2379
PEER_PORT = 2380
BINARY = "etcd"
#: etcd 3.4 exits on 64-bit Arm without this variable, even for ``--version``. Other builds only log it.
ALLOW_ARM = "ETCD_UNSUPPORTED_ARCH=arm64"
#: A script that runs its arguments with the timer slack ``$0``, or without it if the kernel refuses.
_WITH_TIMER_SLACK = '{ echo "$0" >/proc/self/timerslack_ns; } 2>/dev/null; exec "$@"'
#: How large etcd lets its data become before it refuses writes.
QUOTA_BYTES = 512 * 1024 * 1024


#: Major and minor version, within which all releases are compatible.
Release = tuple[int, int]
#: From this release on, there is no API version 2, and options have lost the prefix "experimental".
_WITHOUT_V2: Release = (3, 6)
_VERSION = re.compile(r"^(?:etcd Version: )?(\d+)\.(\d+)\.", re.MULTILINE)


def release_of(text: str) -> Release | None:
    """Parses the major and minor version from a text such as ``3.4.23``, or from the output of ``etcd --version``.
    Returns None if no line begins with a version. On Arm, etcd 3.4 prints a remark before that line.
    """
    found = _VERSION.search(text)
    return (int(found[1]), int(found[2])) if found else None


class EtcdTLSFiles(msgspec.Struct, frozen=True):
    """The paths of the CA certificate, node certificate and key that etcd uses. etcd reads the node's certificate
    and key at each handshake, so a renewal needs no restart.
    """

    ca: str
    cert: str
    key: str


class EtcdServerConfig(msgspec.Struct, frozen=True):
    """The settings from which the command line of one etcd member is built."""

    node_id: str
    ip: str
    data_dir: str
    tls: EtcdTLSFiles
    manager_name: str
    """The DNS SAN that only managers' certificates carry."""
    initial_cluster: str
    state: str
    """``new`` or ``existing``; like ``initial_cluster`` and ``token`` only read while the data folder is empty."""
    token: str
    sealed: bool = False
    """Whether the client port accepts only managers' certificates."""
    client_port: int = CLIENT_PORT
    peer_port: int = PEER_PORT
    program: str = BINARY
    timer_slack_ns: int = 5_000_000
    """How late the kernel may end etcd's sleeps. While etcd handles a message, Go's monitor thread sleeps for 20
    microseconds at a time. The slack lengthens these sleeps, and joins etcd's many timers into fewer wake-ups.
    It makes a single write about 5 % slower.
    """


def host_port(ip: str, port: int) -> str:
    """Returns ``IP:PORT``, with brackets around an IPv6 address."""
    return f"[{ip}]:{port}" if ":" in ip else f"{ip}:{port}"


def url_of(ip: str, port: int) -> str:
    """Returns ``https://IP:PORT``."""
    return f"https://{host_port(ip, port)}"


def _flags_of(release: Release | None) -> tuple[str, ...]:
    """Returns the options of etcd that differ between releases. An unknown release is treated like the newest."""
    if release is not None and release < _WITHOUT_V2:
        return (
            "--experimental-peer-skip-client-san-verification=true",
            "--enable-v2=false",
            # Deprecated in newer releases, which keep five; these are small.
            "--max-snapshots=2",
        )
    return ("--peer-skip-client-san-verification=true",)


def etcd_argv(config: EtcdServerConfig, release: Release | None) -> list[str]:
    """Returns the command line that starts an etcd member. With it, the kernel kills etcd when its parent process
    is gone.

    ``--unsafe-no-fsync`` is not used, although the data could be written again. After a power cut, a member could
    come back without entries that it had acknowledged, and outvote the member that has them. The leader, which
    usually writes only differences, might not notice that until it next compares all keys.
    """
    client_url = url_of(config.ip, config.client_port)
    peer_url = url_of(config.ip, config.peer_port)
    tls = config.tls
    argv = [
        # Members would connect to each other through the proxy that the daemon's environment may name.
        *("env", "NO_PROXY=*"),
        # Go lets a heap grow to twice what is in use. Most of that is the buffers for the other members, and
        # etcd makes little garbage here, so more frequent collections cost little.
        "GOGC=25",
        # With more processors, Go wakes further threads for each message. One is enough for any size of swarm:
        # only the leader writes, from one Python thread, and each manager shares one watch among its workers.
        "GOMAXPROCS=1",
        ALLOW_ARM,
        *("sh", "-c", _WITH_TIMER_SLACK, str(config.timer_slack_ns)),
        *("setpriv", "--pdeathsig", "KILL", "--", config.program),
        f"--name={config.node_id}",
        f"--data-dir={config.data_dir}",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster={config.initial_cluster}",
        f"--initial-cluster-state={config.state}",
        f"--initial-cluster-token={config.token}",
        "--client-cert-auth=true",
        f"--trusted-ca-file={tls.ca}",
        f"--cert-file={tls.cert}",
        f"--key-file={tls.key}",
        "--peer-client-cert-auth=true",
        f"--peer-trusted-ca-file={tls.ca}",
        f"--peer-cert-file={tls.cert}",
        f"--peer-key-file={tls.key}",
        f"--peer-cert-allowed-hostname={config.manager_name}",
        *_flags_of(release),
        "--enable-grpc-gateway=false",
        # A lone member waits up to twice the election timeout at each start, so it is not made longer for busy
        # machines; there, pre-vote keeps a member that was stalled from deposing a good leader. The heartbeat
        # interval is the longest that etcd allows for this timeout, as each heartbeat wakes every member.
        "--heartbeat-interval=200",
        "--election-timeout=1000",
        "--pre-vote=true",
        # By default, etcd wakes ten times a second to flush its database. No write waits for that or depends on
        # it: etcd acknowledges a write once it is in the write-ahead log, which it replays after a crash.
        "--backend-batch-interval=1s",
        # Only watchers that resume need the history; one that is further behind lists all keys. The default number
        # of raft entries kept in memory (100,000 transactions of up to 100 entries) would be hundreds of
        # megabytes.
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=5000",
        "--snapshot-count=2000",
        "--max-wals=2",
        f"--quota-backend-bytes={QUOTA_BYTES}",
        "--max-txn-ops=128",
        "--grpc-keepalive-min-time=1s",
        "--grpc-keepalive-interval=10s",
        "--grpc-keepalive-timeout=5s",
        "--metrics=basic",
        "--logger=zap",
        "--log-outputs=stderr",
        "--log-level=warn",
    ]
    if config.sealed:
        argv.append(f"--client-cert-allowed-hostname={config.manager_name}")
    return argv
