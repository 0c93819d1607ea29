"""Classifies a change of a service's spec by what it asks of the service's tasks. Pure."""

from enum import IntEnum, auto

from msgspec.structs import replace

from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.manager.resources.fileversions.following import followed, with_versions


class ChangeKind(IntEnum):
    """How far a change reaches. A change of one kind may include changes of the kinds before it."""

    NOTHING = auto()
    SCALE_OR_LABELS = auto()
    #: Settings that no task has, such as the update's parallelism.
    SETTINGS = auto()
    #: Other versions of the secrets and configs that the service follows.
    ROTATION = auto()
    #: A forced update.
    RESTART = auto()
    #: Other content under the same image name.
    REBUILD = auto()
    #: Any other change of the task template or of the published ports.
    RELEASE = auto()

    @property
    def is_new_version(self) -> bool:
        """Whether the change brings a new version of the application, which canaries try first."""
        return self >= ChangeKind.REBUILD


def classify_change(old: ServiceSpec, new: ServiceSpec) -> ChangeKind:
    """Returns the kind of the change from the ``old`` spec to the ``new`` spec."""
    if replace(new, labels=old.labels, mode=old.mode) == old:
        return ChangeKind.NOTHING if new == old else ChangeKind.SCALE_OR_LABELS
    before, after = old.task_template, new.task_template
    rotated = with_versions(before, followed(after))
    restarted = replace(rotated, force_update=after.force_update)
    if set(ports_of(old)) != set(ports_of(new)) or not means_same(restarted, after):
        return ChangeKind.RELEASE
    old_key, extras = old.pyswarm.image_key, new.pyswarm
    if extras.image_key not in ("", old_key) and (old_key or extras.image_rebuilt):
        return ChangeKind.REBUILD
    if before.force_update != after.force_update:
        return ChangeKind.RESTART
    return ChangeKind.SETTINGS if rotated is before else ChangeKind.ROTATION


def last_change(service: Service) -> ChangeKind:
    """Returns the kind of the change from the service's previous spec, if it has one, to its current spec."""
    return classify_change(service.previous_spec or service.spec, service.spec)
