"""Explains to the user why a request to a manager's join port, the HTTPS port at which hosts get their
certificates, failed. A firewall is suggested as the cause only if the error fits a firewall.
"""

import asyncio
import errno
import os
import socket
import ssl

import aiohttp

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.runtime.tcp_probe import TcpProbeResult, tcp_probe

ONLY_IPV4 = "managers accept only IPv4, so give the manager's IPv4 address, as in 192.0.2.1:2377"
_PROBE_TIMEOUT_S = 2.0
#: OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED.
_VALIDITY_ERRORS = {9: "is not valid yet", 10: "has expired"}


async def explain_failure(failure: Exception, who: str, endpoint: str) -> PyswarmError:
    """Turns the exception of a failed request to ``endpoint``, the ``ip:port`` at which a manager lets hosts join,
    into an error that names the likely cause. ``who`` is how the message refers to the manager.
    """
    if isinstance(failure, aiohttp.ClientConnectorCertificateError):
        return PermissionDenied(f"{who} {_why_unverified(failure.certificate_error)}")
    return Unavailable(f"{who} {await _why_unanswered(failure, endpoint)}")


def _why_unverified(error: Exception) -> str:
    """Returns the end of a message that says why the manager's certificate was rejected."""
    if isinstance(error, ssl.SSLCertVerificationError) and error.verify_code in _VALIDITY_ERRORS:
        return (
            f"has a certificate that {_VALIDITY_ERRORS[error.verify_code]} by this host's clock: compare "
            "'date -u' on both hosts, and run 'timedatectl set-ntp true' where the time is wrong"
        )
    return "could not prove that it belongs to this cluster"


async def _why_unanswered(failure: Exception, endpoint: str) -> str:
    """Returns the end of a message that says why the manager did not answer. After a timeout, it probes the port
    to tell a silent manager from an unreachable host.
    """
    host, _, port_text = endpoint.rpartition(":")
    port = int(port_text)
    if isinstance(failure, aiohttp.ClientConnectorDNSError):
        return f"cannot be reached: its name cannot be resolved ({failure.strerror or failure.os_error})"
    if isinstance(failure, aiohttp.ClientSSLError | aiohttp.ClientResponseError):
        return f"cannot be reached: what answers on port {port} there is not a pyswarm manager"
    if await _has_only_ipv6(host):
        return f"cannot be reached: its address is an IPv6 address, and {ONLY_IPV4}"
    if isinstance(failure, TimeoutError):
        if await tcp_probe(endpoint, _PROBE_TIMEOUT_S) is TcpProbeResult.CONNECTED:
            return (
                "accepts connections, but does not answer: the manager may be overloaded, or the network may drop "
                f"large packets. Run {quoted_command('pyswarm doctor', f'{host}:{port - 1}')} on this host"
            )
        return f"did not answer: {_check_host_and_firewall(port)}"
    number = failure.errno if isinstance(failure, OSError) else None
    # asyncio's own text, "Connect call failed", does not tell a refusal from a missing route.
    if number in (errno.ECONNREFUSED, errno.EHOSTUNREACH):
        return f"cannot be reached: {os.strerror(number)}: {_check_host_and_firewall(port)}"
    if number == errno.ENETUNREACH:
        return "cannot be reached: no route leads to its network. Check the address, and 'ip route' on this host"
    if number in (errno.EPERM, errno.EACCES):
        return f"cannot be reached: this host's own firewall or routes forbid connections to {port}/tcp there"
    if isinstance(failure, aiohttp.ServerDisconnectedError | aiohttp.ClientOSError | ConnectionError):
        return (
            "closed the connection without an answer: the manager may be restarting, or another program may have "
            f"port {port} there"
        )
    return f"cannot be reached: {str(failure) or type(failure).__name__}"


async def _has_only_ipv6(host: str) -> bool:
    """Returns whether ``host`` is an IPv6 address, or a name that resolves only to IPv6 addresses."""
    try:
        async with asyncio.timeout(_PROBE_TIMEOUT_S):
            found = await asyncio.get_running_loop().getaddrinfo(host.strip("[]"), None)
    except (OSError, ValueError):
        return False
    return all(family == socket.AF_INET6 for family, *_ in found)


def _check_host_and_firewall(port: int) -> str:
    return (
        f"check that it runs, and that no firewall closes {port - 1}/tcp or {port}/tcp; 'pyswarm doctor' there "
        "checks the host's own"
    )
