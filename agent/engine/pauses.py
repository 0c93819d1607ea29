"""Pauses the containers that write to volumes while the volumes are copied, as for a backup, so that the copy
shows them as they were at one moment.

The agent normally ends a pause. If the daemon dies, the helper process that made the pause (``pause_guard.py``)
ends it. If that process was killed too, the next daemon finds the file that lists the paused containers, and
unpauses them.
"""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Set
from contextlib import asynccontextmanager
from pathlib import Path
from typing import cast

from pyswarm.agent.engine import pause_guard
from pyswarm.agent.engine.client import EngineClient
from pyswarm.agent.engine.volumes import EngineVolumes
from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.system import strict_path
from pyswarm.common.text import abridged, one_line
from pyswarm.common.values.durations import go_duration
from pyswarm.common.volumes.names import is_path

_MAX_ERROR_CHARS = 200


class PauseTooShort(FailedPrecondition):
    """Copying a volume's data would keep the containers that write to it paused for longer than is allowed."""


class EnginePauses:
    """Pauses the containers that write to volumes while the volumes are copied.

    ``records`` is a directory with a file for each pause that has not ended. The IDs of the paused containers are
    in the set ``held`` for the duration of their pause. ``exec_starting`` is the lock that is held while the agent
    starts a command in a container.
    """

    def __init__(
        self,
        client: EngineClient,
        records: Path,
        held: set[str] | None = None,
        exec_starting: asyncio.Lock | None = None,
    ) -> None:
        self._client = client
        self._records = records
        self._held = set() if held is None else held
        self._exec_starting = exec_starting or asyncio.Lock()
        self._active: set[Path] = set()
        # Pauses run one at a time, because the end of one pause would also end another pause of the same
        # container.
        self._one_at_a_time = asyncio.Lock()

    async def writers(self, volumes: Set[str]) -> dict[str, bool]:
        """Returns the running containers that mount these volumes or host paths writably, as a mapping from the
        container's ID to whether it is paused. For a host path, a mount of a directory below or above it counts
        too, except for directories above it such as the host's root (``_reaches``).
        """
        async with self._client.call("container_list"):
            containers = await self._client.docker.containers.list()
        paths = list(filter(is_path, volumes))
        users = await EngineVolumes(self._client).mount_users() if paths else ()
        writers: dict[str, bool] = {}
        for user in users:
            writes_to_host = user.is_running and user.is_writable and is_path(user.source)
            if writes_to_host and any(_reaches(user.source, path) for path in paths):
                writers[user.container_id] = user.is_paused
        for container in containers:
            if any(mount.get("Name") in volumes and mount.get("RW") for mount in container["Mounts"] or ()):
                writers[container.id] = container["State"] == "paused"
        return writers

    @asynccontextmanager
    async def paused(self, volumes: Set[str], max_s: float) -> AsyncIterator[None]:
        """Keeps the containers that write to the volumes paused during the ``async with`` block. If it had to
        pause any container, the block is cancelled after ``max_s``.

        Raises PauseTooShort if the time does not suffice. Raises FailedPrecondition if pausing or unpausing fails,
        or if the writing containers at the end of the block are not the same as before, or not all paused. Writes
        by the host's own processes are not noticed.
        """
        size_hint = (
            "" if any(map(is_path, volumes)) else ", or give the volume a size, which makes pauses unnecessary"
        )
        too_long = PauseTooShort(
            f"the copy needs a longer pause than {go_duration(int(max_s * 10**9))}; allow a longer one{size_hint}",
            ErrorCause.SHORT_PAUSE,
        )
        names = abridged(sorted(volumes))
        async with self._one_at_a_time:
            before = await self.writers(volumes)
            # A container that a user has paused stays paused.
            running = [container for container, is_paused in before.items() if not is_paused]
            if running and not max_s:
                raise PauseTooShort(
                    f"a container writes to volume {names}, and no pause is allowed", ErrorCause.NO_PAUSE
                )
            try:
                async with self._guarded(running, max_s, too_long), asyncio.timeout(max_s if running else None):
                    yield
                    after = await self.writers(volumes)
            except TimeoutError as exc:
                raise too_long from exc
            if after != dict.fromkeys(before, True):
                raise FailedPrecondition(f"a container of volume {names} started or ended during the copy")

    @asynccontextmanager
    async def _guarded(self, containers: list[str], max_s: float, too_long: Exception) -> AsyncIterator[None]:
        """Runs the block while a helper process, which unpauses them even if the daemon dies, keeps the containers
        paused. Raises ``too_long`` if the helper ended the pause after ``max_s``, and FailedPrecondition if the
        helper failed.
        """
        if not containers:
            yield
            return
        record = self._records / new_id()
        self._records.mkdir(mode=0o700, parents=True, exist_ok=True)
        record.write_text("\n".join(containers))
        self._active.add(record)
        self._held.update(containers)
        try:
            # A command that is being started must run before the pause. Later commands see ``held``.
            async with self._exec_starting:
                guard = await self._start_guard(record, max_s)
            stdin, stdout = cast(asyncio.StreamWriter, guard.stdin), cast(asyncio.StreamReader, guard.stdout)
            try:
                if await stdout.readline():
                    yield
            finally:
                stdin.close()
                _, error = await guard.communicate()
        finally:
            self._active.discard(record)
            self._held.difference_update(containers)
            await self.end_abandoned()
        if guard.returncode == pause_guard.EXIT_TIMEOUT:
            raise too_long
        if guard.returncode:
            raise FailedPrecondition(one_line(error.decode(), _MAX_ERROR_CHARS) or "the pause was interrupted")

    async def end_abandoned(self) -> None:
        """Unpauses the containers of each pause whose file is still in ``records`` although this object no longer
        runs the pause. That happens if the helper process that had to unpause them (``pause_guard.py``) was killed
        or gave up.
        """
        for record in set(strict_path.children(self._records)) - self._active:
            await (await self._start_guard(record, 0)).communicate()

    async def _start_guard(self, record: Path, max_s: float) -> Process:
        argv = (sys.executable, "-I", "-S", pause_guard.__file__, self._client.url, str(record), str(max_s))
        return await asyncio.create_subprocess_exec(
            *argv, stdin=PIPE if max_s else DEVNULL, stdout=PIPE, stderr=PIPE, start_new_session=True
        )


def _reaches(mounted: str, path: str) -> bool:
    """Returns whether a container that mounts the host path ``mounted`` counts as writing to ``path``, because one
    path is within the other.

    A mount above ``path`` does not count if pyswarm would never treat it as an application's data
    (``why_left_out``), as with the host's root or a system directory: monitoring tools mount the root, and keep no
    data there.
    """
    return is_within(mounted, path) or (is_within(path, mounted) and not why_left_out(mounted))
