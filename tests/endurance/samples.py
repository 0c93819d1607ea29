"""Measures what the hosts of a lab use: memory, threads, files, disk, and objects of the engine and the kernel."""

import http.client
import json
import os
import re
import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from endurance.growth import Sample
from lab import api
from lab.names import LabHost, lab_of
from lab.processes import in_host, recorded_pid
from support.cluster import Cluster

from pyswarm.agent.agent import SAVED_LOGS

Figures = Iterator[tuple[str, float]]

MIB = 1 << 20
PROGRAMS = ("pyswarmd", "gateway", "manager", "etcd", "dockerd", "containerd")
#: What a busy host, or a process that ends meanwhile, makes of a measurement. The sample then lacks its figures.
_MISSED = (OSError, http.client.HTTPException, AssertionError, subprocess.TimeoutExpired)


def take(cluster: Cluster, temporary: Path, dashboard_pid: int) -> Sample:
    """Measures everything once. ``temporary`` is the TMPDIR of all hosts."""
    sample: dict[str, dict[str, float]] = defaultdict(dict)

    def add(where: str, *sources: Figures) -> None:
        for source in sources:
            with suppress(*_MISSED):
                for figure, value in source:
                    sample[figure][where] = round(value, 2)

    leader = cluster.leader()
    for host in _hosts(cluster):
        add(host.name, _processes(host, is_leader=host.name == leader))
        add(host.name, _directories(host), _saved_logs(host), _logs(host), _engine(host), _mounts(host))
        add(host.name, _network(cluster, host.name), _metrics(cluster, host.name))
    add("h1", _stored(cluster), _left_by_schedules(cluster), _timeline(cluster), _etcd(cluster))
    add("h1", _usage("dashboard", [dashboard_pid]))
    add("all hosts", iter([("temporary files", len(list(temporary.rglob("*"))))]))
    return sample


def pids(cluster: Cluster) -> dict[str, int | None]:
    """The processes that have to last, as a restart would hide their leaks. A gateway that is not used ends."""
    return {
        f"{name} on {host.name}": recorded_pid(host, name)
        for host in _hosts(cluster)
        for name in PROGRAMS
        if name != "gateway" or host.name == cluster.ask
    }


def _hosts(cluster: Cluster) -> list[LabHost]:
    return lab_of(cluster.lab.prefix).hosts(len(cluster.hosts))


def _processes(host: LabHost, *, is_leader: bool) -> Figures:
    names = {recorded_pid(host, name): name for name in PROGRAMS}
    if is_leader:
        # It has more connections and memory, so an election would look like growth.
        names[recorded_pid(host, "manager")] = "leading manager"
    groups = defaultdict(list)
    for pid in (int(entry) for entry in os.listdir("/proc") if entry.isdigit()):
        if in_host(pid, host):
            with suppress(OSError):
                groups[names.get(pid) or _kind(Path(f"/proc/{pid}/cmdline").read_text())].append(pid)
    yield "processes", sum(map(len, groups.values()))
    for name, members in sorted(groups.items()):
        if name:
            yield from _usage(name, members)


def _kind(command: str) -> str:
    """The name of a lasting process without a pid file; empty for clients, shims and other programs."""
    if (program := Path(command.partition("\0")[0]).name) in ("haproxy", "wireguard-go"):
        return program
    return "helpers" if re.search(r"holder|socketkeeper|supervisor|forwarder", command) else ""


def _usage(name: str, members: list[int]) -> Figures:
    total: Counter[str] = Counter()
    for process in (Path(f"/proc/{pid}") for pid in members):
        with suppress(FileNotFoundError, ProcessLookupError):
            found = re.findall(r"^(?:Pss_Anon|SwapPss):\s+(\d+)", (process / "smaps_rollup").read_text(), re.M)
            total["memory, MiB"] += sum(map(int, found)) / 1024
            total["threads"] += len(os.listdir(process / "task"))
            total["open files"] += len(os.listdir(process / "fd"))
    for what, value in total.items():
        yield f"{name} {what}", value


def _directories(host: LabHost) -> Figures:
    data = host.data_dir
    for directory in sorted(path for path in (*data.glob("*"), *data.glob("manager/*")) if path.is_dir()):
        # The ballast grows to a fixed size in the first 16 minutes.
        if directory not in (data / "manager", data / "manager/.ballast"):
            yield from _size(f"data/{directory.relative_to(data)}", directory)
    for directory in sorted(path for path in host.folder.glob("pyswarm-volumes/*") if path.is_dir()):
        yield from _size(f"volumes/{directory.name}", directory)
    yield from _size("run directory", host.run_dir)
    yield "engine's directory, MiB", _du(host.folder / "engine", "--block-size=1") / MIB


def _saved_logs(host: LabHost) -> Figures:
    directory, now_s = host.data_dir / "agent" / SAVED_LOGS, time.time()
    yield from _size("saved logs", directory)
    ages_s = (now_s - path.stat().st_mtime for path in directory.glob("*"))
    yield "age of the oldest saved log, s", max(ages_s, default=0)


