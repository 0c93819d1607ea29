"""Keeps text that haproxy could read as syntax out of its files and commands. Pure.

The managers accept no such text. A route or setting that has it all the same is left out, so that it harms no
other service.
"""

import re
from functools import lru_cache

import msgspec

from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.values.ip_networks import parse_network
from pyswarm.overlay.types.proxy import ProxyRoute

_PLAIN = re.compile(r"[A-Za-z0-9._~/:*-]+")


def is_plain(text: str) -> bool:
    """Returns whether the text is one word that has no special meaning in haproxy's configuration, maps and
    commands.
    """
    return _PLAIN.fullmatch(text) is not None


def is_plain_route(route: ProxyRoute) -> bool:
    """Returns whether a route (a service's domains and tasks) is safe to give to haproxy. Its service name,
    domains, redirect, secret ID, and its tasks' IDs and addresses must have no characters that haproxy could read
    as syntax, and its allowlist must have only valid networks.
    """
    servers = (server.task_id + server.addr + server.source_addr for server in route.servers)
    options = route.options
    texts = (route.service_name, *map(str, route.domains), route.redirect, *servers)
    has_plain_secret = not options.auth or options.auth.isalnum()
    return is_plain("".join((*texts, options.auth))) and has_plain_secret and all(map(_is_network, options.allow))


@lru_cache(maxsize=16_384)
def _is_network(text: str) -> bool:
    try:
        parse_network(text)
    except ValueError:
        return False
    return True


def plain_settings(settings: ProxySettings) -> ProxySettings:
    """Returns the settings without the proxies, thumbprint and names that haproxy could read as syntax."""
    return msgspec.structs.replace(
        settings,
        trusted_proxies=tuple(filter(is_plain, settings.trusted_proxies)),
        delegated_names=tuple(filter(is_plain, settings.delegated_names)),
        acme_thumbprint=settings.acme_thumbprint if is_plain(settings.acme_thumbprint) else "",
    )
