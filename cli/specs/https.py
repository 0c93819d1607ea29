"""The swarm's options for HTTPS: where certificates come from, trusted load balancers, and access logs."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from ipaddress import ip_network
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.parsing.spellings import comma_separated
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_file
from pyswarm.cli.shared.json_objects import without_none
from pyswarm.cli.shared.output import warn
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import HttpsSettings, SwarmSpec

ACME_ADVICE = "to use Let's Encrypt and accept its terms, run 'pyswarm swarm update --acme-email YOUR_EMAIL'"
_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----([^-]+)-----END CERTIFICATE-----")


def _roots(path: str) -> str:
    """Returns the certificates in a PEM file, without its comments and keys. Returns an empty text for an empty
    path.

    Raises ValueError if the file cannot be read, or has no certificate.
    """
    if not path:
        return ""
    try:
        bodies = _CERTIFICATE.findall(text_of(read_file(path, MAX_CREDENTIAL_BYTES), "replace"))
    except OSError as exc:
        raise ValueError(f"cannot read {path}: {exc.strerror}") from exc
    if not bodies:
        raise ValueError(f"{path} has no certificate in PEM format")
    return "".join(
        "\n".join(("-----BEGIN CERTIFICATE-----", *body.split(), "-----END CERTIFICATE-----\n")) for body in bodies
    )


_OPTIONS = (
    click.option("--access-log", is_flag=True, default=None, help="Log each request for a domain (true|false)"),
    click.option(
        "--acme-ca", type=ParsedType("file", _roots), metavar="FILE",
        help="Roots that verify the server of --acme-directory [the system's]",
    ),
    click.option("--acme-directory", metavar="URL", help="ACME directory of another CA than Let's Encrypt"),
    click.option(
        "--acme-email", metavar="ADDRESS",
        help="Accept the CA's terms, and get certificates for domains from it; '' stops that",
    ),
    click.option(
        "--trusted-proxy", multiple=True, callback=comma_separated, metavar="CIDR",
        help="Load balancer whose X-Forwarded-* headers are believed (repeatable); '' for none",
    ),
)  # fmt: skip


def https_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a command with the swarm's options for HTTPS, such as ``--acme-email``."""
    return together(*_OPTIONS)(function)


def given_https(given: Mapping[str, Any]) -> HttpsSettings:
    """Returns the HTTPS settings that command-line options such as ``--acme-email`` give, by their field names
    under ``Pyswarm.Https`` in the swarm's spec, such as ``AcmeEmail``. Options that were not given are left out.
    """
    fields: HttpsSettings = {
        "AccessLog": given["access_log"],
        "AcmeCA": given["acme_ca"],
        "AcmeDirectory": given["acme_directory"],
        "AcmeEmail": given["acme_email"],
    }
    if given["trusted_proxy"]:
        fields["TrustedProxies"] = [network for network in dict.fromkeys(given["trusted_proxy"]) if network]
    return without_none(fields)


def https_of(spec: SwarmSpec) -> HttpsSettings:
    """Returns the settings for HTTPS in a swarm's spec, or an empty mapping."""
    return (spec.get("Pyswarm") or {}).get("Https") or {}


def apply_https(spec: SwarmSpec, fields: HttpsSettings) -> None:
    """Merges ``fields`` such as ``AcmeEmail`` into the settings for HTTPS in a swarm's spec, in place.

    Warns if they set an ACME directory while there is no email address, or a trusted proxy's network that contains
    every address.
    """
    if not fields:
        return
    https: HttpsSettings = {**https_of(spec), **fields}
    spec["Pyswarm"] = {**(spec.get("Pyswarm") or {}), "Https": https}
    if fields.get("AcmeDirectory") and not https.get("AcmeEmail"):
        warn(None, ["--acme-directory has no effect until --acme-email accepts the CA's terms"])
    if network := next(filter(_has_every_address, fields.get("TrustedProxies", ())), None):
        advice = "give only the addresses of your load balancers"
        warn(None, [f"--trusted-proxy {network} lets every client choose its own address: {advice}"])


def _has_every_address(network: str) -> bool:
    try:
        return ip_network(network).prefixlen == 0
    except ValueError:  # The manager will say what is wrong with the network.
        return False


def https_lines(spec: SwarmSpec) -> list[str]:
    """Returns the lines of ``pyswarm info`` about the swarm's settings for HTTPS. Settings that are not set get no
    line, and the certificates of ``--acme-ca`` are never shown.
    """
    https = https_of(spec)
    values = {
        "ACME Email": https.get("AcmeEmail"),
        "ACME Directory": https.get("AcmeDirectory"),
        "ACME CA": "custom" if https.get("AcmeCA") else "",
        "Trusted Proxies": ", ".join(https.get("TrustedProxies") or ()),
        "Access Log": "true" if https.get("AccessLog") else "",
    }
    lines = [f"  {name}: {escaped(value)}" for name, value in values.items() if value]
    return [" HTTPS:", *lines] if lines else []
