"""Checks the specs of services, networks, nodes and the swarm. Each check returns nothing, or raises an error with
one line for the user. Pure.

Error texts are Docker's where Docker has one. Settings that this version does not support are refused by name.
"""

import re

import msgspec

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker import templates
from pyswarm.common.docker.labels import (
    AUTO_FAILOVER_LABEL,
    DNS_LABEL,
    DRILL_PULL_LABEL,
    DRILL_SKIP_LABEL,
    IMAGE_CHECK_LABEL,
    PUBLIC_ADDR_LABEL,
    REACH_STARTING_LABEL,
)
from pyswarm.common.docker.object_names import check_alias, max_service_name_chars
from pyswarm.common.domains.labels import PROXY_LABEL, labels_of
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.nodes.public_addrs import check_public_addr_label
from pyswarm.common.security.https_settings import check_https
from pyswarm.common.services.drill_labels import drill_interval_s
from pyswarm.common.text import excerpt
from pyswarm.common.types import (
    PERMISSIONS,
    PREFER_LOCAL_LABEL,
    SECOND_NS,
    ClusterSpec,
    ContainerSpec,
    EndpointSpec,
    NodeSpec,
    Policy,
    ServiceSpec,
)
from pyswarm.common.types.base import docker_name
from pyswarm.common.volumes.settings import parse_interval, parse_retention
from pyswarm.manager.access import policy
from pyswarm.manager.control.validate.container import check_container
from pyswarm.manager.control.validate.domain_labels import check_domains
from pyswarm.manager.control.validate.host import check_host_options, check_networks
from pyswarm.manager.control.validate.labels import check_labels, check_switch_label
from pyswarm.manager.control.validate.mode import (
    check_extras,
    check_mode,
    check_restart_policy,
    check_update_config,
)
from pyswarm.manager.control.validate.new_values import check_new_values
from pyswarm.manager.control.validate.placement import (
    check_number_of_constraints,
    check_placement,
    check_resources,
)
from pyswarm.manager.control.validate.port_families import check_port_families
from pyswarm.manager.control.validate.ports import check_ports
from pyswarm.manager.control.validate.ports_allow import check_ports_allow
from pyswarm.manager.control.validate.refusals import unsupported
from pyswarm.manager.control.validate.size import check_amounts
from pyswarm.manager.tasks.scheduler import constraints

# Matches the same as Docker's ^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$, but not in exponential time for a long wrong
# name.
_SERVICE_NAME = re.compile(r"[a-zA-Z0-9](?:[-_a-zA-Z0-9]*[a-zA-Z0-9])?")


def check_service(spec: ServiceSpec, present: ServiceSpec | None = None) -> None:
    """Raises InvalidArgument if a service's spec is invalid. This does not look at the cluster.

    ``present`` is the service's spec before an update, and None for a new service. The check may take seconds, so
    run it with ``thread.run_check``.
    """
    check_amounts(spec)
    _check_service_name(spec.name, max_service_name_chars(spec.labels))
    check_labels(spec.labels)
    check_switch_label(spec.labels, PREFER_LOCAL_LABEL)
    check_switch_label(spec.labels, REACH_STARTING_LABEL)
    check_switch_label(labels_of(spec), DRILL_PULL_LABEL)
    check_switch_label(labels_of(spec), DRILL_SKIP_LABEL)
    check_switch_label(labels_of(spec), IMAGE_CHECK_LABEL)
    check_switch_label(labels_of(spec), AUTO_FAILOVER_LABEL)
    drill_interval_s(spec)
    check_mode(spec)
    check_domains(spec)
    check_ports_allow(spec)
    check_port_families(spec, present)
    check_new_values(spec, present)
    _check_task(spec, present)
    if spec.update_config is not None:
        check_update_config(spec.update_config)
    if spec.rollback_config is not None:
        check_update_config(spec.rollback_config, rollback=True)
    _check_endpoint(spec.endpoint_spec or EndpointSpec())
    check_networks(spec.task_template, spec.endpoint_spec or EndpointSpec())
    check_extras(spec.pyswarm, spec.name)


def _check_service_name(name: str, max_chars: int) -> None:
    """Checks a service's name, which becomes a part of host names."""
    if not name:
        raise InvalidArgument("meta: name must be provided")
    if len(name) > max_chars:
        raise InvalidArgument(f"name must be {max_chars} characters or fewer")
    if not _SERVICE_NAME.fullmatch(name):
        raise InvalidArgument("name must be valid as a DNS name component")


def _check_task(spec: ServiceSpec, present: ServiceSpec | None) -> None:
    template = spec.task_template
    if template.network_attachment_spec is not None:
        raise InvalidArgument("TaskSpec: a service is no network attachment")
    if template.runtime not in ("", "container"):
        raise unsupported(f"the runtime {template.runtime} is")
    if template.force_update < 0:
        raise InvalidArgument("TaskSpec: force-update cannot be negative")
    _check_container(spec, present)
    check_resources(template.resources)
    check_placement(template.placement, spec.mode)
    for attachment in template.networks:
        for alias in attachment.aliases:
            check_alias(alias)
    check_restart_policy(template.restart_policy)
    check_host_options(template)


