"""Decides which settings and certificates of the swarm's HTTPS proxy are sent to one node's agent. Pure.

Private keys and the hashes of passwords go only to hosts that may run the proxy.
"""

from dataclasses import dataclass, field

from pyswarm.common.domains.labels import may_run_proxy
from pyswarm.common.types import Node
from pyswarm.common.types.domain_certificate import CertifiedKey
from pyswarm.common.types.proxy import CERTIFICATE_KIND, SETTINGS_KIND, ProxyCertificate, ProxySettings
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.domains.delegation import delegated_names
from pyswarm.manager.resources.domains.passwords import served_passwords
from pyswarm.manager.resources.domains.served import acme_thumbprint, served_pem
from pyswarm.manager.tasks.dispatcher.changes import AssignmentChange


def is_proxy_host(node: Node | None) -> bool:
    """Returns whether the node may run the swarm's HTTPS proxy, which a label of the node can forbid.

    Only such nodes are sent the proxy's settings and certificates.
    """
    return node is not None and may_run_proxy(node)


@dataclass
class ProxyAssignments:
    """Tracks which settings and certificates of the HTTPS proxy were sent to one agent, and computes the next
    changes.
    """

    node_id: str
    settings: ProxySettings | None = None
    #: The certificates that were sent, by domain name. The objects are the store's, so they take no extra memory
    #: for each stream.
    certificates: dict[str, CertifiedKey] = field(default_factory=dict)
    dirty_settings: bool = True
    dirty_names: set[str] = field(default_factory=set)

    def next_changes(self, view: View, *, compare_all: bool) -> list[AssignmentChange]:
        """Returns the changes of the HTTPS proxy's settings and certificates to send to the node's agent now, and
        records them as sent.

        With ``compare_all`` everything is compared with the store, and not only what was marked as changed.
        """
        changes = []
        if compare_all or self.dirty_settings:
            settings = _settings_for(view, self.node_id)
            compare_all |= (settings is None) != (self.settings is None)
            if settings != self.settings:
                self.settings = settings
                changes.append(AssignmentChange(SETTINGS_KIND, "", settings))
        if compare_all:
            self.dirty_names.update(self.certificates, (record.id for record in view.domain_certificates.values()))
        changes += filter(None, (self._certificate_change(view, name) for name in sorted(self.dirty_names)))
        self.dirty_settings, self.dirty_names = False, set()
        return changes

    def _certificate_change(self, view: View, name: str) -> AssignmentChange | None:
        record = view.domain_certificates.get(name) if self.settings is not None else None
        sent = self.certificates.pop(name, None)
        if record is None or record.served is None:
            return None if sent is None else AssignmentChange(CERTIFICATE_KIND, name, None)
        self.certificates[name] = record.served
        if sent == record.served:
            return None
        certificate = ProxyCertificate(name=name, pem=served_pem(record).decode())
        return AssignmentChange(CERTIFICATE_KIND, name, certificate)


def _settings_for(view: View, node_id: str) -> ProxySettings | None:
    if view.cluster is None or not is_proxy_host(view.nodes.get(node_id)):
        return None
    if not any(service.endpoint.domains for service in view.services.values()):
        return None
    https = view.cluster.spec.pyswarm.https
    return ProxySettings(
        trusted_proxies=https.trusted_proxies,
        access_log=https.access_log,
        acme_thumbprint=acme_thumbprint(view),
        delegated_names=delegated_names(view),
        passwords=served_passwords(view),
    )
