"""Rewrites a Compose project's mounts so that they work in a swarm. Bind mounts from the machine on which the
command runs become volumes or secrets, and anonymous volumes get names.
"""

import os
import posixpath
from collections.abc import Iterator

from pyswarm.cli.composefile.cluster.differences import NoticeKind
from pyswarm.cli.composefile.cluster.mounts import sharing
from pyswarm.cli.composefile.cluster.mounts.data_files import DeployedFiles, log_suffixes
from pyswarm.cli.composefile.cluster.mounts.declared import Declared, declared_mounts
from pyswarm.cli.composefile.cluster.mounts.directories import (
    client_path,
    directories,
    is_directory,
    missing,
)
from pyswarm.cli.composefile.cluster.mounts.host_paths import (
    HostPath,
    Mounted,
    host_path_of,
    host_paths,
    without_path_labels,
)
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.cluster.mounts.secrets import Sent, SentPaths, TooLargeToSend
from pyswarm.cli.composefile.cluster.mounts.storage import Absent, Directory, ProjectStorage, merged
from pyswarm.cli.composefile.cluster.mounts.walk import DIRECTORY_MODE, FILE_MODE
from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.sidecars import owner_of
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.command_lines import option
from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.labels import SOURCE_LABEL
from pyswarm.common.docker.recorded_paths import is_below, is_within
from pyswarm.common.volumes.derived_names import anonymous_name


def add_mounts(project: Project, config: Config, deployed: DeployedFiles, notices: Notices) -> ProjectStorage:
    """Rewrites the project's mounts for a swarm, and adds them to the services in the stack configuration
    ``config``, in place, along with the top-level volumes and secrets that they need.

    Returns what ``compose up`` has to know about the project's data, such as which services need the same host.
    Raises InvalidValue.
    """
    mounts = _Mounts(project, config["volumes"], deployed)
    for name, service in config["services"].items():
        mounts.add_to(name, service, notices)
    config["volumes"] = mounts.volumes
    config["secrets"] = {**config["secrets"], **mounts.sent.objects()}
    return mounts.storage(notices)