def _check_container(spec: ServiceSpec, present: ServiceSpec | None) -> None:
    container, values = spec.task_template.container_spec, templates.sample_values(spec.name, spec.labels)
    try:
        check_container(container, templates.expander(values))
    except templates.TooManySteps:
        if present is None or not _has_costly_templates_of(container, present):
            raise
        check_container(container, lambda text, where: templates.expand(text, values, where))


def _has_costly_templates_of(container: ContainerSpec, present: ServiceSpec) -> bool:
    """Returns whether the container has the same host name, environment and mounts as the ``present`` spec, and
    the Go templates in them already take more steps to expand than is allowed. An earlier release of pyswarm has
    stored them, so they are tolerated.
    """
    stored = present.task_template.container_spec
    if (container.hostname, container.env, container.mounts) != (stored.hostname, stored.env, stored.mounts):
        return False
    try:
        check_container(stored, templates.expander(templates.sample_values(present.name, present.labels)))
    except InvalidArgument as exc:
        return isinstance(exc, templates.TooManySteps)
    return False


def _check_endpoint(spec: EndpointSpec) -> None:
    check_ports(spec.ports, spec.mode)
    if spec.mode not in ("", "vip", "dnsrr"):
        raise InvalidArgument(f"unrecognized endpoint mode {excerpt(spec.mode)}")


def check_node(spec: NodeSpec) -> None:
    """Checks a node's new spec. Whether its role may change is checked when it is stored."""
    check_labels(spec.labels)
    check_switch_label(spec.labels, PROXY_LABEL)
    check_switch_label(spec.labels, DNS_LABEL)
    check_public_addr_label(spec.labels.get(PUBLIC_ADDR_LABEL, ""))
    if spec.pyswarm.drain_order not in ("stop-first", "start-first"):
        raise InvalidArgument(
            f'invalid drain order "{excerpt(spec.pyswarm.drain_order)}": it must be stop-first or start-first'
        )


def check_cluster(spec: ClusterSpec) -> None:
    """Raises InvalidArgument if a setting of the swarm is invalid, such as its heartbeat period, its policy or its
    HTTPS settings.
    """
    if spec.name not in ("", "default"):
        raise InvalidArgument('swarm spec must be named "default"')
    if not SECOND_NS // 10 <= spec.heartbeat_period_ns <= 3600 * SECOND_NS:
        raise InvalidArgument("invalid heartbeat period: it must be between 100ms and 1h")
    if spec.node_cert_expiry_ns < 3600 * SECOND_NS:
        raise InvalidArgument("invalid certificate expiry: minimum certificate expiry time is 1h0m0s")
    check_labels(spec.labels)
    if spec.task_history_limit < -1:
        raise InvalidArgument(
            f"invalid task history limit {spec.task_history_limit}: it must be 0 or more, or -1 to keep all"
        )
    for name, value in msgspec.structs.asdict(spec.raft).items():
        if value < 0:
            raise InvalidArgument(f"invalid Raft setting {docker_name(name)} {value}: it must be 0 or more")
    if spec.log_driver is not None and spec.log_driver.options and not spec.log_driver.name:
        raise InvalidArgument("log options need a log driver: give it a name")
    try:
        parse_interval(f"{spec.pyswarm.volume_backup_every_s}s")
    except ValueError as exc:
        raise InvalidArgument(f"invalid interval of volume backups: it must be {exc}") from exc
    if not 0 < spec.pyswarm.large_data_bytes < 2**63:
        raise InvalidArgument("invalid size of large data: it must be a positive number of bytes")
    try:
        parse_retention(f"{spec.pyswarm.volume_trash_s}s", "no trash")
    except ValueError as exc:
        raise InvalidArgument(f"invalid duration of the volume trash: it must be {exc}") from exc
    try:
        parse_retention(f"{spec.pyswarm.saved_logs_s}s", "no saved logs")
    except ValueError as exc:
        raise InvalidArgument(f"invalid duration of saved logs: it must be {exc}") from exc
    try:
        parse_interval(f"{spec.pyswarm.drill_every_s}s")
    except ValueError as exc:
        raise InvalidArgument(f"invalid interval of drills: it must be {exc}") from exc
    try:
        parse_interval(f"{spec.pyswarm.image_check_every_s}s")
    except ValueError as exc:
        raise InvalidArgument(f"invalid interval of image checks: it must be {exc}") from exc
    _check_policy(spec.pyswarm.policy)
    check_https(spec.pyswarm.https)


def _check_policy(given: Policy) -> None:
    for name in (*given.allowed, *given.nodes):
        if name not in PERMISSIONS:
            raise InvalidArgument(
                f'there is no permission "{excerpt(name)}" in a policy; there are {", ".join(PERMISSIONS)}'
            )
    for texts in given.nodes.values():
        check_number_of_constraints(texts)
        constraints.parse(texts)


def check_policy(spec: ServiceSpec, given: Policy) -> None:
    """Raises PermissionDenied for the first permission that the spec needs, such as for bind mounts or added
    capabilities, and that the swarm's policy ``given`` does not allow.
    """
    if missing := policy.permissions_of(spec.task_template) - set(given.allowed):
        name = min(missing)
        raise PermissionDenied(
            f"{policy.WORDS[name]} is not allowed by this swarm's policy; "
            f"{quoted_command('pyswarm swarm update', option('--allow', name))} allows it"
        )
