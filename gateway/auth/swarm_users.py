"""Lets the swarm's users in over TCP. The managers keep who they are, and certify this host for them."""

import asyncio
import hashlib
import socket
import ssl

from pyswarm.common.errors import PyswarmError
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
        #: By CA and address, with the time from which on a new one is needed.
        self._contexts: dict[tuple[bytes, str], tuple[ssl.SSLContext, float]] = {}

    async def context(self, addr: str) -> ssl.SSLContext:
        """The certificate is valid for this host's name and for the address to which the client has connected."""
        now_s = self._backend.clock.monotonic()
        cache_key = (await self._present_ca(), addr)
        context, until_s = self._contexts.get(cache_key, (None, 0.0))
        if context is None or now_s >= until_s:
            context = await self._new_context(addr)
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

    async def _new_context(self, addr: str) -> ssl.SSLContext:
        key_pem, csr_pem = new_key_and_request()
        made = await (await self._backend.control()).certify_server(csr_pem, [socket.gethostname(), addr])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=made.ca.decode())
        show_certificate(context, made.certificate, key_pem)
        return context

    def origin(self, certificate: bytes, name: str, source: str) -> Origin:
        """Whether the certificate is still a user's is asked for each request."""
        return Origin(f"user {name}", source, hashlib.sha256(certificate).hexdigest())
