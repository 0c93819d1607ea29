"""What each applied key of a Compose file has to show in the comparison with Docker Compose.

The comparison checks all facts, but two runs would also agree if the project's keys showed in none of them. So
each key has a probe: a fact with the value that the key gives it.
"""

from typing import NamedTuple


class KeyProbe(NamedTuple):
    """A fact about a service, or about the project if ``service`` is empty, and its value."""

    service: str
    fact: str
    value: str
    #: A feature without which the key has no effect: ``new engine`` or ``cgroup v1``.
    needs: str = ""


def _table(prefix: str, **rows: tuple[str, ...] | list[tuple[str, ...]]) -> dict[str, list[KeyProbe]]:
    """Returns the probes of the keys below ``prefix``. Each key has one row of a probe's fields, or a list."""
    return {
        f"{prefix}{key}": [KeyProbe(*row) for row in (given if isinstance(given, list) else [given])]
        for key, given in rows.items()
    }


def _rate(field: str, rate: int) -> tuple[str, ...]:
    return ("long", f"engine BlkioDevice{field}", f'[{{"Path": "the disk", "Rate": {rate}}}]')


_SERVICE = "services.*."
_RATES = {
    "device_read_bps": _rate("ReadBps", 12 * 2**20),
    "device_write_bps": _rate("WriteBps", 2**20),
    "device_read_iops": _rate("ReadIOps", 120),
    "device_write_iops": _rate("WriteIOps", 30),
}
_DEVICE = (
    "long",
    "engine Devices",
    '[{"CgroupPermissions": "rw", "PathInContainer": "/dev/long", "PathOnHost": "/dev/zero"}]',
)
_SECRET = ("built-short", "file /run/secrets/renamed", "103:104 -r--r-----")
_CONFIG = ("built-short", "file /etc/app/app.conf", "105:106 -rwxr-x---")
_OPEN_FILES = ("long", "ulimit Max open files", "1000 3000")
_RAW = ("long", "variable RAW", '"$kept" # too')
_PORT = ("front", "port 18604/udp from h1 at h1", "front")
_BUILT = ("built", "content /built", "mapping dotenv 192.0.2.11 mirror 0 interfaces\n")

