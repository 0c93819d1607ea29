"""Reads and writes the sysctl settings of network devices (``net.ipv4.conf``) in the calling thread's network
namespace, and parses the kernel's notification that forwarding was turned off.
"""

import struct
from pathlib import Path

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink

RTM_NEWNETCONF = 80
#: The group of reports about changed IPv4 settings.
RTMGRP_NETCONF = 1 << 23

_ROOT = Path("/proc/sys/net/ipv4/conf")
_HEADER_BYTES = 4
_IFINDEX, _FORWARDING = 1, 2
_ALL_DEVICES, _OFF = struct.pack("=i", -1), struct.pack("=i", 0)


def read_setting(device: str, name: str) -> str | None:
    """Returns the value of the sysctl ``net.ipv4.conf.<device>.<name>``, or None if it cannot be read, as when the
    device does not exist.
    """
    try:
        return (_ROOT / device / name).read_text().strip()
    except OSError:
        return None


def disable_ipv6(device: str) -> None:
    """Turns IPv6 off on a device. Does nothing if the host has no IPv6 or no such device. Raises OverlayError."""
    setting = Path("/proc/sys/net/ipv6/conf", device, "disable_ipv6")
    try:
        if setting.read_text().strip() != "1":
            setting.write_text("1")
    except FileNotFoundError:
        return
    except OSError as exc:
        raise OverlayError(f"cannot write {setting}: {exc.strerror}") from exc


def write_setting(device: str, name: str, value: str) -> None:
    """Sets the sysctl ``net.ipv4.conf.<device>.<name>``. A device that no longer exists is ignored. Raises
    OverlayError.
    """
    try:
        (_ROOT / device / name).write_text(value)
    except FileNotFoundError:
        return
    except OSError as exc:
        raise OverlayError(f"cannot write {_ROOT / device / name}: {exc.strerror}") from exc


def is_forwarding_off(data: bytes, start: int, end: int) -> bool:
    """Returns whether a netconf notification says that IPv4 forwarding was turned off for all devices."""
    attrs = rtnetlink.parse_attrs(data, start + _HEADER_BYTES, end)
    return attrs.get(_IFINDEX) == _ALL_DEVICES and attrs.get(_FORWARDING) == _OFF
