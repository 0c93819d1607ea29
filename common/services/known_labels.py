"""The labels ``pyswarm.*`` with which users configure the swarm's objects, and how mistakes in their names are
recognized. Pure.

Most mistakes get only a warning, as the label may be the user's own. Some are refused, for example a misspelling
that would leave a domain or a port unprotected.
"""

import re
from collections.abc import Iterable
from difflib import get_close_matches
from itertools import islice
from typing import Final

from pyswarm.common.docker.engine_socket import KEEP_LABEL
from pyswarm.common.docker.labels import (
    AUTO_FAILOVER_LABEL,
    DNS_LABEL,
    DOMAIN_ALLOW_LABEL,
    DOMAIN_AUTH_LABEL,
    DOMAIN_LABEL,
    DOMAIN_LABELS,
    DRILL_CHECK_LABEL,
    DRILL_EVERY_LABEL,
    DRILL_PULL_LABEL,
    DRILL_SKIP_LABEL,
    IMAGE_CHECK_LABEL,
    IMAGE_VOLUMES_LABEL,
    PORTS_ALLOW_LABEL,
    PROTECTION_LABELS,
    PUBLIC_ADDR_LABEL,
    REACH_STARTING_LABEL,
    REBOOT_LABEL,
    SCHEDULE_LABELS,
    SSH_LABEL,
)
from pyswarm.common.domains.labels import PROXY_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL
from pyswarm.common.text import excerpt
from pyswarm.common.types import PREFER_LOCAL_LABEL
from pyswarm.common.types.service import CANARY_LABEL
from pyswarm.common.volumes.settings import SETTINGS

_OF_CONTAINERS = (
    *DOMAIN_LABELS,
    PORTS_ALLOW_LABEL,
    IMAGE_VOLUMES_LABEL,
    AUTO_FAILOVER_LABEL,
    KEEP_LABEL,
    DRILL_CHECK_LABEL,
    DRILL_EVERY_LABEL,
    DRILL_PULL_LABEL,
    DRILL_SKIP_LABEL,
    IMAGE_CHECK_LABEL,
)
#: The settings of canaries belong to the service and not to its containers, so that a change replaces no task.
CANARY_LABELS: Final = (CANARY_LABEL, PROMOTE_AFTER_LABEL)
#: The labels that have an effect, by the kind of object. Labels that pyswarm sets itself, and a service's
#: ``pyswarm.path.*`` labels, are not listed.
KNOWN_LABELS: Final[dict[str, tuple[str, ...]]] = {
    "service": (
        *_OF_CONTAINERS,
        *SCHEDULE_LABELS,
        *CANARY_LABELS,
        PREFER_LOCAL_LABEL,
        REACH_STARTING_LABEL,
    ),
    "container": _OF_CONTAINERS,
    "volume": tuple(setting.label for setting in SETTINGS),
    "node": (DNS_LABEL, PROXY_LABEL, PUBLIC_ADDR_LABEL, REBOOT_LABEL, SSH_LABEL),
    "network": (),
    "secret": (),
    "config": (),
}
#: For each known label, the first kind of object that has it.
_KIND_OF = {label: kind for kind, labels in reversed(KNOWN_LABELS.items()) for label in labels}
#: Matches pyswarm's labels, except for those below ``pyswarm.compose``, which the client sets itself.
_OUR_PREFIX = re.compile(r"pyswarm[._-](?!compose\.)", re.IGNORECASE)
#: Parts of what other proxies call these options.
_SYNONYMS = {DOMAIN_AUTH_LABEL: re.compile("auth|passw"), DOMAIN_ALLOW_LABEL: re.compile("allow|whitelist")}
_DOMAIN_OPTIONS = {label.rpartition(".")[2]: label for label in DOMAIN_LABELS}
#: How similar a label must be to a known one, to count as misspelt.
_MISSPELT_RATIO = 0.88
_MAX_LABEL_CHARS = 64
MAX_WARNINGS = 10


