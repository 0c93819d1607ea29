"""Merges into a service's spec from an earlier deployment what a rollback of its Compose project must keep of the
service's present spec. Pure.

- A rollback must not lift an access restriction, so the present passwords of domains, the allowed client
  networks and the addresses of ports stay.
- The secrets that the user has rotated stay, and so do the volumes that the service has now. Both go back only if
  the data is rolled back too.
- The host on which clients expect the service's ports stays.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.labels import (
    HOST_LABEL,
    IMAGE_VOLUMES_LABEL,
    PORT_HOST_LABEL,
    PORTS_ALLOW_LABEL,
    PROJECT_LABEL,
    PROTECTION_LABELS,
)
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, normalized
from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.services.port_families import kept_families
from pyswarm.common.services.published_ports import (
    ports_of,
    with_present_addresses,
    with_same_number,
)
from pyswarm.common.types import Mount, ServiceSpec
from pyswarm.manager.tasks.deployments.snapshot import is_credential


def with_protection(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns ``spec``, the earlier service spec to which a rollback returns, with the access restrictions of the
    ``present`` spec.

    These are the labels that set the password of the service's domains, the client networks allowed for its
    domains and ports, and the limits of its ports to IPv4 or IPv6. A restriction that only ``spec`` has stays too.
    If both specs have a password or a list of allowed networks, the value in ``present`` counts. A port keeps an
    address that restricts it.
    """
    spec = with_present_addresses(spec, present)
    kept = {}
    for label in (*PROTECTION_LABELS, PORTS_ALLOW_LABEL):
        value = labels_of(present).get(label, "")
        if value.strip() and labels_of(spec).get(label) != value:
            kept[label] = value
    recorded_labels = spec.task_template.container_spec.labels
    present_labels = present.task_template.container_spec.labels
    # A label goes on the container only if the present spec has it there, as a change of a container's labels
    # replaces its task.
    on_container = {label: present_labels[label] for label in kept if label in present_labels}
    on_service = {label: value for label, value in kept.items() if label in present.labels or label in spec.labels}
    on_service |= kept_families(present, spec)
    return _with_container(replace(spec, labels=spec.labels | on_service), labels=recorded_labels | on_container)