#: The probes in ``keys_project/compose.yaml``, by the path of the key. ``*`` stands for any name or list item.
PROBES: dict[str, list[KeyProbe]] = {
    **_table(
        "",
        name=("short", "networks", "keys_default"),
        include=[("scaled", "replicas", "2"), ("included", "variable INCLUDED", "own variables")],
    ),
    **_table(
        _SERVICE,
        cap_add=[("short", "process CapBnd", "00000000a20435fa"), ("long", "process CapBnd", "0000000000000400")],
        cap_drop=[("short", "process CapBnd", "00000000a20435fa"), ("long", "process CapBnd", "0000000000000400")],
        command=("short", "engine Cmd", '["exec sleep 9999", "two words", "$HOME"]'),
        cpu_period=("long", "cpus", "0.5"),
        cpu_quota=("long", "cpus", "0.5"),
        cpu_shares=("short", "engine CpuShares", "512"),
        cpus=("short", "cpus", "0.5"),
        cpuset=("short", "cgroup cpuset.cpus", "0"),
        dns=[(each, "name outside.example.test", "192.0.2.53") for each in ("front", "long")],
        dns_opt=("short", "resolver options", "ndots:2 use-vc"),
        dns_search=[
            ("short", "resolver search", "example.test"),
            ("long", "resolver search", "one.test two.test"),
        ],
        entrypoint=[("short", "engine Entrypoint", '["sh", "-c"]'), ("built-short", "process name", "sh")],
        environment=[
            ("short", "variable SPACED", "a b=c"),
            ("short", "variable FROM_DOTENV", "dotenv"),
            ("long", "variable NUMBER", "1.5"),
            ("long", "variable FIRST", "overridden"),
        ],
        extends=[("short", "variable INHERITED", "other file"), ("scaled", "variable INHERITED", "same file")],
        extra_hosts=[("short", "hosts six", "2001:db8::1"), ("long", "hosts twice", "192.0.2.10, 192.0.2.9")],
        group_add=("short", "process Groups", "2000 3000 65534"),
        hostname=[
            ("short", "hostname", "short.example.test"),
            ("front", "name front-host from front.1", "front.1"),
        ],
        image=("long", "image", "busybox:latest"),
        init=[("short", "process name", "docker-init"), ("unconfined", "process name", "sh")],
        ipc=[("short", "engine IpcMode", '"shareable"'), ("unconfined", "engine IpcMode", '"host"')],
        label_file=[("short", "label from-file", "yes"), ("long", "label from-file", "yes")],
        labels=[("short", "label empty", ""), ("long", "label number", "1")],
        mem_limit=("short", "engine Memory", str(64 * 2**20)),
        mem_reservation=("short", "engine MemoryReservation", str(16 * 2**20)),
        mem_swappiness=("short", "cgroup memory.swappiness", "10", "cgroup v1"),
        memswap_limit=[("short", "engine MemorySwap", str(96 * 2**20)), ("long", "engine MemorySwap", "-1")],
        oom_score_adj=("short", "process oom_score_adj", "300"),
        pid=("unconfined", "engine PidMode", '"host"'),
        pids_limit=[("short", "cgroup pids.max", "50"), ("unconfined", "cgroup pids.max", "max")],
        privileged=("unconfined", "mount /sys", "rw,nosuid,nodev,noexec", "new engine"),
        profiles=[("limited", "replicas", "1"), ("unchosen", "replicas", "0")],
        read_only=("limited", "mount /", "ro"),
        scale=[("scaled", "replicas", "2"), ("scaled-to-zero", "replicas", "0")],
        security_opt=[("short", "process NoNewPrivs", "1"), ("long", "process Seccomp", "0")],
        shm_size=[("short", "engine ShmSize", str(32 * 2**20)), ("long", "engine ShmSize", str(16 * 2**20))],
        stdin_open=("long", "engine OpenStdin", "true"),
        stop_grace_period=[
            ("after-started", "engine StopTimeout", "2"),
            ("after-started", "is given time to stop", "True"),
            ("after-started", "stop", "signal 15, exit code 137"),
        ],
        stop_signal=("after-job", "stop", "signal 10, exit code 7"),
        sysctls=[
            ("short", "sysctl net.core.somaxconn", "777"),
            ("long", "sysctl net.ipv4.tcp_keepalive_time", "77"),
        ],
        tmpfs=[
            ("short", "file /scratch", "0:0 drwxrwxrwt"),
            ("long", "file /owned", "65534:65534 drwxrwx--T"),
            ("long", "mount /owned", "rw,nosuid,nodev tmpfs of 2097152"),
        ],
        tty=("long", "process stdin", "/dev/pts"),
        user=[("short", "process Gid", "2000 2000 2000 2000"), ("long", "process Uid", "65534 65534 65534 65534")],
        working_dir=("short", "engine WorkingDir", '"/made/for/it"'),
    ),
    **_table(f"{_SERVICE}blkio_config.", **_RATES),
    **_table(
        f"{_SERVICE}build.",
        context=[_BUILT, ("built-short", "image", "keys-built-short:latest")],
        dockerfile=_BUILT,
        args=_BUILT,
        extra_hosts=_BUILT,
        network=_BUILT,
        target=_BUILT,
        labels=("built", "label built", "mapping"),
        tags=("built", "image", "keys-built:latest, keys-extra:1"),
    ),
    **_table(
        f"{_SERVICE}configs.*.",
        source=("short", "content /from_file", "public\n"),
        **dict.fromkeys(("target", "uid", "gid", "mode"), _CONFIG),
    ),
    **_table(
        f"{_SERVICE}secrets.*.",
        source=("short", "content /run/secrets/from_file", "public\n"),
        **dict.fromkeys(("target", "uid", "gid", "mode"), _SECRET),
    ),
    **_table(
        f"{_SERVICE}depends_on.*.",
        condition=[
            ("after-job", "starts", "once job has ended"),
            ("after-healthy", "starts", "once after-job is ready"),
            ("after-started", "starts", "once after-healthy has started"),
            ("restarts-once", "starts", "once after-healthy has started"),
            ("after-started", "stops before its dependency", "True"),
        ],
    ),
    **_table(
        f"{_SERVICE}deploy.",
        mode=[("middle", "replicas", "2"), ("corners", "replicas", "1")],
        replicas=("middle", "replicas", "2"),
    ),
    **_table(
        f"{_SERVICE}deploy.resources.limits.",
        cpus=("limited", "cpus", "0.25"),
        memory=("limited", "engine Memory", str(48 * 2**20)),
        pids=("limited", "cgroup pids.max", "40"),
    ),
    **_table(
        f"{_SERVICE}deploy.resources.reservations.",
        memory=("limited", "engine MemoryReservation", str(24 * 2**20)),
    ),
    **_table(
        f"{_SERVICE}deploy.restart_policy.",
        condition=[
            ("restarts-always", "starts in all", "3"),
            ("restarts-on-failure", "starts in all", "2"),
            ("restarts-never", "starts in all", "1"),
        ],
        max_attempts=("restarts-once", "starts in all", "2"),
    ),
    **_table(f"{_SERVICE}devices.*.", source=_DEVICE, target=_DEVICE, permissions=_DEVICE),
    **_table(
        f"{_SERVICE}env_file.*.",
        path=[("short", "variable QUOTED", "a\tb dotenv"), ("included", "variable FIRST", "from the file")],
        required=("long", "replicas", "1"),
        format=_RAW,
    ),
    **_table(
        f"{_SERVICE}healthcheck.",
        test=[
            ("after-job", "engine Healthcheck.Test", '["CMD", "test", "-e", "/tmp/ready"]'),
            ("after-healthy", "engine Healthcheck.Test", '["CMD-SHELL", "true"]'),
            ("turns-unhealthy", "engine Healthcheck.Test", '["CMD-SHELL", "test ! -e /tmp/ill"]'),
            ("unconfined", "engine Healthcheck.Test", '["NONE"]'),
        ],
        disable=("built-short", "engine Healthcheck.Test", '["NONE"]'),
        interval=("built", "engine Healthcheck.Interval", str(2 * 10**9)),
        timeout=("after-job", "engine Healthcheck.Timeout", str(50 * 10**9)),
        retries=("after-job", "engine Healthcheck.Retries", "4"),
        start_period=("after-job", "engine Healthcheck.StartPeriod", str(300 * 10**9)),
        start_interval=("after-job", "engine Healthcheck.StartInterval", str(10**9), "new engine"),
    ),
    **_table(
        f"{_SERVICE}logging.",
        driver=("short", "engine LogConfig", '{"Config": {"max-size": "1m"}, "Type": "local"}'),
        options=("long", "engine LogConfig", '{"Config": {"max-size": "2m"}, "Type": "json-file"}'),
    ),
    **_table(
        f"{_SERVICE}networks.*.",
        aliases=[
            ("front", "name api from front.1", "middle.1, middle.2"),
            ("middle", "name store from middle.1", "back.1"),
            ("front", "name store from front.1", "unknown"),
        ],
        ipv4_address=("back", "address", "172.30.91.1"),
        driver_opts=("back", "logs martians", "yes", "new engine"),
        interface_name=("back", "has eth7", "yes", "new engine"),
    ),
    **_table(
        f"{_SERVICE}ports.*.",
        mode=[_PORT, ("front", "port 18605/tcp from h1 at h1", "front")],
        protocol=[_PORT, ("front", "port 18601/udp from h1 at h1", "front")],
        published=[_PORT, ("front", "port 18603/tcp from h1 at its loopback", "front")],
        target=[_PORT, ("front", "port 18601/tcp from middle.1 at h1", "front")],
    ),
    **_table(f"{_SERVICE}ulimits.*.", soft=_OPEN_FILES, hard=_OPEN_FILES),
    **_table(
        "networks.*.",
        attachable=("", "network attachable", "True"),
        external=[
            ("front", "networks", "keys-shared, keys_default"),
            ("", "network keys-shared after down", "remains"),
        ],
        internal=("back", "default route", "no", "new engine"),
        labels=("", "network labels", "{'purpose': 'closed'}"),
        name=("back", "networks", "keys-closed"),
    ),
    **_table(
        "networks.*.ipam.config.*.",
        subnet=("", "network subnet", "172.30.91.0/24"),
        gateway=("", "network gateway", "172.30.91.254"),
        ip_range=("middle", "address range", "172.30.91.64/27"),
    ),
    **_table(
        "volumes.*.",
        driver=(
            "",
            "volume keys-configured driver",
            "local {'device': 'tmpfs', 'o': 'size=3m,uid=65534', 'type': 'tmpfs'}",
        ),
        driver_opts=("long", "mount /configured", "rw tmpfs of 3145728"),
        external=[
            ("short", "volume at /outside", "keys-outside"),
            ("", "volume keys-outside after down", "remains"),
        ],
        labels=("", "volume keys_plain labels", "{'purpose': 'plain'}"),
        name=("long", "volume at /configured", "keys-configured"),
    ),
    **_table(
        "secrets.*.",
        environment=("short", "content /run/secrets/from_variable", "dotenv"),
        file=("short", "file /run/secrets/from_file", "0:0 -r--r--r--"),
    ),
    **_table(
        "configs.*.",
        content=("short", "content /from_content", "name=dotenv\n"),
        environment=("long", "content /etc/variable.conf", "dotenv"),
        file=("short", "file /from_file", "0:0 -r--r--r--"),
    ),
}

