"""The versions of a service as values: which version each slot is to run. Pure.

- A service has one version, its *newest*, unless its update has canaries. Then only the canaries run the newest
  version, and the other slots run the *stable* version, which is stored as the service's previous spec.
- An access restriction of either version applies to both: a password, a list of clients, or a limit to one IP
  version.
- The name, the mode, the number of replicas and the settings for updates belong to the whole service.
"""

from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import DOMAIN_LABEL
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.services.canaries import PROMOTE_AFTER_LABEL, promote_after_ns
from pyswarm.common.services.published_ports import kept_by_automatic_rollback
from pyswarm.common.types import Endpoint, GivenAuth, PortConfig, Service, ServiceSpec, TaskSpec
from pyswarm.common.types.service import CANARY_LABEL


class ServiceVersion(NamedTuple):
    """All that the tasks of one version of a service are made from."""

    spec: ServiceSpec
    #: The ``spec_version`` that the version's new tasks get.
    number: int
    #: The service's endpoint, with the ports, mesh network and domain port of this version.
    endpoint: Endpoint
    pull_auth: GivenAuth
    #: When the version's dependencies were found to be met; None while they have yet to be awaited.
    dependencies_met: datetime | None

    @property
    def template(self) -> TaskSpec:
        """The spec of the version's tasks."""
        return self.spec.task_template


class ServiceVersions(NamedTuple):
    """The versions that a service runs. Without canaries, ``stable`` is the same object as ``newest``."""

    newest: ServiceVersion
    stable: ServiceVersion
    canary_slots: tuple[str, ...] = ()

    @property
    def running(self) -> tuple[ServiceVersion, ...]:
        """Each version once, the newest first."""
        return (self.newest,) if self.stable is self.newest else (self.newest, self.stable)

    @property
    def moves_port(self) -> bool:
        """Whether the newest version has closed a port of the stable version, and publishes another instead."""
        old, new = (
            {(port.protocol, port.published_port, port.publish_mode) for port in version.endpoint.ports}
            for version in (self.stable, self.newest)
        )
        return bool(old - new and new - old)

    def for_slot(self, slot_key: int | str) -> ServiceVersion:
        """Returns the version that a slot is to run."""
        return self.newest if self.canary_slots and str(slot_key) in self.canary_slots else self.stable


def versions_of(service: Service) -> ServiceVersions:
    """Returns the versions that a service runs."""
    spec, endpoint = service.spec, service.endpoint
    newest = ServiceVersion(spec, service.spec_version, endpoint, service.pull_auth, service.dependencies_met)
    canaries, stable_spec = service.canaries, service.previous_spec
    if canaries is None or stable_spec is None:
        return ServiceVersions(newest, newest)
    stable_endpoint = replace(
        endpoint,
        ports=canaries.stable_ports,
        mesh_network_id=canaries.stable_mesh_id,
        domains=() if canaries.stable_domain_port is None else endpoint.domains,
        domain_port=canaries.stable_domain_port or 0,
        domain_target=canaries.stable_domain_target,
        fixed_addresses=stable_spec.task_template.fixed_addresses,
    )
    stable = ServiceVersion(
        _restricted_by(spec, stable_spec),
        canaries.stable_spec_version,
        stable_endpoint,
        service.previous_pull_auth,
        service.previous_dependencies_met,
    )
    if not labels_of(spec).get(DOMAIN_LABEL, "").strip():
        endpoint = replace(endpoint, domains=())  # any domains are the stable version's
    newest = newest._replace(spec=_restricted_by(stable_spec, spec), endpoint=endpoint)
    return ServiceVersions(newest, stable, canaries.slots)


def held_ports(service: Service) -> tuple[PortConfig, ...]:
    """Returns the ports that a service publishes, and those that are reserved for its stable version."""
    if service.canaries is None:
        return service.endpoint.ports
    return tuple(dict.fromkeys(port for each in versions_of(service).running for port in each.endpoint.ports))


def is_canary(service: Service, slot_key: int | str) -> bool:
    """Returns whether the slot is a canary of an update that is not promoted yet."""
    return service.canaries is not None and str(slot_key) in service.canaries.slots


def with_canary_settings(previous: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns ``previous``, the spec to which a rollback returns, with the present number of canaries and the
    present time until their promotion.
    """
    if previous.mode.is_job:
        return previous
    labels = dict(previous.labels)
    for label, old, new in (
        (CANARY_LABEL, previous.canary_count, present.canary_count),
        (PROMOTE_AFTER_LABEL, promote_after_ns(previous.labels), promote_after_ns(present.labels)),
    ):
        if old != new:
            labels.pop(label, None)
            labels |= {label: present.labels[label]} if new else {}
    return previous if labels == previous.labels else replace(previous, labels=labels)


def _restricted_by(other: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Returns ``spec`` with the labels that also give it the access restrictions of the ``other`` spec."""
    kept = kept_by_automatic_rollback(other, spec)
    return replace(spec, labels=spec.labels | kept) if kept else spec
