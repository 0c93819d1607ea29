"""Lets the swarm's users in over TCP. The managers keep who they are, and certify this host for them."""

import asyncio
import hashlib
import socket
import ssl
from contextlib import suppress

from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.public_addrs import public_addrs
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.origin import Origin
from pyswarm.common.security.tls import show_certificate
from pyswarm.gateway.backend import Backend

#: How long this host shows the same certificate: much shorter than that is valid.
_RENEWED_AFTER_S = 3600.0
_CA_TIMEOUT_S = 2.0


class SwarmUsers:
    """Asks the manager of this host. On a host that is no manager, nobody is let in."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._ca = b""
        self._public_addrs: list[str] = []
        #: By CA and addresses, with the time from which on a new one is needed.
        self._contexts: dict[tuple[bytes, tuple[str, ...]], tuple[ssl.SSLContext, float]] = {}

    async def context(self, addr: str) -> ssl.SSLContext:
        """The certificate is valid for this host's name, the address to which the client has connected, and the
        public addresses, which the host does not see behind NAT."""
        now_s = self._backend.clock.monotonic()
        ca, public = await asyncio.gather(self._present_ca(), self._present_public_addrs())
        addrs = tuple(dict.fromkeys([addr, *public]))
        cache_key = (ca, addrs)
        context, until_s = self._contexts.get(cache_key, (None, 0.0))
        if context is None or now_s >= until_s:
            context = await self._new_context(addrs)
            fresh = {key: kept for key, kept in self._contexts.items() if kept[1] > now_s}
            self._contexts = {**fresh, cache_key: (context, now_s + _RENEWED_AFTER_S)}
        return context

    async def _present_ca(self) -> bytes:
        """Asked for each connection, so that certificates of a new CA work at once on every manager."""
        try:
            async with asyncio.timeout(_CA_TIMEOUT_S):
                self._ca = await (await self._backend.control()).user_ca()
        except (PyswarmError, TimeoutError):
            # With the last known CA the handshake succeeds, and the client is told why its request fails.
            pass
        return self._ca

    async def _present_public_addrs(self) -> list[str]:
        with suppress(PyswarmError, TimeoutError):
            async with asyncio.timeout(_CA_TIMEOUT_S):
                info = await self._backend.node.info()
                control = (await self._backend.control(info)).reading(stale=True)
                self._public_addrs = public_addrs(await control.get_node(info.node_id))
        return self._public_addrs

    async def _new_context(self, addrs: tuple[str, ...]) -> ssl.SSLContext:
        key_pem, csr_pem = new_key_and_request()
        made = await (await self._backend.control()).certify_server(csr_pem, [socket.gethostname(), *addrs])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=made.ca.decode())
        show_certificate(context, made.certificate, key_pem)
        return context

    def origin(self, certificate: bytes, name: str, source: str) -> Origin:
        """Whether the certificate is still a user's is asked for each request."""
        return Origin(f"user {name}", source, hashlib.sha256(certificate).hexdigest())
