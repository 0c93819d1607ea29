"""What the leader sends to the hosts that run the HTTPS proxy. They keep it in memory only."""

from typing import Final

from pyswarm.common.types.base import Object

#: The kinds of ``ProxySettings`` and ``ProxyCertificate`` in the stream of assignments. A certificate's ID there
#: is its name.
SETTINGS_KIND: Final = "proxy"
CERTIFICATE_KIND: Final = "certificate"
#: In a host's report of draining tasks, this follows the ID of a task for whose replacement the host's proxy holds
#: requests.
AWAITED_MARK: Final = "!"
#: Takes the place of ``AWAITED_MARK`` if the proxy holds so many requests that it will soon refuse more.
URGENT_MARK: Final = "!!"


class ProxySettings(Object, frozen=True):
    """The settings of a host's HTTPS proxy. A host runs the proxy only if the leader sends it these settings."""

    trusted_proxies: tuple[str, ...] = ()
    access_log: bool = False
    #: The thumbprint of the ACME account's key, with which the proxy answers challenges; empty without an account.
    acme_thumbprint: str = ""
    #: The names whose HTTP-01 challenges go to their tasks. The proxy answers those of all other names.
    delegated_names: tuple[str, ...] = ()
    #: For the ID of each secret that protects a domain: the hash of each user's password.
    passwords: dict[str, dict[str, str]] = {}

    def __repr__(self) -> str:
        # Keeps the hashes out of logs.
        return f"ProxySettings(trusted_proxies={self.trusted_proxies!r}, access_log={self.access_log})"


class ProxyCertificate(Object, frozen=True):
    """The certificate for one domain name. ``pem`` has the chain and the private key."""

    name: str
    pem: str

    def __repr__(self) -> str:
        return f"ProxyCertificate(name={self.name!r})"  # keeps the key out of logs
