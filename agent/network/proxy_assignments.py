"""Collects the settings and certificates that the leader assigns to this host's HTTPS proxy. They are kept in
memory, and never written to the task database.
"""

from collections.abc import Callable, Mapping

from pyswarm.common.types.proxy import CERTIFICATE_KIND, ProxyCertificate, ProxySettings


class AssignedProxy:
    """Collects the settings and certificates of this host's HTTPS proxy, and passes them on together at
    ``commit``.

    ``configure`` receives the settings, or None if this host must run no proxy, and the certificates as PEM by
    domain name.
    """

    def __init__(self, configure: Callable[[ProxySettings | None, Mapping[str, str]], None]) -> None:
        self._configure = configure
        self._settings: ProxySettings | None = None
        self._certificates: dict[str, str] = {}
        self._has_changed = False

    def clear(self) -> None:
        """Forgets the HTTPS proxy's settings and all certificates, because the leader has sent everything that
        this node is to have again.
        """
        self._settings, self._certificates, self._has_changed = None, {}, True

    def know(self, item: ProxySettings | ProxyCertificate) -> None:
        """Records new proxy settings, or the certificate of a domain name."""
        if isinstance(item, ProxySettings):
            self._settings = item
        else:
            self._certificates[item.name] = item.pem
        self._has_changed = True

    def forget(self, kind: str, name: str) -> None:
        """Drops the certificate for the domain ``name`` if ``kind`` is ``CERTIFICATE_KIND``, and otherwise the
        HTTPS proxy's settings.
        """
        if kind == CERTIFICATE_KIND:
            self._certificates.pop(name, None)
        else:
            self._settings = None
        self._has_changed = True

    def commit(self) -> None:
        """Passes the current settings and certificates to the HTTPS proxy, if any were set or dropped since the
        last call. They go together, so that the proxy never lacks a certificate in between.
        """
        if self._has_changed:
            self._has_changed = False
            self._configure(self._settings, dict(self._certificates))
