"""Uses a copy of a swarm's ACME account key at the tests' own CA. All functions block."""

from collections.abc import Iterator
from contextlib import closing, contextmanager

from pyswarm.common.types.domain_certificate import AcmeOrder, AcmeStep, CertifiedKey
from pyswarm.manager.resources.domains.acme_client import AcmeClient
from pyswarm.manager.resources.domains.issuers import AcmeServer
from pyswarm.manager.resources.domains.pem import key_pem, new_key
from support.env import wait_until
from support.pebble import Pebble


@contextmanager
def session(ca: Pebble, key: bytes, name: str = "") -> Iterator[AcmeClient]:
    server = AcmeServer(ca.directory_url, "admin@example.org", ca.ca_file.read_text())
    with closing(AcmeClient(server, key, name)) as client:
        client.connect()
        yield client


def account_of(ca: Pebble, key: bytes) -> str | None:
    """Returns the URL of the key's open account, or None if it has none."""
    with session(ca, key) as client:
        account = client._find_account()
    return account.uri if account is not None else None


def order_with(ca: Pebble, key: bytes, name: str) -> CertifiedKey:
    """Orders a certificate with the key's account, which is created if need be. Raises AcmeError if that fails."""
    with session(ca, key, name) as client:
        client.log_in()
        order = AcmeOrder(url=client.new_order(None), key=key_pem(new_key()))
        return wait_until(lambda: not isinstance(got := client.advance(order), AcmeStep) and got, 60, "it ends")
