"""Reads the labels that give the services of a stack or Compose file their domains. Pure."""

from collections.abc import Callable
from typing import TypeVar

from pyswarm.cli.composefile.merge import Config
from pyswarm.cli.composefile.names import scoped
from pyswarm.cli.composefile.value import InvalidValue
from pyswarm.common.docker.labels import DOMAIN_CERTIFICATE_LABEL, DOMAIN_LABEL, DOMAIN_PORT_LABEL
from pyswarm.common.errors import InvalidArgument

T = TypeVar("T")

_LABELS = (DOMAIN_LABEL, DOMAIN_PORT_LABEL, DOMAIN_CERTIFICATE_LABEL)


def without_domain_labels(labels: dict[str, str]) -> dict[str, str]:
    """The other labels."""
    return {name: value for name, value in labels.items() if name not in _LABELS}


def domain_labels(stack: str, service: Config, secrets: dict[str, Config]) -> dict[str, str]:
    """What the service in the swarm gets, also from ``labels``: on its containers, a change would replace them.
    A certificate that is not one of the file's ``secrets`` is a secret that the swarm has under this name."""
    labels = _written(service)
    if (key := certificate_of(service)) in secrets:
        labels[DOMAIN_CERTIFICATE_LABEL] = scoped(stack, key, secrets[key])
    return labels


def certificate_of(service: Config) -> str:
    """The secret with the service's own certificate, as the file names it; empty if there is none."""
    labels = _written(service)
    return labels.get(DOMAIN_CERTIFICATE_LABEL, "").strip() if labels.get(DOMAIN_LABEL, "").strip() else ""


def check_domains(services: dict[str, Config]) -> None:
    """Raises InvalidValue for a label that a manager would refuse, and for a domain of two services."""
    with_labels = {key: service for key, service in services.items() if _written(service)}
    if not with_labels:
        return
    # Only now, as the stored types make a command start slower.
    from pyswarm.common.domains import parse_domains, parse_port

    owners: dict[str, str] = {}
    for key, service in with_labels.items():
        _parsed(key, service, DOMAIN_PORT_LABEL, parse_port)
        for domain in _parsed(key, service, DOMAIN_LABEL, parse_domains) or ():
            if (owner := owners.setdefault(str(domain), key)) != key:
                text = f"the service {owner} has the domain {domain} as well: give each its own name or path"
                raise InvalidValue(text, *_keys(key, service, DOMAIN_LABEL))


def _written(service: Config) -> dict[str, str]:
    labels = {**service.get("labels", {}), **service.get("deploy", {}).get("labels", {})}
    return {name: labels[name] for name in _LABELS if name in labels}


def _parsed(key: str, service: Config, label: str, parse: Callable[[str], T]) -> T | None:
    text = _written(service).get(label, "").strip()
    try:
        return parse(text) if text else None
    except InvalidArgument as exc:
        raise InvalidValue(str(exc), *_keys(key, service, label)) from exc


def _keys(key: str, service: Config, label: str) -> tuple[str, ...]:
    under = ("deploy",) if label in service.get("deploy", {}).get("labels", {}) else ()
    return "services", key, *under, "labels", label
