"""Keeps text that haproxy could read as syntax out of its files and commands. Pure.

The managers accept no such text. What has it all the same is left out, so that it harms no other service.
"""

import re

import msgspec

from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.types.proxy import ProxyRoute

_PLAIN = re.compile(r"[A-Za-z0-9._~/:-]+")


def is_plain(text: str) -> bool:
    """Whether the text is one word without a special meaning, in the configuration, in a map and in a command."""
    return _PLAIN.fullmatch(text) is not None


def is_plain_route(route: ProxyRoute) -> bool:
    """Whether all of the route's texts are plain."""
    servers = (server.task_id + server.addr + server.source_addr for server in route.servers)
    return is_plain("".join((route.service_name, *map(str, route.domains), *servers)))


def plain_settings(settings: ProxySettings) -> ProxySettings:
    """The settings without texts that are not plain."""
    return msgspec.structs.replace(
        settings,
        trusted_proxies=tuple(filter(is_plain, settings.trusted_proxies)),
        acme_thumbprint=settings.acme_thumbprint if is_plain(settings.acme_thumbprint) else "",
    )
