"""The tunnel's Prometheus metrics."""

from prometheus_client import CollectorRegistry, Counter, Gauge

from pyswarm.overlay.types.wireguard import DeviceStatus
from pyswarm.overlay.wireguard.plan import is_connected


class TunnelMetrics:
    """The Prometheus metrics of the WireGuard tunnel. They are registered with ``collectors``, and are not
    exported if that is None.
    """

    def __init__(self, collectors: CollectorRegistry | None) -> None:
        collectors = CollectorRegistry() if collectors is None else collectors
        self._last: DeviceStatus | None = None
        self._peers = Gauge("pyswarm_wireguard_peers", "Other hosts in the WireGuard tunnel.", registry=collectors)
        self._connected = Gauge(
            "pyswarm_wireguard_peers_connected",
            "Other hosts with a handshake in the last three minutes.",
            registry=collectors,
        )
        self._received = Counter(
            "pyswarm_wireguard_received_bytes_total", "Bytes received through the tunnel.", registry=collectors
        )
        self._sent = Counter(
            "pyswarm_wireguard_sent_bytes_total", "Bytes sent through the tunnel.", registry=collectors
        )
        self.starts = Counter(
            "pyswarm_wireguard_starts_total",
            "Times that the device was made or wireguard-go started.",
            registry=collectors,
        )
        self.failures = Counter(
            "pyswarm_wireguard_failures_total", "Reconciles of the tunnel that failed.", registry=collectors
        )

    def report(self, status: DeviceStatus, now_s: float) -> None:
        """Updates the metrics of peers and transferred bytes from the device's status."""
        self._peers.set(len(status.peers))
        self._connected.set(sum(is_connected(peer, now_s) for peer in status.peers.values()))
        last, self._last = self._last or status, status
        for key, peer in status.peers.items():
            before = last.peers.get(key)
            self._received.inc(max(0, peer.received_bytes - (before.received_bytes if before else 0)))
            self._sent.inc(max(0, peer.sent_bytes - (before.sent_bytes if before else 0)))
