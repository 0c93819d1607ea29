"""Measures the private memory of a host's processes, without its containers."""

import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

from support.cluster import Cluster

from servicebench.accounts import kind_of


def private_mib(cluster: Cluster, host: str) -> dict[str, float]:
    """Returns ``Pss_Anon`` by kind of process."""
    namespace = Path(f"/run/netns/{cluster.lab.prefix}-{host}").stat().st_ino
    used: Counter[str] = Counter()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended
            if (process / "ns/net").stat().st_ino != namespace:
                continue
            kind = kind_of(int(process.name))
            found = re.search(r"Pss_Anon:\s+(\d+)", (process / "smaps_rollup").read_text())
            if found and kind != "containers":  # as which the lab's own `sleep` counts
                used[kind] += int(found[1])
    return {kind: round(kib / 1024, 1) for kind, kib in used.most_common()}
