"""Warns the user when browsers will reject the certificate of a public domain."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.cli.specs.https import ACME_ADVICE, https_of
from pyswarm.common.text import abridged, escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import HttpsSettings
    from pyswarm.cli.api.types.specs import ServiceSpec

_STAGING_HOST = "acme-staging-v02.api.letsencrypt.org"


def warn_if_untrusted(client: Client, specs: Sequence[ServiceSpec]) -> None:
    """Warns of the public DNS names in these services' ``pyswarm.domain`` labels whose HTTPS certificates browsers
    will reject. Call it after deploying the services.

    Certificates that the user supplies in a secret are not checked. There is no warning if the daemon cannot be
    asked.
    """
    from pyswarm.common.domains.labels import (  # This module is slow to import, and few commands get here.
        is_private_name,
        read_labels,
    )

    names: set[str] = set()
    for spec in specs:
        of_containers = spec["TaskTemplate"]["ContainerSpec"].get("Labels") or {}
        labels = read_labels({**of_containers, **(spec.get("Labels") or {})})
        if not labels.certificate:
            names.update(name for name in labels.names if not is_private_name(name))
    if not names:
        return
    try:
        https = https_of(client.get("/info")["Swarm"].get("Cluster", {}).get("Spec", {}))
        statuses = client.get("/pyswarm/domains")
    except CliError:
        return  # The deployment has succeeded, even if the leader changes just now.
    warn(None, [escaped(text) for text in why_untrusted(names, statuses, https)])


def why_untrusted(names: Collection[str], statuses: Sequence[Any], https: HttpsSettings) -> Iterator[str]:
    """Yields the warnings that say why browsers will reject the HTTPS certificates of the public domains
    ``names``.

    ``statuses`` is the response of ``GET /pyswarm/domains``, and ``https`` has the swarm's HTTPS settings, such as
    ``AcmeEmail``. Domains with a certificate from a secret are left out.
    """
    by_name = {}
    for status in statuses:
        if status["Name"] in names and status["Issuer"] != "secret":
            by_name[status["Name"]] = status
    if not by_name:
        return
    rejected = f"browsers will reject the certificate of {abridged(sorted(by_name))}"
    if not https.get("AcmeEmail"):
        yield f"{rejected}, which the swarm's own CA signs: {ACME_ADVICE}"
    elif urlsplit(https.get("AcmeDirectory") or "").hostname == _STAGING_HOST:
        yield f"{rejected}, which a staging CA signs: run 'pyswarm swarm update --acme-directory=\"\"'"
    else:
        for name, status in sorted(by_name.items()):
            for problem in status["Problems"]:
                if problem["State"] != "failed":
                    continue
                reason = "; ".join(filter(None, (problem["Text"], problem.get("Hint"))))
                yield f"browsers will reject the certificate of {name}: {reason}"
        if waiting := sorted(name for name, status in by_name.items() if _awaits_first_certificate(status)):
            yield f"browsers will reject {abridged(waiting)} until the CA has answered: see 'pyswarm domain ls'"


def _awaits_first_certificate(status: Any) -> bool:
    """Returns whether a domain is still waiting for its first certificate from the ACME CA."""
    return bool(status["Issuer"] != "acme") and any(
        problem["State"] == "pending" for problem in status["Problems"]
    )
