"""Finds the ``pyswarm.domain`` labels that are equivalent to Traefik's. Pure."""

import re
from collections.abc import Iterator, Mapping

from pyswarm.common.docker.labels import DOMAIN_LABEL, DOMAIN_PORT_LABEL
from pyswarm.common.docker.traefik import traefik_labels

_OF_ROUTER = re.compile(r"traefik\.(http|tcp|udp)\.routers\.([^.]+)\.(.+)")
_PORT = re.compile(r"traefik\.http\.services\.([^.]+)\.loadbalancer\.server\.port")
#: Matches ``Host(...)`` and ``PathPrefix(...)`` in a rule. Traefik 2 allows several arguments.
_MATCHER = re.compile(r"""(host|pathprefix)\(((?:[`"][^`"]*[`"],?)+)\)""", re.IGNORECASE)
_ARGUMENT = re.compile(r"""[`"]([^`"]*)[`"]""")
#: Rules that are a list of names, perhaps with one path. ``h`` and ``p`` stand for the matchers.
_SIMPLE_RULE = re.compile(r"h(\|\|h)*|(h|\(h(\|\|h)*\))(&&p)?|\(h&&p\)|p&&h")


def without_traefik(name: str, container_labels: Mapping[str, str]) -> str:
    """Returns the warning for a service that has Traefik's labels but no Traefik on its networks. The warning
    suggests ``pyswarm.domain`` labels for those of the routes that have an equivalent.

    The labels are only suggested, as applying them would open to everybody what a middleware has protected.
    """
    labels = traefik_labels(container_labels)
    routers: dict[tuple[str, str], dict[str, str]] = {}
    for label, value in labels.items():
        if found := _OF_ROUTER.fullmatch(label):
            routers.setdefault((found[1], found[2]), {})[found[3]] = value
    ports = {found[1]: value for label, value in labels.items() if (found := _PORT.fullmatch(label))}
    is_one_port = len(set(ports.values())) == 1
    domains: list[str] = []
    others: list[str] = []
    for (protocol, router), options in sorted(routers.items()):
        port = "" if is_one_port else ports.get(options.get("service", "").lower().removesuffix("@docker"), "")
        is_plain = protocol == "http" and not options.get("service", "").endswith(("@internal", "@file"))
        own = list(_domains(options.get("rule", ""), port)) if is_plain else []
        domains += own
        if not own:
            others.append(router)
    sentences = [f"{name} has labels for Traefik, and none runs on its networks"]
    if domains:
        suggested = [f"{DOMAIN_LABEL}={','.join(dict.fromkeys(domains))}"]
        if is_one_port:
            suggested.append(f"{DOMAIN_PORT_LABEL}={min(ports.values())}")
        sentences.append(f"To use the built-in proxy instead, add {' and '.join(suggested)} to its labels")
        if others:
            sentences.append(f"There is no equivalent for the rule of {', '.join(others)}")
        lists = (options.get("middlewares", "") for options in routers.values())
        middlewares = {word.strip() for text in lists for word in text.split(",")} - {""}
        named = f" ({', '.join(sorted(middlewares))})" if middlewares else ""
        sentences.append(f"Middlewares{named} are not carried over, and may be its access control")
    return ". ".join(sentences)


def _domains(rule: str, port: str) -> Iterator[str]:
    """Yields the ``pyswarm.domain`` entries that are equivalent to a router's ``rule``; nothing unless the rule
    has only host names and path prefixes in a simple form.
    """
    rule = "".join(rule.split())
    if not _SIMPLE_RULE.fullmatch(_MATCHER.sub(lambda found: found[1][0].lower(), rule)):
        return
    arguments: dict[str, list[str]] = {"host": [], "pathprefix": []}
    for matcher, texts in _MATCHER.findall(rule):
        arguments[matcher.lower()] += _ARGUMENT.findall(texts)
    for host in arguments["host"]:
        for path in arguments["pathprefix"] or [""]:
            yield f"{host.lower()}{port and f':{port}'}{path.rstrip('/')}"
