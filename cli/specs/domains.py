"""Turns the options ``--domain*`` into a service's labels, and shows and checks the service's domains.

``common.domains.labels`` is imported only when it is needed, because the types that it imports make a command
start slower.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.specs.certificates import warn_if_untrusted
from pyswarm.common.docker.labels import (
    DOMAIN_AUTH_LABEL,
    DOMAIN_LABEL,
    DOMAIN_LABELS,
    PROTECTION_LABELS,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.values.durations import go_duration

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import EndpointExtras, Service
    from pyswarm.cli.api.types.specs import ServiceSpec


#: The label that each option writes, such as ``pyswarm.domain.port`` for ``domain_port``.
_SETTINGS = {
    label.removeprefix("pyswarm.").replace(".", "_"): label for label in DOMAIN_LABELS if label != DOMAIN_LABEL
}


def _parse_domain(text: str) -> str:
    from pyswarm.common.domains.labels import format_domain, parse_domain

    try:
        return format_domain(*parse_domain(text))
    except InvalidArgument as exc:
        raise ValueError(str(exc)) from exc


def setting_type(name: str, label: str) -> ParsedType:
    """Returns the click type of a ``--domain-*`` option whose value goes into the service label ``label``, and is
    checked as that label is.

    An empty value removes the label. So does 0, except for the labels that restrict access,
    ``pyswarm.domain.auth`` and ``pyswarm.domain.allow``.
    """

    def parse(text: str) -> str:
        from pyswarm.common.domains.labels import read_labels

        if text == "0" and label not in PROTECTION_LABELS:
            return ""
        try:
            read_labels({label: text})
        except InvalidArgument as exc:
            raise ValueError(str(exc)) from exc
        return text.strip()

    return duration_type(parse) if name == "duration" else ParsedType(name, parse)


DOMAIN = ParsedType("domain", _parse_domain)


def without_port(domain: str) -> str:
    """Returns a domain of the form ``NAME[:PORT][/PATH]`` without its port."""
    return re.sub(r":\d+", "", domain)


def apply_domains(
    spec: ServiceSpec, given: Mapping[str, Any], add: Sequence[str], remove: Collection[str] = ()
) -> None:
    """Adds and removes HTTPS domains in a service's labels, and sets the labels of the given ``--domain-*``
    options, in place.

    When the last domain is removed, the labels of these options are removed too. Only those of ``--domain-auth``
    and ``--domain-allow`` stay, so that the next domain is not left unprotected. Raises CliError, for example for
    a ``--domain-*`` option on a service without a domain.
    """
    changes = {
        label: _value(given[option]) for option, label in _SETTINGS.items() if given[option] not in (None, ())
    }
    if not (add or remove or changes):
        return
    removed = set(map(without_port, remove))
    kept = [domain for domain in domains_in(spec) if without_port(domain) not in removed]
    domains = {without_port(domain): domain for domain in (*kept, *add)}
    if not domains:
        for label, value in changes.items():
            if value:
                raise CliError(f"{_flag(label)} needs a service with a domain")
        changes |= {label: "" for label in _SETTINGS.values() if label not in PROTECTION_LABELS}
    for label, value in {**changes, DOMAIN_LABEL: ",".join(domains.values())}.items():
        # An empty value overrides the containers' label, whose removal would replace the tasks.
        if value or label in _container_labels(spec):
            spec["Labels"][label] = value
        else:
            spec["Labels"].pop(label, None)


def refuse_empty_protection(given: Mapping[str, Any]) -> None:
    """Raises CliError if an option that protects a domain, such as ``--domain-auth``, was given with an empty
    value.

    That happens when a variable of the shell is not set, and would leave a new service open to all.
    """
    for option, label in _SETTINGS.items():
        if label in PROTECTION_LABELS and given[option] not in (None, ()) and not _value(given[option]):
            raise CliError(f"{_flag(label)} is empty, which protects nothing: give it a value, or leave it out")


def _flag(label: str) -> str:
    return "--" + label.removeprefix("pyswarm.").replace(".", "-")


def _value(given: str | bool | tuple[str, ...]) -> str:
    """Returns an option's value as the text of a label. Repeated values are joined by commas, and False is an
    empty text.
    """
    if isinstance(given, bool):
        return "true" if given else ""
    return given if isinstance(given, str) else ",".join(filter(None, given))


def domains_in(spec: ServiceSpec) -> list[str]:
    """Returns the HTTPS domains in the label ``pyswarm.domain`` of a service's spec, as ``NAME[:PORT][/PATH]``.
    Raises CliError for an invalid label.
    """
    from pyswarm.common.domains.labels import format_domain, parse_domains

    try:
        ports = parse_domains(labels_in(spec).get(DOMAIN_LABEL, ""))
        return [format_domain(domain, port) for domain, port in ports.items()]
    except InvalidArgument as exc:
        raise CliError(f"label {DOMAIN_LABEL}: {exc}") from exc


def _container_labels(spec: ServiceSpec) -> dict[str, str]:
    return spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {}


def labels_in(spec: ServiceSpec) -> dict[str, str]:
    """Returns the labels of a service and of its containers together. The service's own labels win."""
    return {**_container_labels(spec), **(spec.get("Labels") or {})}


