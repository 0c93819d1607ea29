"""Knows what data each application has to find, from its writes and the user's commands alone."""

import itertools
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from support.simulated.host import Container, Data, Host

#: Where a simulated database keeps its data.
DATABASE_PATH = "/var/lib/postgresql/data"


def database_volumes(container: Container) -> set[str]:
    """Returns the names of the volumes in which a container runs a database."""
    return {m.source for m in container.task.spec.container_spec.mounts if m.target == DATABASE_PATH}


def includes(data: Data, older: Data) -> bool:
    """Returns whether ``data`` has all writes of ``older``."""
    return data[: len(older)] == older


@dataclass
class Expected:
    """What a task may find in one volume: what was last written, or what a command has asked for since."""

    current: Data = ()
    asked: set[Data] = field(default_factory=set)
    #: The user has given the volume up, or has restored a swarm that does not know its data.
    is_given_up: bool = False

    def allows(self, data: Data) -> bool:
        return data == self.current or data in self.asked or self.is_given_up

    def needs(self, data: Data) -> bool:
        """Returns whether the current data, and all data that commands have asked for, include ``data``. A command
        may have replaced the data by older data, on which no task has started yet.
        """
        return all(includes(each, data) for each in (self.current, *self.asked))


class Model:
    """Plays the application in all containers, and checks that each task finds the right data and that no last
    copy is deleted. ``violations`` collects the failures.
    """

    def __init__(self) -> None:
        self.hosts: list[Host] = []
        self.violations: list[str] = []
        #: By the keys of ``Container.volumes``.
        self.expected: defaultdict[str, Expected] = defaultdict(Expected)
        #: The key of each volume name that a container has mounted.
        self.keys: dict[str, str] = {}
        #: The names of the volumes that a deployed file has declared external.
        self.external: set[str] = set()
        #: What commands have removed by name.
        self._removed: set[Data] = set()
        #: Backups that expired for a newer one before that was known to be destroyed.
        self.expired: set[Data] = set()
        #: The backups of destroyed hosts, for as long as the leader cannot know that these hosts are down.
        self.lost_unnoticed: list[Data] = []
        #: The data of move targets that were destroyed while the order to remove the source was on its way.
        self.lost_after_move: list[Data] = []
        self.starts_with_data = 0
        #: For the keys of unnamed data: the host and the name of the volume on which a task has last started.
        self.homes: dict[str, tuple[Host, str]] = {}
        #: The keys of unnamed data that the next task need not get, as its host could not take the task.
        self.may_start_empty: set[str] = set()
        #: The unnamed data that replicas have started without, each with its host and its volume's name.
        self.left_data: list[tuple[Host, str, Data]] = []
        #: Returns whether a user has drained or paused a host.
        self.is_closed: Callable[[Host], bool] = lambda _host: False
        self._is_promoting = False
        self._is_removing = False
        #: The key of each write's volume.
        self._written: list[str] = [""]
        #: By a write, those that its task has made to its other volumes at the same moment.
        self._companions: dict[int, set[int]] = {}

    def key_of(self, data: Data) -> str:
        """Returns the key of the volume to which this data was written, or an empty string for empty data."""
        return self._written[max(data, default=0)]

    def other_data(self, name: str) -> Data:
        """Returns new data that stands for somebody else's write to another volume of this name."""
        self._written.append(self.keys.get(name, name))
        return (len(self._written) - 1,)

    def is_of_present_volume(self, data: Data) -> bool:
        """Returns whether data began with the same write as the data that tasks may find now. The data of a
        removed volume does not, once a task has started on the new volume.
        """
        expected = self.expected.get(self.key_of(data))
        if expected is None or expected.is_given_up:
            return True
        return any(each[:1] == data[:1] for each in (expected.current, *expected.asked))

    def is_kept_copy(self, name: str, data: Data) -> bool:
        """Returns whether a volume has an application's data under a name that no task has mounted."""
        return name not in self.keys and self.key_of(data) not in ("", name)

    def is_torn(self, first: Data, second: Data) -> bool:
        """Returns whether two volumes' data are of different moments: one has a write whose simultaneous write to
        the other is missing.
        """
        return any(self._unmatched(first, second)) or any(self._unmatched(second, first))

    def _unmatched(self, data: Data, other: Data) -> Iterator[tuple[int, int]]:
        """Yields (write, companion) for each write in ``data`` whose simultaneous write is missing in ``other``.
        Empty data cannot be traced to a volume, so that case is left to ``Expected``.
        """
        key = self.key_of(other)
        for write in data:
            lacking = self._companions.get(write, set()).difference(other)
            yield from ((write, each) for each in lacking if self._written[each] == key)

    def accept_disks(self) -> None:
        """Accepts the combinations of data that the hosts have now as consistent, as after the restore of a single
        volume.
        """
        for host in self.hosts:
            for first, second in itertools.permutations(host.volumes.values(), 2):
                for write, companion in list(self._unmatched(first.data, second.data)):
                    self._companions[write].discard(companion)

    def check_moments(self, names: Collection[str]) -> None:
        """Records a violation for each container whose volumes among ``names`` have data of different moments.
        Call it after a recovery whose plan did not warn of that.
        """
        for host in (host for host in self.hosts if host.is_up):
            for container in host.containers.values():
                own = {n: host.volumes[n].data for n in container.volumes.values() if n in names}
                if any(itertools.starmap(self.is_torn, itertools.combinations(own.values(), 2))):
                    self.violations.append(f"{container.task.service_name} has data of different moments: {own}")

    def expected_in(self, name: str) -> Expected:
        return self.expected[self.keys.get(name, name)]

    @contextmanager
    def removing(self, named: list[Data]) -> Iterator[None]:
        """Allows the ``named`` data to be deleted from now on. Wrap it around the command that removes this data
        by name.
        """
        self._removed.update(named)
        self._is_removing = True
        yield
        self._is_removing = False

    def got_back(self, name: str, data: Data) -> None:
        """Notes that a command has given a removed volume this data again, so that tasks have to find it."""
        self.expected[self.keys.get(name, name)] = Expected(data)
        self._removed = {each for each in self._removed if not includes(each, data)}

    @contextmanager
    def promoting(self) -> Iterator[None]:
        """Wraps a failover, and allows tasks to find any data that standbys have during it."""
        self._is_promoting = True
        self._ask_for_standbys()
        yield
        self._ask_for_standbys()
        self._is_promoting = False

    def _ask_for_standbys(self) -> None:
        for host in self.hosts if self._is_promoting else ():
            copies = [(each.name, each.data) for each in host.standbys.values() if each.data is not None]
            copies += [(name, each.data) for name, each in host.volumes.items() if each.epoch]
            for name, data in copies:
                self.expected_in(name).asked.add(data)

    def started(self, host: Host, container: Container) -> None:
        self._ask_for_standbys()
        for other in host.containers.values():
            shared = database_volumes(container) & database_volumes(other)
            if shared and other.is_running and other is not container:
                names = f"{container.task.service_name} and {other.task.service_name}"
                self.violations.append(f"two databases write to {shared} on {host.name}: {names}")
        for key, name in container.volumes.items():
            self.keys[name] = key
            if container.has_unnamed_data:
                self._follow_unnamed(host, key, name)
            if self._is_right(host, container, key):
                self.expected[key].current = host.volumes[name].data
                self.starts_with_data += bool(host.volumes[name].data)

    def note_absent_homes(self) -> None:
        """Allows the replicas whose hosts cannot take tasks now to start without their unnamed data."""
        self.may_start_empty |= {key for key, (h, _) in self.homes.items() if not h.is_up or self.is_closed(h)}

    def _follow_unnamed(self, host: Host, key: str, name: str) -> None:
        """Notes that a task starts on a volume with unnamed data, and what it may leave behind by that."""
        self.note_absent_homes()
        if key in self.may_start_empty and self.homes[key] != (host, name):
            if self.expected[key].current:
                self.left_data.append((*self.homes[key], self.expected[key].current))
            self.expected[key] = Expected()
        self.homes[key] = host, name
        self.may_start_empty.discard(key)

    def stopping(self, host: Host, container: Container) -> None:
        """Makes a stopping container's last write, as an application flushes its data. Skips volumes that are
        empty or outdated, as on a host that was cut off.
        """
        data = {key: host.volumes[name].data for key, name in container.volumes.items()}
        self._write(
            host, container, [key for key in data if data[key] and data[key] == self.expected[key].current]
        )

    def write(self, host: Host, container: Container) -> None:
        """Makes a running container write to each of its volumes that has allowed data, and records a violation
        for the other volumes.
        """
        self._write(host, container, [key for key in container.volumes if self._is_right(host, container, key)])

    def _write(self, host: Host, container: Container, keys: list[str]) -> None:
        writes = range(len(self._written), len(self._written) + len(keys))
        for key, write in zip(keys, writes, strict=True):
            directory = host.volumes[name := container.volumes[key]]
            self.expected[key].current = directory.data = (*directory.data, write)
            self._written.append(key)
            self._companions[write] = set(writes) - {write}
            if key != name:
                container.written[key.partition(":")[2]] = name

    def _is_right(self, host: Host, container: Container, key: str) -> bool:
        data, expected = host.volumes[container.volumes[key]].data, self.expected[key]
        if not expected.allows(data):
            task = container.task
            self.violations.append(
                f"{task.service_name}.{task.slot} runs on {host.name} with {data} in {key}: {expected}"
            )
        return expected.allows(data)

    def deleted(self, host: Host, data: Data, is_backup: bool) -> None:
        """Records a violation if a host has deleted the last copy of data that no command has removed. Retention
        may delete a backup if there is a newer backup, or if its data has been replaced.
        """
        if self._is_removing and any(includes(data, named) for named in self._removed if named):
            self._removed.add(data)  # the application has flushed it when it was stopped
        copies = (
            copy for each in self.hosts for copy in (each.backups().values() if is_backup else each.copies())
        )
        excused = itertools.chain(self._removed, self.lost_unnoticed if is_backup else self.lost_after_move)
        if not data or any(includes(other, data) for other in itertools.chain(copies, excused)):
            return
        if not is_backup or (data not in self.expired and any(e.needs(data) for e in self.expected.values())):
            self.violations.append(f"{host.name} has deleted the last copy of {data}")
