"""Configures wireguard-go through its Unix socket, in WireGuard's text protocol. Blocking; raises OSError."""

import base64
import errno
import os
import re
import socket
import struct
from collections.abc import Iterable
from pathlib import Path

from pyswarm.overlay.types.wireguard import DeviceChange, DeviceStatus, Endpoint, PeerStatus, WireguardPeer
from pyswarm.overlay.wireguard.keys import public_key

_SOCKETS = Path("/var/run/wireguard")
_TIMEOUT_S = 5.0
_CREDENTIALS = struct.Struct("=iII")
#: The last line of a response.
_RESULT = re.compile(r"errno=-?([0-9]{1,9})")


class UapiDevice:
    """Reads and configures the wireguard-go device with this name, through the Unix socket of its process."""

    def __init__(self, name: str) -> None:
        self.path = _SOCKETS / f"{name}.sock"

    def pid(self) -> int | None:
        """Returns the ID of the wireguard-go process that listens on the device's socket, or None if none
        listens.
        """
        try:
            with self._connect() as connection:
                credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        except (FileNotFoundError, ConnectionRefusedError):
            return None
        return int(_CREDENTIALS.unpack(credentials)[0])

    def read(self) -> DeviceStatus:
        """Returns the device's public key and port, and its peers with their handshake times and byte counters."""
        return parse_status(self._request(["get=1"]))

    def change(self, change: DeviceChange) -> None:
        """Applies a change of the device's private key, port and peers, in one request."""
        lines = ["set=1"]
        if change.private_key:
            lines.append(f"private_key={change.private_key.hex()}")
        if change.port:
            lines.append(f"listen_port={change.port}")
        for key in change.remove:
            lines += (f"public_key={base64.b64decode(key).hex()}", "remove=true")
        for key, peer in change.put.items():
            lines.append(f"public_key={base64.b64decode(key).hex()}")
            if peer.endpoint is not None:
                host, port = peer.endpoint
                lines.append(f"endpoint=[{host}]:{port}" if ":" in host else f"endpoint={host}:{port}")
            lines += (f"persistent_keepalive_interval={peer.keepalive_s}", "replace_allowed_ips=true")
            lines += (f"allowed_ip={ip}" for ip in peer.allowed_ips)
        self._request(lines)

    def _connect(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            connection.settimeout(_TIMEOUT_S)
            connection.connect(str(self.path))
        except OSError:
            connection.close()
            raise
        return connection

    def _request(self, lines: list[str]) -> list[str]:
        """Sends a request to wireguard-go, and returns the lines of its response. Raises OSError if it reports an
        error.
        """
        received = []
        with self._connect() as connection, connection.makefile(errors="replace") as response:
            connection.sendall("\n".join([*lines, "", ""]).encode())
            for line in map(str.strip, response):
                if (result := _RESULT.fullmatch(line)) is None:
                    received.append(line)
                elif code := int(result[1]):
                    raise OSError(code, os.strerror(code))
                else:
                    return received
        raise ConnectionError("wireguard-go has ended")


def parse_status(lines: Iterable[str]) -> DeviceStatus:
    """Parses wireguard-go's response to ``get``. Raises OSError if a key or a number is missing or malformed."""
    own: dict[str, str] = {}
    fields, peers = own, []
    for name, _, value in (line.partition("=") for line in lines):
        if name == "public_key":
            fields = {}
            peers.append(fields)
        if name == "allowed_ip":
            fields["allowed_ips"] = f"{fields.get('allowed_ips', '')} {value}"
        else:
            fields[name] = value
    try:
        return DeviceStatus(
            public_key(bytes.fromhex(own["private_key"])) if "private_key" in own else "",
            int(own.get("listen_port", 0)),
            {base64.b64encode(bytes.fromhex(peer["public_key"])).decode(): _status(peer) for peer in peers},
        )
    except (KeyError, ValueError):
        # The cause is left out, because it may quote the private key.
        raise OSError(errno.EBADMSG, "the response of wireguard-go cannot be read") from None


def _status(fields: dict[str, str]) -> PeerStatus:
    peer = WireguardPeer(
        _endpoint(fields["endpoint"]) if "endpoint" in fields else None,
        tuple(fields.get("allowed_ips", "").split()),
        int(fields["persistent_keepalive_interval"]),
    )
    return PeerStatus(peer, *(int(fields[name]) for name in ("last_handshake_time_sec", "rx_bytes", "tx_bytes")))


def _endpoint(text: str) -> Endpoint:
    host, _, port = text.rpartition(":")
    return host.strip("[]"), int(port)
