"""Brings a lab up: creates or starts whatever is missing."""

import shutil
import sys
import time
from collections.abc import Container, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from pathlib import Path

from . import daemon, disk, engine, image, mounts, network, programs, state
from .errors import LabError
from .names import Lab, LabHost
from .processes import clean_environment

_PROGRAMS = ("ip", "nsenter", "unshare", "findmnt", "iptables", "containerd", "dockerd", "docker", "busybox")


def up(
    lab: Lab,
    count: int,
    *,
    engines_only: bool,
    folders: Mapping[programs.Program, Sequence[Path | None]],
    containerd_store: Container[str] = (),
    stock: Container[str] = (),
    disks: bool = False,
) -> None:
    """Makes the lab with ``count`` hosts, or completes it. Called with it locked.

    A larger lab is never made smaller.

    New hosts take their programs from ``folders``, in turn. ``containerd_store`` and ``stock`` name the hosts that
    get these options of ``lab up``, if they are new.
    """
    _require_programs()
    started = time.monotonic()
    count = max(count, state.host_count(lab))
    state.claim(lab, count)
    hosts = lab.hosts(count)
    mounts.share(lab.datadir)
    network.ensure_switch(lab)
    for position, host in enumerate(host for host in hosts if not host.folder.exists()):
        host.folder.mkdir()
        if host.name in stock:
            host.stock_flag.touch()
        if host.name in containerd_store:
            host.containerd_store_flag.touch()
        if disks:
            host.disk_image.touch()
        for program, found in folders.items():
            programs.assign(host, program, found[position % len(found)])
    for host in hosts:
        host.run_dir.mkdir(parents=True, exist_ok=True)
        disk.ensure_mounted(host)
        network.ensure_host(host)
        mounts.ensure_namespace(host)
    archive = image.build(lab)
    failures: list[LabError] = []
    with ThreadPoolExecutor(max_workers=8) as pool:
        results = [pool.submit(_host_up, host, archive, engines_only) for host in hosts]
        for result in results:
            try:
                result.result()
            except LabError as exc:
                failures.append(exc)
    network.bridge_filter_off(lab)
    for failure in failures[:-1]:
        print(f"lab: {failure}\n{failure.details}", file=sys.stderr)
    if failures:
        raise failures[-1]
    _say(f"lab {lab.prefix!r}: {count} hosts ready ({time.monotonic() - started:.1f} s)")


def _host_up(host: LabHost, archive: Path, engines_only: bool) -> None:
    begun = time.monotonic()
    if engine.ensure_engine(host):
        _say(f"{host.name}: engine ready ({time.monotonic() - begun:.1f} s)")
    image.ensure(host, archive)
    if not engines_only and daemon.ensure_daemon(host):
        _say(f"{host.name}: daemon ready ({time.monotonic() - begun:.1f} s)")


def _say(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def _require_programs() -> None:
    path = clean_environment()["PATH"]
    missing = [name for name in _PROGRAMS if shutil.which(name, path=path) is None]
    if missing:
        raise LabError(f"not installed: {', '.join(missing)}; run 'deploy/setup.sh demo'")