_INLINE = ("inline", "content /built", "list 1500 2500 size=8192k\n")
_BUILDKIT = ("buildkit", "content /built", "public\nprivate\ndotenvagent\nhost network\n")
#: The probes in ``keys_project/builds/compose.yaml``.
BUILD_PROBES: dict[str, list[KeyProbe]] = {
    **_table(
        f"{_SERVICE}build.",
        **dict.fromkeys(("dockerfile_inline", "shm_size"), _INLINE),
        **dict.fromkeys(("additional_contexts", "entitlements", "ssh"), _BUILDKIT),
        no_cache=[("inline", "second build", "runs again"), ("pulled", "second build", "is cached")],
        no_cache_filter=("buildkit", "second build", "runs again"),
        platforms=("foreign", "architecture", "arm64"),
        pull=("pulled", "content /built", "newer\n"),
    ),
    **_table(f"{_SERVICE}build.secrets.*.", source=_BUILDKIT, target=_BUILDKIT),
    **_table(f"{_SERVICE}build.ulimits.*.", soft=_INLINE, hard=_INLINE),
}


def _reason(reason: str, prefix: str, keys: str) -> dict[str, str]:
    return {f"{prefix}{key}": reason for key in keys.split()}


#: The applied keys that the comparison cannot run, each with the reason. A key covers those below it.
NOT_COMPARED: dict[str, str] = {
    **_reason(
        "Docker Compose ignores the key, which is meant for a swarm",
        f"{_SERVICE}deploy.",
        "endpoint_mode labels placement rollback_config update_config restart_policy.delay restart_policy.window "
        "resources.reservations.cpus resources.reservations.generic_resources",
    ),
    **_reason("Docker Compose refuses the key", "secrets.*.", "external template_driver"),
    **_reason("Docker Compose refuses the key", "configs.*.", "external template_driver"),
    **_reason("Docker Compose makes no object that could have a name or labels", "secrets.*.", "labels name"),
    **_reason("Docker Compose makes no object that could have a name or labels", "configs.*.", "labels name"),
    **_reason("Docker Compose ignores the key", f"{_SERVICE}build.secrets.*.", "gid mode uid"),
    **_reason("The key is for Windows containers", f"{_SERVICE}build.", "isolation"),
    **_reason("The engine's builder would have to allow security.insecure", f"{_SERVICE}build.", "privileged"),
    **_reason(
        "Attestations and exported caches need containerd's image store, which the host's engine does not use",
        f"{_SERVICE}build.",
        "cache_from cache_to provenance sbom",
    ),
    **_reason("The engine needs an XFS file system with project quotas", _SERVICE, "storage_opt"),
    **_reason("The kernel needs the I/O scheduler BFQ", _SERVICE, "blkio_config.weight"),
}

