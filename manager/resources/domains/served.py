"""The parts of the certificates and of the ACME account that are sent to the hosts which run the proxy. Pure."""

from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.manager.consensus.state import View


def served_pem(record: DomainCertificate) -> bytes:
    """Returns the certificate chain and the key that proxies serve for a name, in PEM, or empty bytes if there is
    none.
    """
    return record.served.chain + record.served.key if record.served is not None else b""


def acme_thumbprint(view: View) -> str:
    """Returns the thumbprint of the ACME account key, with which proxies answer HTTP-01 challenges. It is empty
    until that key is created, at the latest with the first certificate of a domain.
    """
    return view.cluster.https_keys.acme_thumbprint if view.cluster is not None else ""
