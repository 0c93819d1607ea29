"""Reads the ``pyswarm.domain*`` labels of a stack or Compose file, which give services the DNS names under which
the swarm serves them over HTTPS. Pure.
"""

from pyswarm.cli.composefile.convert.names import scoped
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.labels import (
    DOMAIN_LABEL,
    DOMAIN_LABELS,
    DOMAIN_REDIRECT_LABEL,
    DOMAIN_SECRET_LABELS,
    PORTS_ALLOW_LABEL,
    PROTECTION_LABELS,
)
from pyswarm.common.errors import InvalidArgument


def without_domain_labels(labels: dict[str, str]) -> dict[str, str]:
    """Returns the labels without ``pyswarm.domain`` and its companions, such as ``pyswarm.domain.port``, which
    configure a service's HTTPS domains.
    """
    return {name: value for name, value in labels.items() if name not in DOMAIN_LABELS}


def domain_labels(stack: str, service: Config, secrets: dict[str, Config]) -> dict[str, str]:
    """Returns the ``pyswarm.domain*`` labels, which configure a service's HTTPS domains, from both ``labels`` and
    ``deploy.labels``. They belong on the service, because on its containers a change of a label would restart
    them.

    A label that names one of the file's ``secrets`` gets that secret's name in the swarm. Any other name is taken
    to be a secret that the swarm has already.
    """
    labels = written_domain_labels(service)
    for label, key in domain_secrets(service).items():
        if key in secrets:
            labels[label] = scoped(stack, key, secrets[key])
    return labels


def domain_secrets(service: Config) -> dict[str, str]:
    """Returns the names of the secrets that a service's labels ``pyswarm.domain.certificate`` and
    ``pyswarm.domain.auth`` refer to, by label and as they are written. Empty if the service has no
    ``pyswarm.domain``.
    """
    labels = {label: text.strip() for label, text in written_domain_labels(service).items()}
    return {
        label: labels[label] for label in DOMAIN_SECRET_LABELS if labels.get(label) and labels.get(DOMAIN_LABEL)
    }


def check_domains(services: dict[str, Config]) -> None:
    """Raises InvalidValue for an invalid label about HTTPS domains or access restrictions (``pyswarm.domain*``,
    ``pyswarm.ports.allow``), and for a domain that two of these services have with the same path. A manager may
    refuse more, as it also knows the swarm's other services.
    """
    owners: dict[str, str] = {}
    for key, service in services.items():
        if not any(label.lower().startswith("py") for label in _labels(service)):
            continue
        for domain, label in _checked_domains(key, service).items():
            if (owner := owners.setdefault(domain, key)) != key:
                text = f"the service {owner} has the domain {domain} as well: give each its own name or path"
                raise InvalidValue(text, *_keys(key, service, label))


def _checked_domains(key: str, service: Config) -> dict[str, str]:
    """Validates the service's labels about HTTPS domains and access restrictions (``pyswarm.domain*``,
    ``pyswarm.ports.allow``), and returns a dict from each of its domains to the label that names it. Raises
    InvalidValue.
    """
    # These are imported only now, because the stored types make a command start slower.
    from pyswarm.common.domains.labels import DomainLabels, read_labels
    from pyswarm.common.domains.options import empty_protection
    from pyswarm.common.services.known_labels import refuse_misspelt_protection
    from pyswarm.common.services.published_ports import allowed_networks

    read, so_far = DomainLabels(), {}
    for label, text in _labels(service).items():
        so_far[label] = text
        try:
            refuse_misspelt_protection([label])
            if label in (*PROTECTION_LABELS, PORTS_ALLOW_LABEL) and not text.strip():
                raise InvalidArgument(empty_protection(label))
            allowed_networks({label: text})
            read = read_labels(so_far) if label in DOMAIN_LABELS else read
        except InvalidArgument as exc:
            raise InvalidValue(str(exc), *_keys(key, service, label)) from exc
    redirects = read.options.redirects
    return {
        str(domain): DOMAIN_REDIRECT_LABEL if domain.name in redirects else DOMAIN_LABEL for domain in read.domains
    }


def _labels(service: Config) -> dict[str, str]:
    return {**service.get("labels", {}), **service.get("deploy", {}).get("labels", {})}


def written_domain_labels(service: Config) -> dict[str, str]:
    """Returns the service's ``pyswarm.domain*`` labels, which configure its HTTPS domains, from ``labels`` and
    ``deploy.labels`` and with their values unchanged.
    """
    labels = _labels(service)
    return {name: labels[name] for name in DOMAIN_LABELS if name in labels}


def _keys(key: str, service: Config, label: str) -> tuple[str, ...]:
    """Returns the keys under which a service's label is written in the file, for an error's position."""
    under = ("deploy",) if label in service.get("deploy", {}).get("labels", {}) else ()
    return "services", key, *under, "labels", label
