"""Validates and applies the changes that ``swarm update`` and ``swarm ca --rotate`` make to the CA, with Docker's
rules.

- A root certificate with another key starts a rotation to that root. Without its private key, an external CA must
  be able to sign for it.
- The current root certificate undoes a rotation that can still be undone. Another certificate with the current key
  is refused.
- A new ``force_rotate`` value without a certificate starts a rotation to a generated root. It is refused if the
  user runs the swarm's etcd with TLS, because that etcd must trust the new root first.
- Any other request changes only the CA's settings.
"""

from collections.abc import Callable
from urllib.parse import urlsplit

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, InvalidArgument, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.roots import key_id, roots_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Cluster, ClusterSpec, ExternalCA, timestamp
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.ca.given import checked_key, checked_root
from pyswarm.manager.ca.rotation import begin, signer, undo
from pyswarm.manager.ca.signing import certify, external_cas
from pyswarm.manager.consensus.state import View

#: A function that runs in a transaction. It gets the view and the cluster with its other new settings, and returns
#: the cluster with the change of the CA.
Change = Callable[[View, Cluster], Cluster]


class CAChanges:
    """Validates a request to change the swarm's CA settings or root certificate, and prepares the change.

    ``identity`` is this manager's TLS identity, with which it authenticates to external CAs.
    """

    def __init__(self, identity: TLSIdentity, clock: Clock) -> None:
        self._identity = identity
        self._clock = clock

    async def prepare(self, cluster: Cluster, spec: ClusterSpec, cert_pem: bytes, key_pem: bytes) -> Change:
        """Validates a request to change the CA's settings or root certificate, and returns a function that makes
        the change. The function takes a view of the replicated store and the cluster object, and returns the
        changed cluster object.

        ``spec`` holds the requested settings. ``cert_pem`` and ``key_pem`` are the requested root certificate and
        its private key, and may be empty. A new root is generated if ``spec`` has a new ``force_rotate`` value and
        no certificate is given.

        Raises InvalidArgument if the request is invalid, or if an external CA is needed and none signs a test
        certificate. Raises FailedPrecondition instead of generating a root if the user runs the swarm's etcd with
        TLS, because that etcd would not trust the root.
        """
        if key_pem and not cert_pem:
            raise InvalidArgument("if a signing CA key is provided, the signing CA cert must also be provided")
        settings, at = settled(cluster, spec), timestamp(self._clock.now())
        present = roots_in(cluster.root_ca_cert)[0]
        if cert_pem:
            cert = checked_root(cert_pem, at)
            key = checked_key(key_pem, cert) if key_pem else b""
            if not key and cluster.root_rotation is not None and cert == cluster.root_ca_cert:
                key = cluster.root_ca_key
            if not key:
                await self._require_signer(settings, cert, "desired")
            if key_id(roots_in(cert)[0]) == key_id(present):
                if cert != cluster.root_ca_cert:
                    raise InvalidArgument("Cannot update to a cert with an identical key")
                return lambda view, current: _keep_current_root(
                    _with_ca_settings(current, settings), view, cert, key
                )
        elif spec.ca.force_rotate not in (0, cluster.spec.ca.force_rotate):
            if any(endpoint.startswith("https") for endpoint in cluster.etcd_endpoints):
                raise FailedPrecondition(
                    "this swarm uses an etcd that you run, which has to trust the new root first: make a root "
                    "yourself, add it there, then give it with --ca-cert and --ca-key"
                )
            cert, key = create_root(cluster.id, serial=new_id())
        else:
            if settings.spec.ca != cluster.spec.ca and not signer(cluster)[1]:
                await self._require_signer(settings, signer(cluster)[0], "current")
            return lambda _view, current: _with_ca_settings(current, settings)
        return lambda view, current: begin(
            _with_ca_settings(current, settings), view.nodes.values(), cert, key, at
        )

    async def _require_signer(self, cluster: Cluster, cert: bytes, which: str) -> None:
        """Raises InvalidArgument unless an external CA signs test certificates with the root ``cert``.

        The test covers a worker's certificate and a manager's, which needs an IP address in it. Neither is used
        afterwards. ``which`` is the word for the root in the error message: "desired" or "current".
        """
        text = (
            f"there must be at least one valid, reachable external CA corresponding to the {which} CA certificate"
        )
        if not external_cas(cluster, cert):
            raise InvalidArgument(text)
        trial = replace(cluster, root_ca_cert=cert, root_ca_key=b"", root_rotation=None)
        csr = new_key_and_request()[1]
        identity = self._identity
        try:
            for role, addr in (("worker", ""), ("manager", next(iter(identity.addrs), ""))):
                await certify(trial, identity, csr_pem=csr, node_id=identity.node_id, role=role, addr=addr)
        except Unavailable as exc:
            raise InvalidArgument(f"{text}: {exc}") from exc


def settled(cluster: Cluster, spec: ClusterSpec) -> Cluster:
    """Returns a copy of the cluster object with ``spec`` as its settings, after validating the external CAs in
    ``spec`` and filling in their defaults.

    If ``force_rotate``, the counter whose change requests a new root certificate, is 0 in ``spec``, the cluster's
    current value is kept. Raises InvalidArgument for an invalid external CA.
    """
    cas = tuple(_checked_external_ca(ca, cluster) for ca in spec.ca.external_cas)
    # Clients leave out a value of zero, so zero can only mean "unchanged".
    count = spec.ca.force_rotate or cluster.spec.ca.force_rotate
    return replace(cluster, spec=replace(spec, ca=replace(spec.ca, force_rotate=count, external_cas=cas)))


def _with_ca_settings(current: Cluster, settings: Cluster) -> Cluster:
    """Returns the cluster ``current`` with the CA settings of the cluster ``settings``."""
    return replace(current, spec=replace(current.spec, ca=settings.spec.ca))


def _keep_current_root(cluster: Cluster, view: View, cert: bytes, key: bytes) -> Cluster:
    """Returns a copy of the cluster object with ``key`` as the private key of its current root certificate,
    ``cert``. An unfinished rotation from that root to another root is reversed.

    Raises FailedPrecondition if ``cert`` is no longer the cluster's root.
    """
    if cluster.root_ca_cert != cert:
        raise FailedPrecondition("the swarm's root certificate has just been replaced")
    return undo(cluster, view.nodes.values(), key)


def _checked_external_ca(ca: ExternalCA, cluster: Cluster) -> ExternalCA:
    """Returns an external CA's settings with defaults for protocol and root certificate. Raises InvalidArgument if
    they are invalid.
    """
    if ca.protocol.lower() not in ("", "cfssl"):
        raise InvalidArgument(f'invalid external CA protocol "{ca.protocol}": only cfssl is supported')
    parts = urlsplit(ca.url)
    if parts.scheme != "https" or not parts.hostname:
        raise InvalidArgument(f'invalid URL of an external CA "{ca.url}": it must begin with https://')
    pem = ca.ca_cert.encode() or cluster.root_ca_cert
    try:
        roots_in(pem)
    except ValueError as exc:
        raise InvalidArgument(f"the certificate of the external CA at {ca.url} cannot be read") from exc
    return replace(ca, protocol="cfssl", ca_cert=pem.decode())
