"""Creates the swarm's CA for domains and its ACME account key when they are first needed, and replaces the account
key.
"""

from msgspec.structs import replace

from pyswarm.common.errors import Unavailable
from pyswarm.common.types import Cluster
from pyswarm.common.types.domain_certificate import HttpsKeys
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.domains.local_ca import create_root
from pyswarm.manager.resources.domains.pem import key_pem, new_key


def ensure_keys(tx: Transaction) -> HttpsKeys:
    """Returns the certificate and key of the swarm's own CA for domains, and the swarm's ACME account key. If
    there are none yet, it creates them and stores them in ``tx``. Raises Unavailable if the cluster's object is
    not stored yet.

    The account key is made even if the user has not turned ACME on, so that turning it on does not change the
    proxies' answer to HTTP-01 challenges, which depends on this key.
    """
    cluster = _cluster(tx)
    if cluster.https_keys.ca_cert:
        return cluster.https_keys
    ca_cert, ca_key = create_root(cluster.id, tx.now)
    keys = _with_new_account_key(HttpsKeys(ca_cert=ca_cert, ca_key=ca_key))
    tx.update(replace(cluster, https_keys=keys))
    return keys


def replace_account_key(tx: Transaction) -> None:
    """Gives the swarm a new ACME account key, for which alone the proxies then answer challenges. The old key is
    kept, because it has to sign the request that tells the CA of the new key.
    """
    cluster = _cluster(tx)
    keys = cluster.https_keys
    keys = replace(keys, former_account_keys=(*keys.former_account_keys, keys.acme_account_key))
    tx.update(replace(cluster, https_keys=_with_new_account_key(keys)))


def forget_account_keys(obsolete: tuple[bytes, ...], tx: Transaction) -> None:
    """Deletes former ACME account keys that the CA no longer accepts for the swarm's account."""
    cluster = _cluster(tx)
    kept = tuple(key for key in cluster.https_keys.former_account_keys if key not in obsolete)
    tx.update(replace(cluster, https_keys=replace(cluster.https_keys, former_account_keys=kept)))


def _cluster(tx: Transaction) -> Cluster:
    if tx.view.cluster is None:
        raise Unavailable("this manager is still starting; try again in a moment")
    return tx.view.cluster


def _with_new_account_key(keys: HttpsKeys) -> HttpsKeys:
    # Imported here, as the library takes time and memory, and many swarms have no domain.
    from josepy.json_util import encode_b64jose
    from josepy.jwk import JWKEC

    key = new_key()
    thumbprint = encode_b64jose(JWKEC(key=key).thumbprint())
    return replace(keys, acme_account_key=key_pem(key), acme_thumbprint=thumbprint)
