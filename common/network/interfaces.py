"""Names the network interfaces of a container. Pure.

Docker Engines before 28 ignore these names, and choose the same names unless the user has given any. Later engines
would choose a random order at each start.
"""

import itertools
import re
from collections.abc import Iterable, Mapping

#: The driver option of an attachment that names its interface.
INTERFACE_OPTION = "com.docker.network.endpoint.ifname"
#: The first major version of Docker Engine that applies that option.
FIRST_NAMING_ENGINE = 28
#: The key of the egress network in the result of `interface_names`.
EGRESS_KEY = ""


def needs_egress(are_internal: Iterable[bool], *, has_ports: bool) -> bool:
    """Returns whether a container with overlay networks needs the egress network (``docker_gwbridge``, the bridge
    to the outside). ``are_internal`` says for each of its networks whether that is internal.
    """
    return has_ports or not all(are_internal)


def interface_names(options: Mapping[str, Mapping[str, str]], *, egress: bool) -> dict[str, str]:
    """Returns the interface on each network. ``options`` has the attachments' driver options by network name.

    The user's own names stay. The egress network gets the first free name of ``eth0``, ``eth1`` and so on, and the
    other networks follow in alphabetical order.
    """
    own = {network: name for network, given in options.items() if (name := given.get(INTERFACE_OPTION))}
    free = (name for number in itertools.count() if (name := f"eth{number}") not in own.values())
    networks = [EGRESS_KEY, *sorted(options)] if egress else sorted(options)
    return {network: own.get(network) or next(free) for network in networks}


def standalone_egress_interface(options: Mapping[str, Mapping[str, str]]) -> str:
    """Returns the name for a standalone container's interface on the egress network, or "" if the engine is to
    choose it. ``options`` is as for `interface_names`.

    At each start, the engine adds the interfaces in a random order, and gives an unnamed interface the first name
    that is free so far. The start fails if a later interface asks for that name. Anybody may connect a standalone
    container to a further network without a name, so pyswarm names nothing, unless the user has asked for
    ``eth0``, which the egress network would otherwise take.
    """
    name = interface_names(options, egress=True)[EGRESS_KEY]
    return "" if name == "eth0" else name


def mentions_eth0(texts: Iterable[str]) -> bool:
    """Returns whether one of the texts, such as a container's arguments, has the word ``eth0``."""
    return any(re.search(r"(?<![A-Za-z0-9])eth0(?![A-Za-z0-9])", text) for text in texts)
