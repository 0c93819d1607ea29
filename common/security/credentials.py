"""What a node reports about its certificate. Pure.

Managers learn from it who follows the replacement of a root, and whose key it is when a node comes back with a
certificate that is no longer valid. It is reported as one of the node's plugins, like the format that the node
reads (``common.compatibility.node_formats``), as earlier managers would not know a field for it.

The host of a locked manager has another certificate than its manager, which can be stolen with the disk. So the
managers keep the two apart, by what the caller's certificate says (``as_reported``).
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
#: What the host of a locked manager has reported. Only managers write this.
_LOCKED_PREFIX = "locked-certificate/"


class Credentials(NamedTuple):
    """The ids of the node's key, of the root that issued its certificate, and of the roots that it trusts; and
    when the certificate expires."""

    key: str
    issuer: str
    trusted: tuple[str, ...]
    expires_s: int


def credentials_in(identity: TLSIdentity) -> Credentials:
    """What a node with this identity reports."""
    certificate = x509.load_pem_x509_certificate(identity.cert_pem)
    return Credentials(
        key=key_id(certificate),
        issuer=issuer_among(certificate, roots_in(identity.ca_pem)),
        trusted=root_ids(identity.ca_pem),
        expires_s=int(certificate.not_valid_after_utc.timestamp()),
    )


def with_credentials(description: NodeDescription, credentials: Credentials) -> NodeDescription:
    """``description`` with the node's credentials."""
    name = (
        f"{_PREFIX}{credentials.key}/{credentials.issuer}/{'+'.join(credentials.trusted)}/{credentials.expires_s}"
    )
    engine, own = description.engine, PluginDescription(type=PLUGIN_TYPE, name=name)
    return replace(description, engine=replace(engine, plugins=(*engine.plugins, own)))


def as_reported(given: NodeDescription, known: NodeDescription, *, is_locked: bool) -> NodeDescription:
    """What the managers store of a description that a node gives, in place of the ``known`` one.

    While the manager on the node ``is_locked``, what it reported before that stays.
    """
    plugins = [plugin for plugin in given.engine.plugins if not _has(plugin, _LOCKED_PREFIX)]
    if is_locked:
        plugins = [_renamed(plugin) if _has(plugin, _PREFIX) else plugin for plugin in plugins]
        plugins += [plugin for plugin in known.engine.plugins if _has(plugin, _PREFIX)]
    return replace(given, engine=replace(given.engine, plugins=tuple(plugins)))


def credentials_of(description: NodeDescription) -> Credentials | None:
    """The credentials that a node uses now. Nodes of the first release report none."""
    return _found(description, _LOCKED_PREFIX) or _found(description, _PREFIX)


def unlocked_credentials_of(description: NodeDescription) -> Credentials | None:
    """The credentials that a node had when it last was not the host of a locked manager."""
    return _found(description, _PREFIX)


def is_locked(description: NodeDescription) -> bool:
    """Whether a node is the host of a locked manager."""
    return any(_has(plugin, _LOCKED_PREFIX) for plugin in description.engine.plugins)


def is_credentials(plugin: PluginDescription) -> bool:
    """Whether an entry in a node's list of plugins is what this module puts there."""
    return _has(plugin, _PREFIX) or _has(plugin, _LOCKED_PREFIX)


def _has(plugin: PluginDescription, prefix: str) -> bool:
    return plugin.type == PLUGIN_TYPE and plugin.name.startswith(prefix)


def _renamed(plugin: PluginDescription) -> PluginDescription:
    return replace(plugin, name=_LOCKED_PREFIX + plugin.name.removeprefix(_PREFIX))


def _found(description: NodeDescription, prefix: str) -> Credentials | None:
    for plugin in description.engine.plugins:
        if _has(plugin, prefix):
            parts = plugin.name.removeprefix(prefix).split("/")
            if len(parts) == 4 and is_number(parts[3]):
                return Credentials(parts[0], parts[1], tuple(parts[2].split("+")), int(parts[3]))
    return None
