"""Runs a host's real Docker Engine: containerd and dockerd, with all their files in the host's directory.

containerd is started here and not by dockerd. dockerd would use the machine's own containerd if one runs.
Otherwise its child would die with it, whereas on a real host containers and containerd outlive a killed dockerd.
"""

import json
import re
import shutil
from pathlib import Path

from . import probe
from .names import LabHost
from .processes import ensure_running, host_environment, run

CONTAINERD_LIMIT_S = 30.0
ENGINE_LIMIT_S = 60.0

# Plugins that dockerd does not use, and that cost start-up time or write outside the host's folder.
_CONTAINERD_CONFIG = """\
version = 2
root = "{folder}/root"
state = "{folder}/state"
disabled_plugins = [
  "io.containerd.grpc.v1.cri",
  "io.containerd.snapshotter.v1.aufs",
  "io.containerd.snapshotter.v1.btrfs",
  "io.containerd.snapshotter.v1.devmapper",
  "io.containerd.snapshotter.v1.native",
  "io.containerd.snapshotter.v1.zfs",
  "io.containerd.tracing.processor.v1.otlp",
  "io.containerd.internal.v1.tracing",
]
[grpc]
  address = "{socket}"
[plugins."io.containerd.internal.v1.opt"]
  path = "{folder}/opt"
"""


def engine_version(host: LabHost) -> tuple[int, ...]:
    """Returns the version of the host's engine, such as (20, 10, 24)."""
    dockerd = shutil.which("dockerd", path=host_environment(host)["PATH"]) or "dockerd"
    found = re.search(r"version (\d+)\.(\d+)\.(\d+)", run(dockerd, "--version"))
    return tuple(int(part) for part in found.groups()) if found else (0,)


def _own_pid_file(host: LabHost) -> Path:
    """Returns the pid file that dockerd writes, which would by default be the machine's."""
    return host.folder / "engine.pid"


def _engine_config(host: LabHost) -> dict[str, object]:
    config: dict[str, object] = {
        "data-root": str(host.folder / "engine"),
        "exec-root": str(host.folder / "exec"),
        "pidfile": str(_own_pid_file(host)),
        "hosts": [f"unix://{host.engine_socket}"],
        "containerd": str(host.containerd_socket),
        "exec-opts": ["native.cgroupdriver=cgroupfs"],
        "cgroup-parent": f"/{host.kernel_name}",
    }
    version = engine_version(host)
    if version < (23,):
        # The engine's id is made from this key. By default it is the machine's, and all hosts would share one id.
        config["deprecated-key-path"] = str(host.folder / "engine-key.json")
    if host.containerd_store_flag.exists() and version >= (24,):
        config["features"] = {"containerd-snapshotter": True}
    if not host.stock_flag.exists():
        config |= _custom_settings(host, version)
    return config


def _custom_settings(host: LabHost, version: tuple[int, ...]) -> dict[str, object]:
    """Returns the engine's settings that a stock host lacks."""
    settings: dict[str, object] = {
        "live-restore": True,
        # For tests of placement: a label and GPUs of each host's own, two zones, and slots that are counted.
        "labels": [f"host={host.name}", f"zone={'ab'[(host.number - 1) % 2]}"],
        "node-generic-resources": [f"gpu=g{host.number}-1", f"gpu=g{host.number}-2", "slots=4"],
    }
    if version < (23,):
        # After a restart with running containers, engine 20.10 has forgotten the address of docker0, and writes
        # "<nil>" for host-gateway into /etc/hosts.
        settings["host-gateway-ip"] = "172.17.0.1"
    return settings


def ensure_containerd(host: LabHost) -> None:
    """Starts containerd unless it runs, and waits until it accepts connections."""

    def command() -> list[str]:
        folder = host.folder / "containerd"
        folder.mkdir(exist_ok=True)
        config = folder / "config.toml"
        config.write_text(_CONTAINERD_CONFIG.format(folder=folder, socket=host.containerd_socket))
        return ["containerd", "--config", str(config)]

    ensure_running(host, "containerd", command, lambda: probe.accepts(host.containerd_socket), CONTAINERD_LIMIT_S)


def ensure_engine(host: LabHost) -> bool:
    """Starts the engine unless it runs, and waits until it answers. Returns True if it was started."""
    ensure_containerd(host)

    def command() -> list[str]:
        # dockerd refuses to start when any process has the pid in an old file.
        _own_pid_file(host).unlink(missing_ok=True)
        config = host.folder / "daemon.json"
        config.write_text(json.dumps(_engine_config(host), indent=2) + "\n")
        return ["dockerd", "--config-file", str(config)]

    return ensure_running(host, "dockerd", command, lambda: probe.pings(host.engine_socket), ENGINE_LIMIT_S)