def with_credentials(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns ``spec``, the earlier service spec to which a rollback returns, with each credential replaced by the
    credential that the ``present`` spec mounts at the same path, if there is one.

    A credential is a secret that the user has declared, such as a password. A user who rotates a password may have
    mounted a secret of another name at the same path.
    """
    old, new = spec.task_template.container_spec, present.task_template.container_spec
    paths = {use.path for use in file_uses(old) if is_credential(use)}
    names = {use.path: use.name for use in file_uses(new) if is_credential(use) and use.path in paths}
    secrets = tuple(
        replace(reference, secret_name=names.get(use.path, use.name))
        for reference, use in zip(old.secrets, file_uses(old), strict=False)
    )
    return _with_container(spec, secrets=secrets)


def with_port_host(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns ``spec``, the earlier service spec to which a rollback returns, with the port host label of the
    ``present`` spec if that has one.

    A failover may have changed the port host since.
    """
    if PORT_HOST_LABEL not in present.labels:
        return spec
    return replace(spec, labels={**spec.labels, PORT_HOST_LABEL: present.labels[PORT_HOST_LABEL]})


def with_data(spec: ServiceSpec, present: ServiceSpec, *, goes_back: bool) -> ServiceSpec:
    """Returns ``spec``, the earlier service spec to which a rollback returns, with the data mounts (named volumes
    and writable bind mounts) that the service is to have afterwards.

    Data that both specs mount goes to the container path in ``spec``, where the earlier image looks for it, and
    keeps its present volume options. Beyond that, the service keeps the data mounts of ``present``, or gets those
    of ``spec`` back if the data is rolled back too (``goes_back``). If the service ends up with the same data as
    now, it also keeps the present settings that place it with its data, unless it becomes a stack's service again.
    """
    old, new = data_mounts(spec), data_mounts(present)
    mounts: list[Mount] = []
    for mount in spec.task_template.container_spec.mounts:
        same = [other for other in new if _source(other) == _source(mount)]
        if mount in old and same:
            mounts.append(replace(mount, volume_options=same[0].volume_options))
        elif mount not in old or goes_back:
            mounts.append(mount)
    if not goes_back:
        added = [mount for mount in new if _source(mount) not in set(map(_source, old))]
        added_targets = {mount.target for mount in added}
        mounts = [mount for mount in mounts if mount.target not in added_targets] + added
    in_order = present.task_template.container_spec.mounts
    spec = _with_container(spec, mounts=in_order if _by_target(mounts) == _by_target(in_order) else tuple(mounts))
    is_same = set(map(_source, data_mounts(spec))) == set(map(_source, new))
    undoes_take_over = PROJECT_LABEL in present.labels and PROJECT_LABEL not in spec.labels
    return _with_placement(spec, present) if is_same and not undoes_take_over else spec


def data_mounts(spec: ServiceSpec) -> list[Mount]:
    """Returns the mounts that hold the service's data: named volumes, and writable bind mounts of ordinary host
    paths.

    Bind mounts of sockets and of directories of the system, of Docker or of pyswarm, for example, do not count.
    """
    return [mount for mount in spec.task_template.container_spec.mounts if _holds_data(mount)]


def _holds_data(mount: Mount) -> bool:
    if mount.type == "volume":
        return bool(mount.source)
    return mount.type == "bind" and not mount.read_only and not why_left_out(normalized(mount.source))


def kept_mounts(recorded: ServiceSpec, wanted: ServiceSpec) -> Iterator[str]:
    """Yields a line for the user for each container path at which a service has other data after a rollback
    (``wanted``) than in the deployment to which it returns (``recorded``).

    An example is ``db keeps data2 at /data, where it had data: --data or 'up' changes that``.
    """
    old, new = ({mount.target: mount.source for mount in data_mounts(spec)} for spec in (recorded, wanted))
    for path in sorted(old.keys() | new.keys()):
        if old.get(path) != new.get(path):
            kept, former = new.get(path, "no volume"), old.get(path, "none")
            yield f"{wanted.name} keeps {kept} at {path}, where it had {former}: --data or 'up' changes that"


def kept_addresses(recorded: ServiceSpec, wanted: ServiceSpec) -> Iterator[str]:
    """Yields a line for the user for each port of the deployment to which a rollback returns (``recorded``)
    that is closed or has another address afterwards (``wanted``), and one if the number of replicas stays because
    of an address.
    """
    earlier = set(ports_of(recorded))
    for port in ports_of(recorded):
        if not with_same_number(port, ports_of(wanted)):
            number = port.published_port or port.target_port
            yield f"{wanted.name} keeps port {number} closed, as it would bypass the protection of its domains"
    for port in ports_of(wanted):
        if port not in earlier:
            number = port.published_port or port.target_port
            yield f"{wanted.name} keeps port {number}/{port.protocol} on {port.host_ip}: 'up' changes that"
    if wanted.replicas != recorded.replicas:
        yield f"{wanted.name} keeps its number of replicas, as a port with an address allows one on each host"


def _with_placement(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns ``spec`` with those settings of the ``present`` spec that tie the service to its data.

    They are the placement constraint that ``compose up`` has added for the data with its label, the label that
    lists the service's host paths, the label that says whether the data in the image's volumes is kept, and
    ``--volume-placement``.
    """
    placement, pin = spec.task_template.placement, present.labels.get(HOST_LABEL)
    if (former := spec.labels.get(HOST_LABEL)) != pin:
        constraints = [text for text in placement.constraints if text not in (former, pin)]
        placement = replace(placement, constraints=(*constraints, *filter(None, [pin])))
    container_labels = _with_labels_from(
        spec.task_template.container_spec.labels,
        present.task_template.container_spec.labels,
        names=[IMAGE_VOLUMES_LABEL],
    )
    return replace(
        _with_container(
            replace(spec, task_template=replace(spec.task_template, placement=placement)),
            labels=container_labels,
        ),
        labels=_with_labels_from(
            spec.labels, present.labels, names=[HOST_LABEL, PATHS_LABEL, IMAGE_VOLUMES_LABEL]
        ),
        pyswarm=replace(spec.pyswarm, volume_placement=present.pyswarm.volume_placement),
    )


def _with_labels_from(
    labels: Mapping[str, str], present: Mapping[str, str], *, names: list[str]
) -> dict[str, str]:
    """Returns ``labels`` with the labels ``names`` as ``present`` has them. Such a label is dropped if ``present``
    lacks it.
    """
    others = {name: value for name, value in labels.items() if name not in names}
    return others | {name: present[name] for name in names if name in present}


def _source(mount: Mount) -> tuple[str, str]:
    return mount.type, mount.source


def _by_target(mounts: Iterable[Mount]) -> dict[str, Mount]:
    return {mount.target: mount for mount in mounts}


def _with_container(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    """Returns ``spec`` with these fields of its container spec replaced."""
    container = replace(spec.task_template.container_spec, **changes)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))
