"""Encodes and reads what a node reports to the managers about its TLS certificate. Pure.

From these reports, managers learn which nodes have followed the replacement of the root certificate, and whose key
it is when a node comes back with a certificate that is no longer valid. The report is an extra entry in the node's
list of engine plugins.

While a manager is locked (it waits for the unlock key of autolock), its host uses a second certificate, which can
be stolen with the disk. So the managers store the two reports apart, by what the caller's certificate says
(``as_reported``).
"""

from typing import NamedTuple

from cryptography import x509
from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.security.roots import issuer_among, key_id, root_ids, roots_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.text import is_number
from pyswarm.common.types import NodeDescription, PluginDescription

_PREFIX = "certificate/"
#: Begins the entry that the host of a locked manager has reported. Only managers write this prefix.
_LOCKED_PREFIX = "locked-certificate/"


class Credentials(NamedTuple):
    """A node's report about its certificate: the IDs of its key, of the root that issued the certificate, and of
    the roots that the node trusts; and when the certificate expires.
    """

    key: str
    issuer: str
    trusted: tuple[str, ...]
    expires_s: int


def credentials_in(identity: TLSIdentity) -> Credentials:
    """Returns what a node with this certificate and these trusted roots reports to the managers: the IDs of its
    key, of its certificate's issuer and of the roots, and when the certificate expires.
    """
    certificate = x509.load_pem_x509_certificate(identity.cert_pem)
    return Credentials(
        key=key_id(certificate),
        issuer=issuer_among(certificate, roots_in(identity.ca_pem)),
        trusted=root_ids(identity.ca_pem),
        expires_s=int(certificate.not_valid_after_utc.timestamp()),
    )


def with_credentials(description: NodeDescription, credentials: Credentials) -> NodeDescription:
    """Returns the node's description with an extra entry in its list of engine plugins, which tells the managers
    about the node's TLS certificate: its key ID, its issuer, its expiry, and the roots that the node trusts.
    """
    name = (
        f"{_PREFIX}{credentials.key}/{credentials.issuer}/{'+'.join(credentials.trusted)}/{credentials.expires_s}"
    )
    engine, own = description.engine, PluginDescription(type=PLUGIN_TYPE, name=name)
    return replace(description, engine=replace(engine, plugins=(*engine.plugins, own)))


def as_reported(given: NodeDescription, known: NodeDescription, *, is_locked: bool) -> NodeDescription:
    """Returns the description that the managers store when a node reports ``given``, in place of the ``known``
    description.

    A description has an entry with facts about the node's TLS certificate. If the node's manager ``is_locked`` (it
    waits for the unlock key of autolock), its host uses a second certificate. The new entry then gets the prefix
    ``locked-certificate/``, and the entry from before the lock is kept. Entries that the node itself sends with
    that prefix are dropped.
    """
    plugins = [plugin for plugin in given.engine.plugins if not _has_prefix(plugin, _LOCKED_PREFIX)]
    if is_locked:
        plugins = [_marked_as_locked(plugin) if _has_prefix(plugin, _PREFIX) else plugin for plugin in plugins]
        plugins += [plugin for plugin in known.engine.plugins if _has_prefix(plugin, _PREFIX)]
    return replace(given, engine=replace(given.engine, plugins=tuple(plugins)))


def credentials_of(description: NodeDescription) -> Credentials | None:
    """Returns what a node has reported about the TLS certificate that it uses now: its key ID, issuer and expiry,
    and the trusted roots. Returns None if it has reported nothing.
    """
    return _parse_credentials(description, _LOCKED_PREFIX) or _parse_credentials(description, _PREFIX)


def unlocked_credentials_of(description: NodeDescription) -> Credentials | None:
    """Returns what a node last reported about its regular TLS certificate (key ID, issuer, expiry and trusted
    roots), or None. The second certificate, which a host uses while its manager waits for the unlock key of
    autolock, is ignored.
    """
    return _parse_credentials(description, _PREFIX)


def is_locked(description: NodeDescription) -> bool:
    """Returns whether a node's stored description shows that its manager is locked: the manager's data is
    encrypted by autolock, and it waits for ``swarm unlock``.
    """
    return any(_has_prefix(plugin, _LOCKED_PREFIX) for plugin in description.engine.plugins)


def is_credentials(plugin: PluginDescription) -> bool:
    """Returns whether an entry in a node's list of engine plugins is no real plugin, but pyswarm's entry with
    facts about the node's TLS certificate.
    """
    return _has_prefix(plugin, _PREFIX) or _has_prefix(plugin, _LOCKED_PREFIX)


def _has_prefix(plugin: PluginDescription, prefix: str) -> bool:
    return plugin.type == PLUGIN_TYPE and plugin.name.startswith(prefix)


def _marked_as_locked(plugin: PluginDescription) -> PluginDescription:
    return replace(plugin, name=_LOCKED_PREFIX + plugin.name.removeprefix(_PREFIX))


def _parse_credentials(description: NodeDescription, prefix: str) -> Credentials | None:
    for plugin in description.engine.plugins:
        if _has_prefix(plugin, prefix):
            parts = plugin.name.removeprefix(prefix).split("/")
            if len(parts) == 4 and is_number(parts[3]):
                return Credentials(parts[0], parts[1], tuple(parts[2].split("+")), int(parts[3]))
    return None
