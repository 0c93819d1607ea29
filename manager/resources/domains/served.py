"""What the hosts that run the proxy get of the certificates. Pure."""

from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.manager.consensus.state import View


def served_pem(record: DomainCertificate) -> bytes:
    """The chain and the key that proxies serve for a name; empty if there is none."""
    return record.served.chain + record.served.key if record.served is not None else b""


def acme_thumbprint(view: View) -> str:
    """What proxies answer challenges with; empty until the first domain has its certificate."""
    return view.cluster.https_keys.acme_thumbprint if view.cluster is not None else ""
