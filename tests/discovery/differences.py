"""Where pyswarm answers otherwise than Docker Swarm on purpose. ``docs/design/names.md`` says why."""

import re

from discovery.matrix import Query

_NETWORK = r"(\.front|\.back|\.inside)?"
#: What differs, and a pattern for the queries' type and name, Docker's answer, pyswarm's and optionally the
#: client, separated by " | ".
_INTENDED = {
    "SERVICE.SLOT is a name": rf"A (near|far)\.1{_NETWORK} \|  \| \1/h.@\w+",
    "a virtual IP has a reverse name": r"PTR vip:(\w+)@\w+ \|  \| \1",
    "a service without healthy tasks has its virtual IP": rf"A (empty|sick){_NETWORK} \|  \| vip:\1@front",
    "a task has its names before it is healthy": (
        rf"(A (sick-host|(name|id):sick/h2){_NETWORK}|PTR sick/h2@front) \|  \| (sick/h2@front|name:sick/h2.front)"
    ),
    "a hostname does not add to a service's name": (
        rf"A twin{_NETWORK} \| twin/h2@front vip:twin@front \| vip:twin@front"
    ),
}
INTENDED = frozenset(_INTENDED)


def intended(query: Query, dockers: tuple[str, ...], ours: tuple[str, ...]) -> str:
    """Returns which of the intended differences this is; empty if it is none of them."""
    line = f"{query.qtype} {query.name} | {' '.join(dockers)} | {' '.join(ours)} | {query.client}"
    return next((what for what, pattern in _INTENDED.items() if re.fullmatch(rf"{pattern}( \| \S+)?", line)), "")