def label_warnings(keys: Iterable[str], kind: str) -> list[str]:
    """Returns a warning for each label that seems to be meant for pyswarm, but has no effect on an object of this
    kind. There are at most ten.
    """
    advised = ((key, _advice(key, kind)) for key in keys if key not in KNOWN_LABELS[kind])
    warnings = (f"the label {excerpt(key)} has no effect: {advice}" for key, advice in advised if advice)
    return list(islice(warnings, MAX_WARNINGS))


def refuse_misspelt_protection(keys: Iterable[str]) -> None:
    """Raises InvalidArgument for a label that looks like a misspelling of one that protects domains or ports, and
    so would leave the service open.
    """
    for key in keys:
        meant = PORTS_ALLOW_LABEL if _is_like_ports_allow(key) else _domain_label_like(key)
        if key not in _OF_CONTAINERS and meant in (*PROTECTION_LABELS, PORTS_ALLOW_LABEL):
            raise InvalidArgument(f"unknown label {excerpt(key)}, which protects nothing: did you mean {meant}?")


def has_our_prefix(key: str) -> bool:
    """Returns whether a label's key begins with ``pyswarm`` and a separator. Keys below ``pyswarm.compose.`` do
    not count, as the client sets those itself.
    """
    return bool(_OUR_PREFIX.match(key))


def similar_label(key: str, known: Iterable[str]) -> str:
    """Returns the label among ``known`` that equals ``key`` or is spelled nearly like it. Returns "" if there is
    none, or if ``key`` does not begin with "py".
    """
    if not key.lower().startswith("py"):
        return ""
    matches = get_close_matches(key.lower(), known, 1, _MISSPELT_RATIO)
    return matches[0] if matches else ""


def _advice(key: str, kind: str) -> str:
    """Returns the advice for a label that has no effect on this kind of object, such as "did you mean ...?".
    Returns "" if the label does not seem to be meant for pyswarm.
    """
    meant = key if key in _KIND_OF else _domain_label_like(key) or similar_label(key, _KIND_OF)
    if not meant:
        if not has_our_prefix(key):
            return ""
        return f"pyswarm reads {', '.join(KNOWN_LABELS[kind]) or 'no label'} of a {kind}"
    if meant not in KNOWN_LABELS[kind]:
        where = " (deploy.labels, or --label)" if (kind, _KIND_OF[meant]) == ("container", "service") else ""
        return f"{meant} belongs on a {_KIND_OF[meant]}{where}, not on a {kind}"
    if meant == DOMAIN_LABEL and key.startswith(f"{DOMAIN_LABEL}."):
        return f"there are {', '.join(DOMAIN_LABELS)}"
    return f"did you mean {meant}?"


def _domain_label_like(key: str) -> str:
    """Returns the label ``pyswarm.domain`` or ``pyswarm.domain.*`` of which ``key`` is probably a misspelling, or
    "".
    """
    project, *words = re.split(r"[._-]+", key[:_MAX_LABEL_CHARS].strip().lower())
    if not words or not _is_near(project, "pyswarm"):
        return ""
    if not (words[0].startswith("domain") or _is_near(words[0], "domain")):
        return _DOMAIN_OPTIONS[words[0]] if words in (["auth"], ["allow"]) else ""
    option = "".join(words)
    for label, synonyms in _SYNONYMS.items():
        if synonyms.search(option):
            return label
    nearest = get_close_matches("".join(words[1:]), _DOMAIN_OPTIONS, 1, 0.7)
    return _DOMAIN_OPTIONS[nearest[0]] if nearest else DOMAIN_LABEL


def _is_like_ports_allow(key: str) -> bool:
    project, *words = re.split(r"[._-]+", key[:_MAX_LABEL_CHARS].strip().lower())
    if not words or not _is_near(project, "pyswarm") or "domain" in key.lower():
        return False
    option = "".join(words)
    return _is_near(option, "portsallow") or bool(
        "port" in option and _SYNONYMS[DOMAIN_ALLOW_LABEL].search(option)
    )


def _is_near(word: str, wanted: str) -> bool:
    # Other tools have labels that begin with "swarm.".
    return word[:1] == wanted[0] and bool(get_close_matches(word, [wanted], 1, 0.8))
