"""Decides which of the host paths that a Compose project bind-mounts the swarm is to track and back up like
volumes, from the mounts and the services' ``pyswarm.path.TARGET`` labels. Pure.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.path_labels import EXCLUDE, PATH_LABEL_PREFIX
from pyswarm.common.docker.recorded_paths import normalized
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.path_options import path_options
from pyswarm.common.text import excerpt


class HostPath(NamedTuple):
    """A service's mount of a path of its host (a bind mount, or a volume with ``o: bind``), with the facts that
    decide whether the swarm tracks and backs up that path like a volume.

    - ``has_data`` says that the service may write to the path, or that the path counts as data anyway, for example
      because of a ``pyswarm.path.TARGET`` label.
    - ``left_out`` says why the swarm does not track the path, as words that follow "it", such as "is a socket". It
      is empty if the project shows no such reason. The host may still find one.
    - ``options`` are the path's settings, such as ``backup-every``, from the labels of all services.
    - ``is_excluded`` says that a ``pyswarm.path.TARGET: exclude`` label, and no other reason, leaves the path out.
    """

    service: str
    target: str
    path: str
    has_data: bool
    left_out: str
    options: Mapping[str, str]
    is_excluded: bool = False

    @property
    def is_wanted(self) -> bool:
        """Whether the swarm is to track and back up this bind-mounted host path like a volume."""
        return self.has_data and not self.left_out

    @property
    def is_cache(self) -> bool:
        """Whether a ``pyswarm.path.TARGET`` label declares the path's data disposable, with ``cache=true``."""
        return self.options.get("cache") == "true"


class Mounted(NamedTuple):
    """The facts about one of a service's mounts that decide whether the swarm backs up its source like a volume.

    - ``path`` is the host's path that is mounted, and is empty for other kinds of mounts.
    - ``is_of_client`` says that the source is a path of the machine on which the command runs.
    - ``is_live`` says that the path is among the ``live_paths`` of a project that the swarm has taken over from
      Docker Compose. These are relative paths that the services still mount from the project's server, and that
      count as data even if the services only read them.
    """

    path: str
    is_writable: bool
    is_of_client: bool
    is_live: bool = False


class _Label(NamedTuple):
    """A service's parsed ``pyswarm.path.TARGET`` label. It excludes a bind-mounted host path from the swarm's
    backups, or includes it with ``options`` such as ``backup-every``. ``keys`` lead to the label in the Compose
    file.
    """

    service: str
    keys: tuple[str, ...]
    is_excluded: bool
    options: dict[str, str]


def host_path_of(mount: Config, volumes: Mapping[str, Config]) -> str:
    """Returns the path of the host that a mount makes available: the source of a bind mount, or the ``device`` of
    a local volume with ``o: bind``. Returns "" for any other mount, and for a path that is not absolute.
    """
    path = mount["source"] if mount["type"] == "bind" else ""
    if mount["type"] == "volume":
        volume = volumes[mount["source"]]
        options = volume.get("driver_opts", {})
        if volume.get("driver", "") in ("", "local") and "bind" in options.get("o", "").split(","):
            path = options.get("device", "")
    return normalized(path) if path.startswith("/") else ""


def without_path_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Returns the labels without the ``pyswarm.path.*`` labels, which configure the backups of bind-mounted host
    paths. On a container, a change of such a label would restart the task.
    """
    return {name: text for name, text in labels.items() if not name.startswith(PATH_LABEL_PREFIX)}


def host_paths(
    services: Mapping[str, Config], mounts: Mapping[str, Mapping[str, Mounted]], spread: set[str], notices: Notices
) -> list[HostPath]:
    """Returns all services' bind mounts of host paths, each with whether and how the swarm is to back the path up
    according to the ``pyswarm.path.TARGET`` labels.

    ``mounts`` are by service and target. ``spread`` names the services that run on several hosts. Raises
    InvalidValue for a label that is invalid, cannot take effect, or contradicts another label.
    """
    labels: dict[str, list[_Label]] = {}
    for name, own in mounts.items():
        for path, label in _labels(name, services[name], own, notices):
            why = "is mounted on several hosts" if name in spread else why_left_out(path)
            if why and not label.is_excluded and label.options != {"cache": "true"}:
                raise InvalidValue(f"{path} cannot be backed up, as it {why}: remove the label", *label.keys)
            for other in labels.setdefault(path, []):
                _require_agreement(path, label, other)
            labels[path].append(label)
    found = []
    for name, own in mounts.items():
        for target, (path, is_writable, _, is_live) in own.items():
            if not path:
                continue
            given = labels.get(path, [])
            is_included = any(label.service == name and not label.is_excluded for label in given)
            is_included |= is_live and name not in spread
            why = why_left_out(path)
            if not why and name in spread:
                why = "is mounted on several hosts"
            is_excluded = not why and any(label.is_excluded for label in given)
            if is_excluded:
                why = "is excluded by its label"
            options = {key: text for label in given for key, text in label.options.items()}
            found.append(HostPath(name, target, path, is_writable or is_included, why, options, is_excluded))
    return found


def _labels(
    name: str, service: Config, mounts: Mapping[str, Mounted], notices: Notices
) -> Iterator[tuple[str, _Label]]:
    """Yields the service's ``pyswarm.path.TARGET`` labels, parsed, each after the host's path that is mounted at
    TARGET.

    If TARGET is mounted from the machine on which the command runs, the label only causes a notice to the user.
    Raises InvalidValue for an invalid value, or if neither kind of path is mounted at TARGET.
    """
    for under, part in (((), service), (("deploy",), service.get("deploy", {}))):
        for label, text in part.get("labels", {}).items():
            if not label.startswith(PATH_LABEL_PREFIX):
                continue
            keys = ("services", name, *under, "labels", label)
            target = normalized(label.removeprefix(PATH_LABEL_PREFIX))
            mount = mounts.get(target)
            try:
                read = _Label(name, keys, text.strip() == EXCLUDE, path_options(text))
            except InvalidArgument as exc:
                raise InvalidValue(str(exc), *keys) from exc
            if mount is not None and mount.path:
                yield mount.path, read
            elif mount is not None and mount.is_of_client:
                # This is no error, because the same mount is a path of the host in a swarm into which the project
                # has moved.
                notices.add(f"the label {label} has no effect on files that are sent from this machine", name)
            else:
                raise InvalidValue(_no_such_target_message(target, mounts), *keys)


def _no_such_target_message(target: str, mounts: Mapping[str, Mounted]) -> str:
    """Returns the error message for a ``pyswarm.path.TARGET`` label whose ``target`` is not the mount point of any
    host path. The message suggests the labels that may have been meant.
    """
    # The user may have written the host's path instead of the path in the container.
    candidates = [other for other, mount in mounts.items() if mount.path == target]
    if not candidates:
        candidates = [other for other, mount in mounts.items() if mount.path]
    labels = [PATH_LABEL_PREFIX + candidate for candidate in candidates]
    remedy = f"write {' or '.join(labels)}" if labels else "remove the label"
    return f"no path of the host is mounted at {excerpt(target)} in the container: {remedy}"


def _require_agreement(path: str, label: _Label, other: _Label) -> None:
    """Raises InvalidValue if two ``pyswarm.path.*`` labels about the same host path contradict each other: only
    one excludes the path from backups, or they give a setting different values.
    """
    differs = any(other.options.get(name, text) != text for name, text in label.options.items())
    if differs or label.is_excluded != other.is_excluded:
        raise InvalidValue(
            f"the label {other.keys[-1]} of {other.service} says otherwise about {path}: keep one of the two",
            *label.keys,
        )
