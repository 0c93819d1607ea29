"""What a node reports about its certificate. Pure.

From these reports, managers learn which nodes have followed the replacement of the root certificate, and whose key
it is when a node comes back with a certificate that is no longer valid. The report is one of the node's plugins,
like the format that the node reads (``common.compatibility.node_formats``), because earlier managers would drop a
new field.

While a manager is locked, its host uses a second certificate, which can be stolen with the disk. So the managers
store the two reports apart, by what the caller's certificate says (``as_reported``).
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
    """Returns the report about its certificate and trusted roots that a node with this TLS identity makes."""
    certificate = x509.load_pem_x509_certificate(identity.cert_pem)
    return Credentials(
        key=key_id(certificate),
        issuer=issuer_among(certificate, roots_in(identity.ca_pem)),
        trusted=root_ids(identity.ca_pem),
        expires_s=int(certificate.not_valid_after_utc.timestamp()),
    )


def with_credentials(description: NodeDescription, credentials: Credentials) -> NodeDescription:
    """Returns the node's description with a plugin entry that reports its credentials."""
    name = (
        f"{_PREFIX}{credentials.key}/{credentials.issuer}/{'+'.join(credentials.trusted)}/{credentials.expires_s}"
    )
    engine, own = description.engine, PluginDescription(type=PLUGIN_TYPE, name=name)
    return replace(description, engine=replace(engine, plugins=(*engine.plugins, own)))


def as_reported(given: NodeDescription, known: NodeDescription, *, is_locked: bool) -> NodeDescription:
    """Returns the description that the managers store when a node reports ``given``, in place of the ``known``
    description.

    If the node's manager ``is_locked``, the reported credentials are marked as those of a locked host, and the
    credentials from before the lock are kept. A node cannot set that mark itself.
    """
    plugins = [plugin for plugin in given.engine.plugins if not _has_prefix(plugin, _LOCKED_PREFIX)]
    if is_locked:
        plugins = [_marked_as_locked(plugin) if _has_prefix(plugin, _PREFIX) else plugin for plugin in plugins]
        plugins += [plugin for plugin in known.engine.plugins if _has_prefix(plugin, _PREFIX)]
    return replace(given, engine=replace(given.engine, plugins=tuple(plugins)))


def credentials_of(description: NodeDescription) -> Credentials | None:
    """Returns the credentials that a node uses now, or None if it has reported none, as nodes of the first release
    do.
    """
    return _parse_credentials(description, _LOCKED_PREFIX) or _parse_credentials(description, _PREFIX)


def unlocked_credentials_of(description: NodeDescription) -> Credentials | None:
    """Returns the credentials that a node last reported while it was not the host of a locked manager, or None."""
    return _parse_credentials(description, _PREFIX)


def is_locked(description: NodeDescription) -> bool:
    """Returns whether a node's stored description shows that it is the host of a locked manager."""
    return any(_has_prefix(plugin, _LOCKED_PREFIX) for plugin in description.engine.plugins)


def is_credentials(plugin: PluginDescription) -> bool:
    """Returns whether an entry in a node's list of plugins reports its credentials."""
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
