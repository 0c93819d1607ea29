"""Decides for which domain names the proxy passes ACME's HTTP-01 challenges to the tasks, so that a program such
as a mail server can order its own certificate. Pure.

- A name is delegated if the swarm orders no certificate for it, or proves the name with the DNS-01 challenge.
- When the swarm falls back to HTTP-01, it takes the name back until that order has ended.
"""

from pyswarm.common.domains.labels import is_wildcard
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.dns_challenge import uses_dns
from pyswarm.manager.resources.domains.plan import wanted_certificates


def delegated_names(view: View) -> tuple[str, ...]:
    """Returns the sorted names whose HTTP-01 challenges go to their tasks."""
    names = []
    for name, wanted in wanted_certificates(view).items():
        if wanted.server is None or not _may_use_http(view, name):
            names.append(name)
    return tuple(sorted(names))


def _may_use_http(view: View, name: str) -> bool:
    """Returns whether the swarm's present or next ACME order for the name may use the HTTP-01 challenge."""
    if is_wildcard(name):
        return False
    record = view.domain_certificates.get(name)
    if record is None or (record.order is not None and not record.order.txt_value):
        return True
    return not uses_dns(view, record)