#: The keys that can be written in several forms, with the types that the project's files have to use for each.
FORMS: dict[str, tuple[type, ...]] = {
    **{
        f"{_SERVICE}{key}": types
        for types, keys in {
            (str, list): "command dns dns_search entrypoint env_file healthcheck.test label_file tmpfs",
            (list, dict): "build.args build.labels depends_on environment extra_hosts labels networks sysctls",
            (str, dict): "build build.secrets.* configs.* devices.* env_file.* extends ports.* secrets.*",
            (int, dict): "ulimits.*",
            (int, str): "mem_limit ports.*.published shm_size",
        }.items()
        for key in keys.split()
    },
    "include.*": (str, dict),
}
#: The keys whose value chooses a behaviour, with the values that the project's files have to use for each.
CONDITIONS: dict[str, tuple[str, ...]] = {
    f"{_SERVICE}depends_on.*.condition": ("service_started", "service_healthy", "service_completed_successfully"),
    f"{_SERVICE}deploy.restart_policy.condition": ("any", "on-failure", "none"),
    f"{_SERVICE}deploy.mode": ("replicated", "global"),
    f"{_SERVICE}healthcheck.test.*": ("CMD", "CMD-SHELL", "NONE"),
    f"{_SERVICE}ipc": ("host", "private", "shareable"),
    f"{_SERVICE}ports.*.mode": ("host", "ingress"),
}
