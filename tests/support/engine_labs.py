"""Clusters whose hosts have different releases of Docker Engine."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pytest

from support.cluster import Cluster
from support.env import require_binary, require_root
from support.lab import Lab, LabFailure


def start_hosts(lab: Lab, engines: Sequence[str]) -> None:
    """Gives the lab a host for each of ``engines``. If an engine cannot be downloaded, the test is skipped,
    or fails in CI.
    """
    try:
        lab.verb("up", str(len(engines)), "--engine", ",".join(engines), timeout_s=400)
    except LabFailure as exc:
        if re.search("Debian (release|archive)", str(exc)) and not os.environ.get("CI"):
            pytest.skip(f"needs engines of other Debian releases: {exc}")
        raise


@contextmanager
def with_engines(prefix: str, engines: Sequence[str], *init_options: str) -> Iterator[Cluster]:
    """Yields a cluster with a host for each of ``engines``, of which the first is the manager. ``init_options``
    are options of ``swarm init``.
    """
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "curl")
    with Lab(prefix) as lab:
        lab.down()
        start_hosts(lab, engines)
        cluster = Cluster(lab, hosts=len(engines), managers=1)
        cluster.form(*init_options)
        yield cluster
