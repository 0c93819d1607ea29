"""Creates the swarm's CA for domains and its ACME account key, when they are first needed."""

from msgspec.structs import replace

from pyswarm.common.errors import Unavailable
from pyswarm.common.types.domain_certificate import HttpsKeys
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.domains.local_ca import create_root
from pyswarm.manager.resources.domains.pem import key_pem, new_key


def ensure_keys(tx: Transaction) -> HttpsKeys:
    """Returns the certificate and key of the swarm's own CA for domains, and the swarm's ACME account key. If
    there are none yet, it creates them and stores them in ``tx``. Raises Unavailable if the cluster's object is
    not stored yet.

    The account key is made even if the user has not turned ACME on, so that the proxies' answer to HTTP-01
    challenges, which depends on this key, never changes.
    """
    cluster = tx.view.cluster
    if cluster is None:
        raise Unavailable("this manager is still starting; try again in a moment")
    if cluster.https_keys.ca_cert:
        return cluster.https_keys
    # Imported here, as the library takes time and memory, and many swarms have no domain.
    from josepy.json_util import encode_b64jose
    from josepy.jwk import JWKEC

    ca_cert, ca_key = create_root(cluster.id, tx.now)
    account_key = new_key()
    keys = HttpsKeys(
        ca_cert=ca_cert,
        ca_key=ca_key,
        acme_account_key=key_pem(account_key),
        acme_thumbprint=encode_b64jose(JWKEC(key=account_key).thumbprint()),
    )
    tx.update(replace(cluster, https_keys=keys))
    return keys