def _size(name: str, directory: Path) -> Figures:
    yield f"{name}, MiB", _du(directory, "--block-size=1") / MIB
    # restic sorts its packs into up to 256 directories, which stay when they are empty.
    pack_directories = list(directory.glob("**/data/[0-9a-f][0-9a-f]")) if name == "volumes/backups" else []
    yield f"{name} files", _du(directory, "--inodes") - len(pack_directories)


def _du(directory: Path, unit: str) -> int:
    # du fails for files that vanish meanwhile, but still prints the sum.
    argv = ["du", "--summarize", "--one-file-system", unit, directory]
    return int(subprocess.run(argv, capture_output=True, text=True, check=False).stdout.partition("\t")[0] or 0)


def _logs(host: LabHost) -> Figures:
    for name, files in (
        ("pyswarmd", [host.log("pyswarmd")]),
        ("dockerd", [host.log("dockerd")]),
        ("etcd", host.data_dir.glob("etcd/etcd.log*")),
        ("containers", host.folder.glob("engine/containers/*/**/*.log*")),
    ):
        yield f"log of {name}, MiB", sum(file.stat().st_size for file in files) / MIB


def _engine(host: LabHost) -> Figures:
    for figure, path in (
        ("containers", "/containers/json?all=1"),
        ("images", "/images/json?all=1"),
        ("networks", "/networks"),
        ("volumes", "/volumes"),
    ):
        status, listed = api.request(str(host.engine_socket), "GET", path)
        if status == http.client.OK:
            yield figure, len((listed["Volumes"] or []) if figure == "volumes" else listed)


def _mounts(host: LabHost) -> Figures:
    def count(lines: list[str]) -> int:
        return sum(f"{host.folder}/" in line or f"{host.run_dir}/" in line for line in lines)

    yield "mounts", count(Path("/proc/self/mountinfo").read_text().splitlines())
    yield "loop devices", count([file.read_text() for file in Path("/sys/block").glob("loop*/loop/backing_file")])


def _network(cluster: Cluster, host: str) -> Figures:
    def output(*argv: str) -> str:
        return cluster.lab.sh(host, *argv).stdout

    objects = json.loads(output("nft", "--json", "list", "ruleset"))["nftables"]
    yield "nftables rules", sum("rule" in each for each in objects)
    yield "nftables chains and sets", sum(bool({"chain", "set", "map"} & each.keys()) for each in objects)
    yield "nftables elements", sum(len(body.get("elem", ())) for each in objects for body in each.values())
    yield "iptables rules", output("iptables-save").count("\n-A ")
    yield "network devices", output("ip", "-oneline", "link").count("\n")
    yield "routes", output("ip", "-oneline", "route", "show", "table", "all").count("\n")
    yield "forwarding entries", output("bridge", "fdb").count("\n")


def _metrics(cluster: Cluster, host: str) -> Figures:
    text = cluster.metrics(host)
    yield "metric series", len(re.findall(r"^\w", text, re.M))
    for kind, count in re.findall(r'^pyswarm_store_objects\{.*kind="([\w-]+)".*\} (\S+)', text, re.M):
        yield f"stored: {kind}s", float(count)
    for size_bytes in re.findall(r"^pyswarm_store_timeline_bytes (\S+)", text, re.M):
        yield "timeline, MiB", float(size_bytes) / MIB


def _timeline(cluster: Cluster) -> Figures:
    names = cluster.lab.sh("h1", "pyswarm", "timeline", "--format={{.Name}}").stdout.splitlines()
    yield "timeline lines of the crash loop", names.count("crashing")
    yield "timeline lines of the scheduled job", names.count("books_report")


def _stored(cluster: Cluster) -> Figures:
    """The kinds that have no metric."""
    for path in ("/secrets", "/configs", "/pyswarm/operations", "/pyswarm/domains"):
        status, listed = cluster.request("GET", path)
        if status == http.client.OK:
            yield f"stored: {path.rpartition('/')[2]}", len(listed)


def _left_by_schedules(cluster: Cluster) -> Figures:
    """A schedule adds one object a minute, which a sum of all objects would hide in its noise."""
    yield "tasks of the scheduled job", len(cluster.tasks("books_report"))
    backups = cluster.get("/pyswarm/backups")
    scheduled = [backup["Volume"] for backup in backups if backup["Scheduled"]]
    # The other volumes keep more scheduled backups than a run makes.
    yield "scheduled backups of the sized volume", scheduled.count("books_sized")
    yield "unscheduled backups", len(backups) - len(scheduled)


def _etcd(cluster: Cluster) -> Figures:
    status = json.loads(cluster.etcdctl("endpoint", "status", "--write-out=json"))[0]["Status"]
    yield "etcd database, MiB", status["dbSize"] / MIB
    listed = cluster.etcdctl("get", "", "--prefix", "--keys-only", "--limit=1", "--write-out=json")
    yield "etcd keys", json.loads(listed).get("count", 0)
