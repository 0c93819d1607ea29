"""Records what the engine was given for a container, and what the container's process sees.

The result has every setting, not only those that a Compose file names, so that a setting which only one of the two
programs adds is a difference too.
"""

import json
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from pyswarm.overlay.linux.netns import entered
from support.before_after.containers import Container

#: Facts about one service, by names such as ``engine Memory`` or ``file /run/secrets/token``.
Facts = dict[str, str]

#: Fields of ``Config`` and ``HostConfig`` that the two programs fill differently to the same effect, each with the
#: facts that show the effect.
_SEEN_OTHERWISE = {
    "AttachStdin": "process stdin", "AttachStdout": "process stdin", "AttachStderr": "process stdin",
    "Binds": "mount", "Mounts": "mount", "Tmpfs": "mount", "Volumes": "mount",
    "CapAdd": "process CapBnd", "CapDrop": "process CapBnd",
    "CpuPeriod": "cpus", "CpuQuota": "cpus", "NanoCpus": "cpus",
    "Dns": "name", "ExtraHosts": "hosts", "NetworkMode": "networks",
    "Env": "variable", "Hostname": "hostname", "Image": "image", "Labels": "label",
    "ExposedPorts": "port", "PortBindings": "port",
    "MacAddress": "name", "RestartPolicy": "starts in all",
}  # fmt: skip
_STATUS_FIELDS = ("Uid", "Gid", "Groups", "Umask", "CapBnd", "CapEff", "NoNewPrivs", "Seccomp")
#: The files with a container's limits, in cgroup v1 and v2.
_CGROUP_FILES = re.compile(
    r"memory\.(limit_in_bytes|soft_limit_in_bytes|memsw\.limit_in_bytes|swappiness|max|low|swap\.max)"
    r"|cpu\.(shares|weight)|cpuset\.cpus|pids\.max|blkio\.throttle\.\w+_device|io\.max|devices\.list"
)
#: The labels by which the two programs recognize their own objects.
_OWN_LABELS = ("com.docker.compose.", "com.docker.stack.", "com.docker.swarm.", "pyswarm.", "com.pyswarm.")
#: The directories and files whose owners, modes and contents are recorded, beside all mount points.
_WATCHED = ("run/secrets/**/*", "etc/app", "etc/app/*", "etc/*.conf", "etc/only-uid", "from_*", "built", "dev/*")
_NOT_WATCHED = ("/", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf")
_DEFAULT_STOP_TIMEOUT_S = 10
_DEFAULT_CPU_PERIOD_US = 100_000


def settings_of(container: Container) -> Facts:
    """Returns the facts about a running container."""
    process = Path(f"/proc/{container.inspected['State']['Pid']}")
    return {
        **dict(_given_to_engine(container.inspected)),
        **dict(_process(process, container)),
        **dict(_limits(process)),
        **dict(_files(process, container)),
        **dict(_network(process, container)),
    }


def users_labels(labels: dict[str, str] | None) -> dict[str, str]:
    """Returns the labels without those that Docker Compose or the swarm has added."""
    return {name: value for name, value in sorted((labels or {}).items()) if not name.startswith(_OWN_LABELS)}


def _given_to_engine(inspected: dict[str, Any]) -> Iterator[tuple[str, str]]:
    given = {"StopTimeout": _DEFAULT_STOP_TIMEOUT_S, **inspected["Config"], **inspected["HostConfig"]}
    given["SecurityOpt"] = [re.sub("[:=]true$", "", option) for option in given["SecurityOpt"] or ()]
    given["Ulimits"] = sorted(given["Ulimits"] or (), key=str)
    given["MaskedPaths"] = sorted(given["MaskedPaths"] or ())
    given |= {f"Healthcheck.{field}": value for field, value in (given.pop("Healthcheck", None) or {}).items()}
    for field, value in given.items():
        if value and field not in _SEEN_OTHERWISE:
            yield f"engine {field}", re.sub("/dev/loop[0-9]+", "the disk", json.dumps(value, sort_keys=True))
    for name, value in users_labels(given["Labels"]).items():
        yield f"label {name}", value
    period_us = given["CpuPeriod"] or _DEFAULT_CPU_PERIOD_US
    yield "cpus", f"{given['NanoCpus'] / 1e9 or max(given['CpuQuota'], 0) / period_us:g}"
    yield "cpu period", str(period_us)


def _process(process: Path, container: Container) -> Iterator[tuple[str, str]]:
    yield "process command", repr([container.inspected["Path"], *container.inspected["Args"]])
    yield "process name", (process / "comm").read_text().strip()
    yield "process stdin", re.sub(r"[:/]\[?[0-9]+\]?$", "", os.readlink(process / "fd/0"))
    yield "process oom_score_adj", (process / "oom_score_adj").read_text().strip()
    for line in (process / "status").read_text().splitlines():
        field, _, value = line.partition(":")
        if field in _STATUS_FIELDS:
            yield f"process {field}", " ".join(value.split())
    for line in (process / "limits").read_text().splitlines()[1:]:
        name, soft, hard = re.split(r"\s{2,}", line)[:3]
        yield f"ulimit {name}", f"{soft} {hard}"
    short_id = container.inspected["Id"][:12]
    for text in filter(None, (process / "environ").read_text().split("\0")):
        name, _, value = text.partition("=")
        yield f"variable {name}", value.replace(short_id, "an ID")
    yield "hostname", container.path("/etc/hostname").read_text().strip().replace(short_id, "an ID")


def _limits(process: Path) -> Iterator[tuple[str, str]]:
    for line in (process / "cgroup").read_text().splitlines():
        _, controllers, group = line.split(":", 2)
        for file in Path("/sys/fs/cgroup", controllers, group.lstrip("/")).glob("*"):
            if _CGROUP_FILES.fullmatch(file.name):
                yield f"cgroup {file.name}", ", ".join(sorted(file.read_text().splitlines()))


def _files(process: Path, container: Container) -> Iterator[tuple[str, str]]:
    root = container.path("/")
    paths = {f"/{path.relative_to(root)}" for pattern in _WATCHED for path in root.glob(pattern)}
    if container.inspected["HostConfig"]["Privileged"]:
        paths = {path for path in paths if not path.startswith("/dev/")}  # The machine's devices come and go.
    for line in (process / "mountinfo").read_text().splitlines():
        fields = line.split()
        target, flags, kind = fields[4], fields[5].split(","), fields[fields.index("-") + 1]
        if target.startswith(("/sys/", "/proc/")):
            continue
        text = ",".join(flag for flag in flags if flag in ("ro", "rw", "noexec", "nosuid", "nodev"))
        if container.path(target).is_dir():
            usage = os.statvfs(container.path(target))
            text += f" tmpfs of {usage.f_blocks * usage.f_frsize}" if kind == "tmpfs" else ""
        else:
            text = flags[0]
        yield f"mount {target}", text
        paths.add(target)
    for path in paths.difference(_NOT_WATCHED):
        status = container.path(path).lstat()
        yield f"file {path}", f"{status.st_uid}:{status.st_gid} {stat.filemode(status.st_mode)}"
        if stat.S_ISREG(status.st_mode) and not path.endswith("-init"):
            yield f"content {path}", container.path(path).read_text()


def _network(process: Path, container: Container) -> Iterator[tuple[str, str]]:
    own = {endpoint["IPAddress"] for endpoint in container.inspected["NetworkSettings"]["Networks"].values()}
    addresses: dict[str, set[str]] = {}
    for line in container.path("/etc/hosts").read_text().splitlines():
        address, *names = line.split()
        for name in set(names) - {container.inspected["Id"][:12]}:
            addresses.setdefault(name, set()).add("its own address" if address in own else address)
    for name, found in addresses.items():
        yield f"hosts {name}", ", ".join(sorted(found))
    for line in container.path("/etc/resolv.conf").read_text().splitlines():
        if line.startswith(("search ", "options ")):
            yield f"resolver {line.split()[0]}", line.partition(" ")[2]
    routes = [line.split()[1] for line in (process / "net/route").read_text().splitlines()]
    yield "default route", "yes" if "00000000" in routes else "no"
    names = [name for name in container.inspected["HostConfig"].get("Sysctls") or () if name.startswith("net.")]
    with entered(container.netns):
        sysctls = {name: Path("/proc/sys", name.replace(".", "/")).read_text().strip() for name in names}
        logs_martians = any(
            path.read_text() == "1\n" for path in Path("/proc/sys/net/ipv4/conf").glob("eth*/log_m*")
        )
    for name, value in sysctls.items():
        yield f"sysctl {name}", value
    yield "has eth7", "yes" if " eth7:" in (process / "net/dev").read_text() else "no"
    yield "logs martians", "yes" if logs_martians else "no"
