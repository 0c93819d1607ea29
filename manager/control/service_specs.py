"""Turns the spec in a request into the spec that is stored for a new or an updated service."""

from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    ENGINE_NETWORKS,
    ClusterSpec,
    NetworkAttachmentConfig,
    Service,
    ServiceSpec,
)
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.order import in_order_of
from pyswarm.manager.control.secrets_configs import require_files
from pyswarm.manager.control.validate import cluster as cluster_checks
from pyswarm.manager.control.validate import specs
from pyswarm.manager.control.validate.mode import check_same_mode, with_numbers
from pyswarm.manager.resources.allocator.fixed_addresses import without_ignored_addresses
from pyswarm.manager.resources.fileversions.following import followed
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, classify_change


def stored_spec(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Returns the spec as it is stored: the swarm's networks are given by their IDs, and the defaults for the
    number of replicas, or for a job's concurrency and completions, are filled in. The engine's networks ``host``,
    ``none`` and ``bridge`` keep their names.

    Raises a PyswarmError if a secret, config or network does not exist, or if a network of the swarm is ambiguous,
    is the ingress network or is given twice.
    """
    require_files(view, spec)
    targets: dict[str, NetworkAttachmentConfig] = {}
    for attachment in spec.task_template.networks:
        if attachment.target in ENGINE_NETWORKS:
            targets[attachment.target] = attachment
            continue
        network = view.networks.find(attachment.target)
        if network.spec.ingress:
            raise InvalidArgument(
                f'Service cannot be explicitly attached to the ingress network "{network.spec.name}"'
            )
        if network.id in targets:
            raise InvalidArgument(f"network {network.spec.name} is given more than once")
        targets[network.id] = replace(attachment, target=network.id)
    return replace(
        spec,
        task_template=replace(spec.task_template, networks=tuple(targets.values())),
        mode=with_numbers(spec),
    )


def changed_spec(spec: ServiceSpec, view: View, service: Service) -> ServiceSpec:
    """Returns the spec to store when a user updates ``service`` to ``spec``. Raises an error if that update is not
    allowed, such as a change of name or mode.

    The result has the newest versions of those secrets and configs whose new versions the service gets
    automatically. But if the update only scales or relabels the service, it does not bring back a version from
    which the service was rolled back.
    """
    if spec.name != service.spec.name:
        raise InvalidArgument("renaming services is not supported")
    check_same_mode(service.spec.mode, spec.mode)
    as_present = with_newest(view, spec, followed(service.spec.task_template))
    stored = in_order_of(service.spec, stored_spec(view, as_present))
    only_scales = classify_change(service.spec, stored) is ChangeKind.SCALE_OR_LABELS
    stored = with_newest(view, stored, follower=service.id if only_scales else "")
    # A service that a newer policy would refuse may still be scaled and relabelled.
    if stored.task_template != service.spec.task_template:
        require_allowed_by_policy(view, spec)
    cluster_checks.require_dependencies(view, spec)
    return without_ignored_addresses(stored)


def require_allowed_by_policy(view: View, spec: ServiceSpec) -> None:
    """Raises PermissionDenied if the spec needs a permission, such as for bind mounts or added capabilities, that
    the swarm's settings do not allow for services.
    """
    cluster = view.cluster
    specs.check_policy(spec, (cluster.spec if cluster is not None else ClusterSpec()).pyswarm.policy)