def served_domains(service: Service) -> list[str]:
    """Returns the domains that the swarm's HTTPS proxy routes to a service, as ``NAME[/PATH]``."""
    return list(_extras(service).get("Domains", ()))


def url_of(domain: str) -> str:
    """Returns the HTTPS URL of a domain."""
    return f"https://{domain}"


def warn_if_unavailable(client: Client, service: Service) -> bool:
    """Warns if requests for the service's domains do not reach its healthy tasks, as with a wrong port. Returns
    whether it has warned.
    """
    if not served_domains(service):
        return False
    try:
        domains = client.get(f"/pyswarm/services/{service['ID']}/why").get("Domains") or []
    except CliError:
        return False  # The deployment has succeeded, even if the leader changes just now.
    reasons: dict[str, str] = {}
    for domain in domains:
        # A domain without ports has no tasks, as its service was scaled to 0.
        if domain["Ports"] and domain["State"] == "unavailable":
            worst = domain["Problems"][0]
            reason = "; ".join(filter(None, (worst["Text"], worst.get("Detail"), worst.get("Hint"))))
            reasons.setdefault(reason, url_of(domain["Name"] + domain["Path"]))
    warn(None, [f"{url} is unavailable: {reason}" for reason, url in reasons.items()])
    return bool(reasons)


def address_lines(client: Client, service_id: str, added: Sequence[str]) -> list[str]:
    """Returns a line "Serving URL" for each added domain that is served, for the end of ``service create`` and
    ``service update``.

    It also warns if browsers will reject their certificates.
    """
    if not added:
        return []
    service = client.one("services", service_id)
    warn_if_untrusted(client, [service["Spec"]])
    served = [domain for domain in served_domains(service) if domain in map(without_port, added)]
    return [f"Serving {url_of(domain)} (certificate: `pyswarm domain ls`)" for domain in served]


def pretty_domains(service: Service) -> list[str]:
    """Returns the lines about domains in ``service inspect --pretty``."""
    if not (domains := served_domains(service)):
        return []
    extras = _extras(service)
    ports = extras.get("DomainPorts", {})
    labels = labels_in(service["Spec"])
    default_port = extras["DomainPort"] or "the image's only exposed one, else 80"
    settings = {
        "TargetPort": len(ports) < len(domains) and default_port,
        "Protocol": extras.get("DomainProtocol"),
        "Auth": "DomainAuthSecretID" in extras and f"users of the secret {labels[DOMAIN_AUTH_LABEL].strip()}",
        "Allow": ", ".join(extras.get("DomainAllow", ())),
        "Sticky": extras.get("DomainSticky") and "true",
        "Timeout": "DomainTimeout" in extras and go_duration(extras["DomainTimeout"]),
    }
    first = url_of(domains[0].partition("/")[0])
    lines = ["Domains:"]
    for domain in domains:
        port_suffix = f" (port {ports[domain]})" if domain in ports else ""
        lines.append(f" {url_of(domain)}{port_suffix}")
    lines += [f" {url_of(name)} (redirects to {first})" for name in extras.get("DomainRedirects", ())]
    lines += [f" {name} = {value}" for name, value in settings.items() if value]
    return lines


def _extras(service: Service) -> EndpointExtras:
    return service.get("Endpoint", {}).get("Pyswarm", {})
