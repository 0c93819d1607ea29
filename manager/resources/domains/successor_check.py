"""Asks the hosts' proxies which certificate they show for a domain name, so that no visitor gets a certificate
that the swarm has revoked.
"""

import asyncio
import ssl

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.text import abridged
from pyswarm.common.types import Node
from pyswarm.common.types.domain_certificate import AcmeStep, CertifiedKey
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.backoff import AcmeError
from pyswarm.manager.resources.domains.status import proxy_hosts

WAIT_S = 15.0
_INTERVAL_S = 0.5
_HANDSHAKE_TIMEOUT_S = 4.0
_MAX_CONNECTIONS = 32
#: Stands for the star of a wildcard name.
_ANY_LABEL = "pyswarm-self-check"


async def wait_until_replaced(view: View, name: str, old: CertifiedKey, port: int, clock: Clock) -> None:
    """Waits until the proxy of every host that is not away shows another certificate than ``old`` for the domain
    ``name``. Raises AcmeError if a proxy still shows ``old`` after ``WAIT_S``.

    A host that shows no certificate at all, such as a host behind NAT, is given ``WAIT_S`` to get the successor.
    """
    leaf = x509.load_pem_x509_certificate(old.chain).public_bytes(Encoding.DER)
    server_name, connections = name.replace("*", _ANY_LABEL), asyncio.Semaphore(_MAX_CONNECTIONS)

    async def ask(node: Node) -> bytes | None:
        async with connections:
            return await _shown_certificate(node.underlay_addr, port, server_name)

    waiting, deadline_s = proxy_hosts(list(view.nodes.values())), clock.monotonic() + WAIT_S
    while True:
        answers = list(zip(waiting, await asyncio.gather(*map(ask, waiting)), strict=True))
        waiting = [node for node, shown in answers if shown in (leaf, None)]
        if not waiting or clock.monotonic() >= deadline_s:
            break
        await clock.sleep(_INTERVAL_S)
    if outdated := sorted(node.display_name for node, shown in answers if shown == leaf):
        raise AcmeError(AcmeStep.PROXY, f"it is still served by {abridged(outdated)}")


async def _shown_certificate(addr: str, port: int, server_name: str) -> bytes | None:
    """Returns the leaf certificate that a TLS server shows for a name, in DER, or None if the handshake fails."""
    # The certificate is only compared, and nothing is sent over the connection.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    try:
        async with asyncio.timeout(_HANDSHAKE_TIMEOUT_S):
            _, writer = await asyncio.open_connection(addr, port, ssl=tls, server_hostname=server_name)
    except OSError:
        return None
    shown: bytes | None = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.transport.abort()
    return shown
