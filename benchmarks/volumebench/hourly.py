"""The hourly backup of a photo library in a plain volume, for several numbers of files."""

import math
import re
import shutil
from itertools import pairwise
from typing import NamedTuple

from lab.names import lab_of
from storebench.figures import log, timed

from volumebench.figure import Figure
from volumebench.library import Library
from volumebench.memory import peak_mib, reset_peak
from volumebench.restic import PEER
from volumebench.rig import MIB, PLAIN, Rig, repeating

_NEW_SHARE = 0.01
_DISK_INTERVAL_S = 0.02
#: Stands for a database beside the photos. A volume that does not change is copied without a pause.
_BUSY_WRITER = "while sleep 0.05; do echo $RANDOM > /data/busy; done"
_PAUSE_IN_LOG = re.compile(r'"seconds": ([0-9.]+).*"the writers of a volume were paused"')


class _Cost(NamedTuple):
    """What one backup took. The memory is that of the daemon on the volume's host."""

    took_s: float
    temporary_mib: float
    pause_s: float
    peak_mib: float


def bench_hourly(rig: Rig) -> list[Figure]:
    """Measures the backups of each library, and how their costs grow from one library to the next."""
    figures, costs = [], {}
    with rig.without_other_backups():
        for library in rig.libraries:
            measured, costs[library] = _measure(rig, library)
            figures += measured
    growth = [
        Figure(
            f"growth to {large.count:,} files: {what}",
            [getattr(cost, field) for cost in costs[large]],
            f"{small.count:,} files",
            # A pause below the log's resolution is 0, which has no ratio.
            [max(getattr(cost, field), 0.01) for cost in costs[small]],
        )
        for small, large in pairwise(rig.libraries)
        for field, what in (
            ("took_s", "time, s"),
            ("temporary_mib", "temporary space, MiB"),
            ("pause_s", "pause, s"),
            ("peak_mib", "daemon's memory, MiB"),
        )
    ]
    return [*figures, *growth]


def _measure(rig: Rig, library: Library) -> tuple[list[Figure], list[_Cost]]:
    """Makes the first backup of a library, and one more in each round. Returns the figures, and the costs of the
    rounds.
    """
    name = f"photos{library.count}"
    host = rig.start(name, PLAIN, 0, "busybox:latest", "sh", "-c", _BUSY_WRITER).node
    hourly, changed_mib, restic_s = [], [], []
    with library.lent_to(rig.directory(name)):
        first = _back_up(rig, name, host)
        for _ in range(rig.repeat):
            changed_mib.append(library.add(max(round(library.count * _NEW_SHARE), 1)) / MIB)
            hourly.append(_back_up(rig, name, host))
            restic_s.append(library.restic_backup_s())

    label, size_mib = f"{library.count:,} files:", changed_mib[0] / _NEW_SHARE
    temporary_mib = [cost.temporary_mib for cost in hourly]
    extra_mib = [cost.peak_mib - rig.idle_mib[host] for cost in hourly]
    return [
        Figure(f"{label} first backup (once), s", [first.took_s], PEER, [library.restic_first_s]),
        Figure(f"{label} first backup's temporary space, MiB", [first.temporary_mib], "the files", [size_mib]),
        Figure(f"{label} hourly backup, s", [cost.took_s for cost in hourly], PEER, restic_s, "<= 2.5"),
        Figure(f"{label} temporary space, MiB", temporary_mib, "changed", changed_mib, "<= 1.5"),
        Figure(f"{label} pause, s", [cost.pause_s for cost in hourly], aim="<= 2"),
        Figure(f"{label} daemon's memory above idle, MiB", extra_mib, aim="<= 100"),
    ], hourly


def _back_up(rig: Rig, volume: str, host: str) -> _Cost:
    """Backs up a volume by hand, as a default backup would give up at its limit of the pause.

    The temporary space is how much fuller the machine's disk was during the backup than after it. The pause is
    NaN if the daemon has logged none.
    """
    lab, pid = rig.cluster.lab, rig.cluster.processes(host)["pyswarmd"]
    daemon_log = lab_of(lab.prefix).host(int(host.removeprefix("h"))).log("pyswarmd")
    logged_bytes = daemon_log.stat().st_size
    used_bytes: list[int] = []
    reset_peak(pid)
    with repeating(lambda: used_bytes.append(shutil.disk_usage(lab.datadir).used), _DISK_INTERVAL_S):
        took_s = timed(lambda: rig.pyswarm("volume", "backup", "--max-pause", "10m", volume))
    temporary_bytes = max(used_bytes) - shutil.disk_usage(lab.datadir).used
    pauses_s = _PAUSE_IN_LOG.findall(daemon_log.read_bytes()[logged_bytes:].decode())
    pause_s = sum(map(float, pauses_s)) if pauses_s else math.nan
    cost = _Cost(took_s, temporary_bytes / MIB, pause_s, peak_mib(pid))
    log(f"{volume}: {cost}")
    return cost