class _Mounts:
    """Rewrites the mounts of a Compose project's services for a swarm, and collects the volumes and secrets that
    they need.

    Services that profiles or the command line have left out count too. Whether a directory is a volume, and on
    which host, must not depend on what is started today.
    """

    def __init__(self, project: Project, volumes: dict[str, Config], deployed: DeployedFiles) -> None:
        self._project = project
        self._services = {**project.model["services"], **project.disabled}
        self._declared = {name: self._declared_by(name) for name in self._services}
        self._all_declared = [(name, declared) for name, mounts in self._declared.items() for declared in mounts]
        self._paths = ClientPaths(
            os.path.normpath(project.directory), project.environment.get("HOME", ""), project.written_binds
        )
        self._directories = directories(project, self._paths, self._all_declared, deployed)
        self.sent = SentPaths(project.name)
        self.volumes = dict(volumes)

    def _declared_by(self, name: str) -> list[Declared]:
        """Returns the mounts that the Compose files give the service. An invalid mount raises InvalidValue, unless
        profiles or the command line have left the service out: the result is then empty.
        """
        try:
            return declared_mounts(name, self._services)
        except InvalidValue:
            if name in self._project.disabled:
                return []
            raise

    def add_to(self, name: str, service: Config, notices: Notices) -> None:
        """Sets the service's ``volumes`` to its mounts for the swarm, adds the secrets that carry the files which
        it mounts from this machine, and removes its ``pyswarm.path.*`` labels, all in place. Raises InvalidValue.
        """
        for declared in self._declared[name]:
            self._add_notices(name, declared, notices)
        attached = list(self._translated_mounts(name))
        service["volumes"] = [mount for mount, _ in attached]
        for mount, declared in attached:
            if sharing.is_spread(self._services[name]) and SOURCE_LABEL in self._volume_labels(mount):
                raise declared.error(
                    f"{self._volume_labels(mount)[SOURCE_LABEL]} is written to, so it is on one host, "
                    f"but {name} runs on several: mount a named volume, or an absolute path"
                )
        self._add_sent_paths(name, service)
        for part in (service, service["deploy"]):
            part["labels"] = without_path_labels(part.get("labels", {}))

    def storage(self, notices: Notices) -> ProjectStorage:
        """Returns what ``compose up`` has to know about the project's data, such as the directories that become
        volumes and the services that need the same host. Call it after ``add_to`` for all services.
        """
        of_host = self._host_paths(notices)
        singles = {}
        for name, service in self._services.items():
            if not sharing.is_spread(service):
                mounts = [mount for mount, _ in self._translated_mounts(name)]
                single = sharing.group_of(name, service, mounts, self.volumes, of_host)
                singles[name] = single._replace(owners=frozenset([owner_of(name, self._services)]))
        enabled = self._project.model["services"]
        sent = [declared for name, declared in self._all_declared if name in enabled and self._is_sent(declared)]
        return ProjectStorage(
            self._paths,
            {directory.volume: directory for directory in self._directories.values()},
            [group for group in merged(singles.values()) if group.volumes or group.paths],
            sorted({declared.mount["source"] for declared in sent}),
            [error for declared in sent if (error := missing(self._project, declared))],
            self._absent_mounts(),
            singles,
            of_host,
        )

    def _absent_mounts(self) -> list[Absent]:
        """Returns the bind mounts whose relative or ``~`` source does not exist on this machine, also those of
        services that profiles or the command line have left out.
        """
        absent = []
        for name, declared in self._all_declared:
            path = client_path(declared, self._paths)
            if path and not os.path.exists(path):
                absent.append(Absent(name, declared.target, self._paths.portable(path)))
        return absent

    def _host_paths(self, notices: Notices) -> list[HostPath]:
        """Returns all services' bind mounts of host paths, each with whether and how the swarm is to back the path
        up according to the ``pyswarm.path.TARGET`` labels.
        """
        mounts: dict[str, dict[str, Mounted]] = {}
        live_paths = () if self._project.moved_in is None else self._project.moved_in.live_paths
        for name in self._services:
            # A service that is left out has no mounts if they are invalid, and its labels must not fail then.
            if name in self._project.disabled and not self._declared[name]:
                continue
            attached = {
                declared.target: host_path_of(mount, self.volumes)
                for mount, declared in self._translated_mounts(name)
            }
            mounts[name] = {}
            for declared in self._declared[name]:
                path, is_of_client = attached.get(declared.target, ""), bool(client_path(declared, self._paths))
                mounts[name][declared.target] = Mounted(
                    path, declared.is_writable, is_of_client, path in live_paths
                )
        spread = {name for name, service in self._services.items() if sharing.is_spread(service)}
        return host_paths(self._services, mounts, spread, notices)

    def _is_sent(self, declared: Declared) -> bool:
        """Returns whether this is a bind mount of a path of this machine whose content is sent to the service as
        secrets, instead of becoming a volume.
        """
        path = client_path(declared, self._paths)
        return bool(path) and path not in self._directories

    def _volume_labels(self, mount: Config) -> dict[str, str]:
        """Returns the labels of the volume that the mount names. Empty for a bind or tmpfs mount."""
        return self.volumes[mount["source"]].get("labels", {}) if mount["type"] == "volume" else {}

    def _translated_mounts(self, name: str) -> Iterator[tuple[Config, Declared]]:
        """Yields the service's mounts as they will be in the swarm, each with the mount in the Compose file that
        it comes from.

        A bind mount of a path of this machine yields a volume mount for each directory at or below that path which
        becomes a volume, unless another mount covers it. What is sent as secrets yields no mount.
        """
        targets = [declared.target for declared in self._declared[name]]
        for declared in self._declared[name]:
            path = client_path(declared, self._paths)
            if not path:
                yield self._translated(declared), declared
                continue
            covered = [target for target in targets if is_below(target, declared.target)]
            for directory in self._directories.values():
                if is_within(directory.path, path):
                    target = posixpath.normpath(f"{declared.target}/{os.path.relpath(directory.path, path)}")
                    if not any(is_within(target, other) for other in covered):
                        for suffix in ("", *self._mounted_log_suffixes(name, directory, target)):
                            yield self._directory_mount(directory, target, suffix, declared), declared

    def _mounted_log_suffixes(self, name: str, directory: Directory, target: str) -> list[str]:
        """Returns the suffixes of SQLite's files that the service gets beside its mount of a file at ``target``.
        It gets none that it mounts itself, and none in a read-only mount, which would lack their mount points.
        """
        mounts = {declared.target: declared for declared in self._declared[name]}
        outer = mounts.get(max((other for other in mounts if is_below(target, other)), key=len, default=""))
        if outer is not None and outer.mount.get("read_only") and not self._is_sent(outer):
            return []
        return [suffix for suffix in log_suffixes(directory.file_name) if target + suffix not in mounts]

    def _directory_mount(self, directory: Directory, target: str, suffix: str, declared: Declared) -> Config:
        """Returns the mount of the volume that replaces a bind-mounted directory or file of this machine, and
        adds that volume to ``self.volumes``. With a ``suffix``, it is the mount of a file beside that file.
        """
        self.volumes[directory.volume] = {"name": directory.volume, "labels": {SOURCE_LABEL: directory.portable}}
        subpath = directory.file_name + suffix
        options = {"nocopy": True, "subpath": subpath} if subpath else {"nocopy": True}
        mount = {"type": "volume", "source": directory.volume, "target": target + suffix, "volume": options}
        return mount if declared.is_writable else {**mount, "read_only": True}

    def _translated(self, declared: Declared) -> Config:
        """Returns the swarm's form of a tmpfs mount, a volume mount, or a bind mount of a host's absolute path. An
        anonymous volume gets a name, and a volume that ``self.volumes`` lacks is added there.
        """
        mount = declared.mount
        if mount["type"] == "bind":
            return {**mount, "bind": {"create_host_path": True, **mount.get("bind", {})}}
        if mount["type"] == "tmpfs":
            return mount
        if source := mount.get("source"):
            # The model lacks the volumes that only left-out services use.
            self.volumes.setdefault(source, {"name": f"{self._project.name}_{source}"})
            return mount
        # An anonymous volume would be removed with its task, at every update.
        is_shared = any(
            other.keys == declared.keys and user != declared.owner for user, other in self._all_declared
        )
        slot = "1" if is_shared else sharing.SLOT
        name = f"{anonymous_name(self._project.name, declared.owner, declared.target)}.{slot}"
        self.volumes[name] = {"name": name, "labels": mount.get("volume", {}).get("labels", {})}
        return {**mount, "source": name}

    def _add_sent_paths(self, name: str, service: Config) -> None:
        """Adds to the service the secrets that carry the files and read-only directories which it mounts from this
        machine. Raises InvalidValue if they are too large or cannot be read.
        """
        sent_mounts = [declared for declared in self._declared[name] if self._is_sent(declared)]
        modes = {
            declared.target: DIRECTORY_MODE if is_directory(declared.mount["source"]) else FILE_MODE
            for declared in sent_mounts
        }
        for kind, start in (("secrets", SECRETS_FOLDER), ("configs", "/")):
            given = (reference.get("target", reference["source"]) for reference in service.get(kind, ()))
            modes |= {posixpath.normpath(posixpath.join(start, target)): FILE_MODE for target in given}
        file_volumes = {directory.volume for directory in self._directories.values() if directory.file_name}
        for mount in service["volumes"]:
            modes[mount["target"]] = FILE_MODE if mount.get("source") in file_volumes else DIRECTORY_MODE
        found: list[Sent] = []
        for declared in sent_mounts:
            path = declared.mount["source"]
            # The engine cannot create mount points in a read-only directory.
            inner = {
                posixpath.relpath(at, declared.target): modes[at] for at in modes if is_below(at, declared.target)
            }
            try:
                found.append(self.sent.send(path, self._paths.portable(path), inner, found))
            except TooLargeToSend as exc:
                raise declared.error(f"{exc}: {self._remedy_for_size(name, self._paths.portable(path))}") from exc
            except ValueError as exc:
                raise declared.error(str(exc)) from exc
            service["secrets"] = [*service.get("secrets", ()), *found[-1].references(declared.target)]
            if found[-1].file is None:
                service.setdefault("secret_archives", []).append(declared.target)

    def _remedy_for_size(self, name: str, portable: str) -> str:
        """Returns the advice for an error message about the local path ``portable``, such as ``./conf``, which is
        too large to be sent as secrets to the service called ``name``.
        """
        moved_in = self._project.moved_in
        server_path = "" if moved_in is None else moved_in.server_path(portable)
        if server_path and not sharing.is_spread(self._services[name]):
            return (
                f"run 'up' with {option('--keep-live', portable)}, so that the services use {server_path} on "
                "the server from which the project has moved in"
            )
        return "build it into the image, or copy it to a host and mount it by its absolute path"

    def _add_notices(self, name: str, declared: Declared, notices: Notices) -> None:
        """Adds the notices about how a mount of the service ``name`` differs in a swarm from Docker Compose."""
        mount, path = declared.mount, client_path(declared, self._paths)
        if mount["type"] == "volume" and not mount.get("source"):
            text = "the anonymous volume at {path} gets a name, so that it survives updates"
            notices.add(text, name, NoticeKind.OWN, path=declared.target)
        elif path:
            self._add_client_notices(name, declared, path, notices)
        elif mount["type"] == "bind":
            if mount.get("bind", {}).get("selinux"):
                text = "{path} is not relabelled: with SELinux, run chcon -Rt container_file_t on it"
                notices.add(text, name, NoticeKind.SELINUX, path=mount["source"])
            directory = self._paths.directory
            if is_within(mount["source"], directory) and directory != "/" and self._project.moved_in is None:
                text = "{directory}/{path} is a path of the host; write ./{path} for the one on this machine"
                notices.add(text, name, directory=directory, path=os.path.relpath(mount["source"], directory))

    def _add_client_notices(self, name: str, declared: Declared, path: str, notices: Notices) -> None:
        """Adds the notices about a bind mount of ``path``, which is a path of this machine."""

        def add(text: str, **fields: str) -> None:
            notices.add(text, name, path=self._paths.portable(path), **fields)

        if mode := declared.mount.get("bind", {}).get("propagation"):
            add("the propagation {mode} of {path} is ignored: it needs an absolute path of the host", mode=mode)
        if path in self._directories:
            volume = self._directories[path].volume
            add("{path} is writable, so it becomes the volume {volume}; nothing is copied back", volume=volume)
        elif not os.path.exists(path):
            add("{path} does not exist, and is mounted as an empty directory")
        elif declared.is_writable:
            add("{path} is sent as a secret, and is read-only; to write to it, mount its directory")
        elif any(is_below(path, outer) for outer in self._directories):
            add("{path} is sent as a secret, which lacks what services write to the directory around it")
