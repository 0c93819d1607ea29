"""``pyswarm swarm ca``, and the options about certificates that other commands share."""

from __future__ import annotations

import csv
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.parsing.base import ParsedType, command, pass_client
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_file, with_line_feeds
from pyswarm.cli.shared.output import emit
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.shared.units import parse_duration
from pyswarm.common.system.text_files import text_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import ExternalCA, Node, Swarm, SwarmSpec, TLSInfo

_POLL_S = 0.2
#: How long the wait for a rotation goes on while the daemon answers with status 503, as when managers restart.
_UNAVAILABLE_TIMEOUT_S = 60.0


def _pem(path: str) -> str:
    """Returns the text of a PEM file, as ASCII and with line feeds. Raises ValueError if the file is unreadable or
    is not PEM.
    """
    try:
        # Only comments have other characters than ASCII.
        text = text_of(read_file(path, MAX_CREDENTIAL_BYTES), "ignore").encode("ascii", "ignore").decode()
    except UnicodeDecodeError:
        text = ""
    except OSError as exc:
        raise ValueError(f"cannot read {path}: {exc.strerror}") from exc
    if "-----BEGIN " not in text:
        raise ValueError(f"{path} is not a file in PEM format")
    return "\n".join(line.strip() for line in with_line_feeds(text).split("\n"))


def parse_external_ca(text: str) -> ExternalCA:
    """Parses a value of ``--external-ca``, such as ``protocol=cfssl,url=https://...``, into the API's object.
    ``cacert=FILE`` names the CA's root certificate. Raises ValueError.
    """
    try:
        fields = next(csv.reader([text]), [])
    except csv.Error as exc:
        raise ValueError(str(exc)) from exc
    ca: ExternalCA = {}
    options: dict[str, str] = {}
    for field in fields:
        key, separator, value = field.partition("=")
        if not separator:
            raise ValueError(f"invalid field '{field}' must be a key=value pair")
        match key.lower():
            case "protocol":
                if value.lower() != "cfssl":
                    raise ValueError(f"unrecognized external CA protocol {value}")
                ca["Protocol"] = "cfssl"
            case "url":
                ca["URL"] = value
            case "cacert":
                ca["CACert"] = _pem(value)
            case _:
                options[key] = value
    for key, name in (("Protocol", "protocol"), ("URL", "url")):
        if not ca.get(key):
            raise ValueError(f"the external-ca option needs a {name}= parameter")
    return {**ca, "Options": options} if options else ca


EXTERNAL_CA = ParsedType("external-ca", parse_external_ca)
external_ca_option = click.option(
    "--external-ca",
    type=EXTERNAL_CA,
    multiple=True,
    metavar="protocol=cfssl,url=URL",
    help="External CA that signs node certificates",
)


@command(
    "ca",
    "pyswarm swarm ca > root.crt\npyswarm swarm ca --rotate\n"
    "pyswarm swarm ca --rotate --ca-cert root.crt --ca-key root.key",
)
@click.option("--ca-cert", metavar="FILE", help="Path to the new root CA certificate")
@click.option("--ca-key", metavar="FILE", help="Path to the new root CA key")
@click.option(
    "--cert-expiry", type=ParsedType("duration", parse_duration), help="Validity period of node certificates"
)
@click.option("-d", "--detach", is_flag=True, help="Do not wait for the rotation to converge")
@external_ca_option
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option("--rotate", is_flag=True, help="Rotate the root CA; generates a new one if none is given")
@pass_client
def ca(client: Client, detach: bool, quiet: bool, rotate: bool, **given: Any) -> None:
    """Display and rotate the root CA certificate."""
    if not rotate:
        for option, value in given.items():
            if value:
                name = option.replace("_", "-")
                raise UsageError(f"`--{name}` flag requires the `--rotate` flag to update the CA")
        _print_root(client.get("/swarm"))
        return
    cert, key = _pem_of_option(given["ca_cert"]), _pem_of_option(given["ca_key"])
    external: tuple[ExternalCA, ...] = given["external_ca"]
    if external and not cert:
        raise UsageError(
            "rotating to an external CA requires the `--ca-cert` flag to specify the external CA's cert - to add "
            "an external CA with the current root CA certificate, use the `update` command instead"
        )
    swarm = client.get("/swarm")
    if cert and not key and not external and not swarm.get("RootRotationInProgress"):
        # During a rotation, the present certificate alone is allowed: it undoes the rotation, and the managers
        # have its key.
        raise UsageError(
            "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided as well"
        )
    present = swarm["Spec"].get("CAConfig", {})
    config = present.copy()
    if given["cert_expiry"]:
        config["NodeCertExpiry"] = given["cert_expiry"]
    if external:
        config["ExternalCAs"] = [{**authority, "CACert": cert} for authority in external]
    if cert or key:
        config |= {"SigningCACert": cert, "SigningCAKey": key}
    else:
        config["ForceRotate"] = present.get("ForceRotate", 0) + 1
    spec: SwarmSpec = {**swarm["Spec"], "CAConfig": config}
    client.post("/swarm/update", spec, version=str(swarm["Version"]["Index"]))
    if not detach and _wait_rotated(client, Display(quiet)):
        _print_root(client.get("/swarm"))


def _pem_of_option(path: str | None) -> str:
    """Returns the text of the PEM file that an option names, or an empty string if the option was not given.
    Raises UsageError.
    """
    try:
        return _pem(path) if path else ""
    except ValueError as exc:
        raise UsageError(str(exc)) from exc


def _print_root(swarm: Swarm) -> None:
    root = (swarm.get("TLSInfo") or {}).get("TrustRoot", "").strip()
    if not root:
        raise CliError("No CA information available")
    emit(root)


def _wait_rotated(client: Client, display: Display) -> bool:
    """Shows the progress of a root CA rotation until it is complete, and returns True. Returns False if the user
    presses Ctrl-C, which ends only the wait, as with docker.
    """

    def ask() -> tuple[Swarm, list[Node]]:
        return client.get("/swarm"), client.listed("nodes")

    try:
        for _ in rounds(_POLL_S):
            # The managers restart, one after the other, so an outage is expected and is not shown.
            swarm, nodes = read_with_retries(ask, lambda _text: None, _UNAVAILABLE_TIMEOUT_S)
            is_rotating = bool(swarm.get("RootRotationInProgress"))
            _show(swarm["TLSInfo"], nodes, is_rotating, display)
            if not is_rotating:
                break
    except KeyboardInterrupt:
        display.say("Operation continuing in background.")
        display.say("Use `pyswarm swarm ca` to see the current root CA.")
        return False
    return True


def _show(wanted: TLSInfo, nodes: list[Node], is_rotating: bool, display: Display) -> None:
    having = [(node, node["Description"].get("TLSInfo") or {}) for node in nodes]
    issuer = "CertIssuerSubject", "CertIssuerPublicKey"
    certified = sum(all(info.get(name) == wanted.get(name) for name in issuer) for _, info in having)
    behind = [node for node, info in having if info != wanted]
    display.set("rotated TLS certificates", f"{certified}/{len(nodes)} nodes")
    display.set("rotated CA certificates", f"{0 if is_rotating else len(nodes) - len(behind)}/{len(nodes)} nodes")
    if behind and not is_rotating:
        names = ", ".join(sorted(node["Description"]["Hostname"] for node in behind))
        display.say(f"Nodes that are down follow when they return: {names}")
