"""Authenticates the swarm's users on the TCP listener. The managers store the users, and issue this host's server
certificate.
"""

import asyncio
import hashlib
import socket
import ssl
from contextlib import suppress

from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.public_addrs import public_addrs
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.origin import Origin
from pyswarm.common.security.tls import load_certificate
from pyswarm.gateway.backend import Backend
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How long this host uses the same server certificate, which is much shorter than the certificate's lifetime.
_RENEWED_AFTER_S = 3600.0
_CA_TIMEOUT_S = 2.0


class SwarmUsers:
    """Authenticates TLS clients as the swarm's users, with the users' CA and a server certificate from this host's
    manager. A host that is no manager serves no users.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._ca = b""
        self._public_addrs: list[str] = []
        #: The TLS contexts by CA and addresses, each with the time at which it must be replaced.
        self._contexts: dict[tuple[bytes, tuple[str, ...]], tuple[ssl.SSLContext, float]] = {}

    async def context(self, addr: str) -> ssl.SSLContext:
        """Returns the TLS server context for a client that has connected to the local address ``addr``.

        The server certificate is valid for this host's name, for ``addr``, and for the host's public addresses,
        which the host does not see behind NAT.
        """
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
        """Returns the certificate of the users' CA, or the last known certificate if the manager does not answer.
        It is fetched for each connection, so that certificates of a new CA work at once on every manager.
        """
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
        control = await self._backend.control()
        asked = pb.CertifyServerRequest(csr_pem=csr_pem, served_at=[socket.gethostname(), *addrs])
        made = await control.fetch(calls.CERTIFY_SERVER, asked)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cadata=made.ca.decode())
        load_certificate(context, made.certificate, key_pem)
        return context

    def origin(self, certificate: bytes, name: str, source: str) -> Origin:
        """Returns the identity of a client as a user of the swarm, with the fingerprint of its certificate.
        Whether the certificate is still valid for a user is checked later, for each request.
        """
        return Origin(f"user {name}", source, hashlib.sha256(certificate).hexdigest())
