"""Keeps text that haproxy could read as syntax out of its files and commands. Pure.

The managers accept no such text. What has it all the same is left out, so that it harms no other service.
"""

import re
from functools import lru_cache

import msgspec

from pyswarm.common.types.proxy import ProxySettings
from pyswarm.common.values.ip_networks import parse_network
from pyswarm.overlay.types.proxy import ProxyRoute

_PLAIN = re.compile(r"[A-Za-z0-9._~/:*-]+")


def is_plain(text: str) -> bool:
    """Whether the text is one word without a special meaning, in the configuration, in a map and in a command."""
    return _PLAIN.fullmatch(text) is not None


def is_plain_route(route: ProxyRoute) -> bool:
    """Whether all of the route's texts are plain."""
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
    """The settings without texts that are not plain."""
    return msgspec.structs.replace(
        settings,
        trusted_proxies=tuple(filter(is_plain, settings.trusted_proxies)),
        acme_thumbprint=settings.acme_thumbprint if is_plain(settings.acme_thumbprint) else "",
    )
