"""What a drill's copy gets of its service's spec, and how much of the host it may use."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace
from support.agents import a_task

from pyswarm.agent.drills import room
from pyswarm.agent.drills.containers import copy_config, new_volume, require_same_volumes, sealed
from pyswarm.agent.drills.failure import DrillFailed
from pyswarm.agent.engine import FileMount, LocalImage
from pyswarm.common.docker.image_content import content_from_inspect
from pyswarm.common.docker.image_volumes import with_volumes
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Limit, PortConfig, Task
from pyswarm.common.types.container import (
    DeviceMapping,
    DNSConfig,
    Driver,
    HostOptions,
    Mount,
    Privileges,
    Seccomp,
    VolumeOptions,
)
from pyswarm.common.types.drill_order import DrillService
from pyswarm.common.types.service import NetworkAttachmentConfig
from pyswarm.common.volumes.floor import kept_free_by_trash_bytes
from pyswarm.common.volumes.settings import MIB
from pyswarm.manager.volume_data.backups.keeping.eviction import FULL_BYTES

_IMAGE_CONFIG = {"Labels": {"traefik.enable": "true", "caddy": "shop.example"}, "Volumes": {"/data/": {}}}
_IMAGE = LocalImage(
    "sha256:1", content_from_inspect({"Config": _IMAGE_CONFIG, "RootFS": {"Layers": ["sha256:" + "0" * 64]}})
)


def _config(task: Task, *data: Mount, files: tuple[FileMount, ...] = ()) -> dict:
    config = copy_config(
        task, _IMAGE, name="pyswarm-drill.1.db", data=data, files=files, directory="/drill", memory_bytes=MIB
    )
    return sealed(config, "bridge-1", ["db"])


def test_nothing_that_leads_to_the_host_or_the_live_project_reaches_a_copy() -> None:
    task = a_task(
        "node",
        labels={"traefik.http.routers.shop.rule": "Host(`shop.example`)"},
        mounts=(
            Mount(type="bind", source="/var/run/docker.sock", target="/var/run/docker.sock"),
            Mount(type="volume", source="shop_db", target="/db"),
        ),
        hosts=("192.0.2.1 mail",),
        dns_config=DNSConfig(nameservers=("192.0.2.1",)),
        capability_add=("ALL", "CAP_NET_RAW", "net_admin", "SYS_ADMIN"),
        sysctls={"net.ipv6.conf.all.disable_ipv6": "0"},
        oom_score_adj=-1000,
        privileges=Privileges(seccomp=Seccomp(mode="unconfined")),
    )
    spec = replace(
        task.spec,
        networks=(NetworkAttachmentConfig(target="host"),),
        log_driver=Driver(name="syslog"),
        pyswarm=HostOptions(
            privileged=True, pid_mode="host", ipc_mode="host", devices=(DeviceMapping("/dev/sda"),)
        ),
    )
    ports = (PortConfig(protocol="tcp", target_port=80, published_port=80, publish_mode="host"),)
    assert _config(replace(task, spec=spec, ports=ports, network_container="vpn.1.x")) == _config(a_task("node"))


def test_a_copy_gets_what_its_program_needs() -> None:
    needs = {"env": ("A=1",), "user": "999", "capability_drop": ("ALL",), "capability_add": ("CAP_CHOWN",)}
    task = a_task("node", ("postgres",), mounts=(Mount(type="tmpfs", target="/tmp"),), **needs)
    config = _config(task, Mount(type="bind", source="/drill/1", target="/data"))
    host = config["HostConfig"]
    assert [config[key] for key in ("Image", "Cmd", "Env", "User")] == ["sha256:1", ["postgres"], ["A=1"], "999"]
    assert (host["CapAdd"], host["CapDrop"]) == (["CAP_CHOWN"], ["ALL", "NET_RAW"])
    assert [mount["Target"] for mount in host["Mounts"]] == ["/tmp", "/data"]
    assert (host["Memory"], host["OomScoreAdj"], host["Dns"]) == (MIB, 1000, ["127.0.0.1"])


def test_the_labels_of_the_image_are_neutralized() -> None:
    labels = _config(a_task("node"))["Labels"]
    assert (labels["traefik.enable"], labels["caddy"]) == ("false", "")


@pytest.mark.parametrize(
    "mount",
    [
        Mount(type="bind", source="/srv/uploads"),
        Mount(type="bind", source="/drill/../srv"),
        Mount(type="bind", source="/drills"),
        Mount(type="volume", source="shop_db"),
        replace(new_volume("pyswarm-drill.1", "/x"), volume_options=VolumeOptions(driver_config=Driver("nfs"))),
        Mount(type="image", source="shop"),
    ],
)
def test_no_other_source_is_mounted(mount: Mount) -> None:
    with pytest.raises(FailedPrecondition, match="not the drill's own"):
        _config(a_task("node"), mount)


def test_copies_share_the_memory_that_the_host_can_spare() -> None:
    database = DrillService(replace(a_task("node"), service_name="db"), memory_bytes=300 * MIB)
    web = DrillService(a_task("node", limits=Limit(memory_bytes=120 * MIB)), memory_bytes=100 * MIB)
    limits = room.memory_limits([database, web], room.RESERVE_BYTES + 450 * MIB)
    assert limits == {"db": 350 * MIB, "web": 120 * MIB}
    with pytest.raises(DrillFailed, match="no memory"):
        room.memory_limits([database, web], room.RESERVE_BYTES + 399 * MIB)


def test_a_drill_stays_clear_of_the_trash_and_never_fills_a_disk() -> None:
    disk_bytes, floor_bytes = 10_000 * MIB, 1000 * MIB
    assert room.kept_free_bytes(disk_bytes, floor_bytes, has_trash=False) == floor_bytes
    assert room.kept_free_bytes(disk_bytes, floor_bytes, has_trash=True) > kept_free_by_trash_bytes(
        disk_bytes, floor_bytes
    )
    assert room.kept_free_bytes(disk_bytes, 0, has_trash=False) > FULL_BYTES


def test_a_drill_leaves_the_minimum_of_disk_space_free() -> None:
    room.require_disk(10, free_bytes=30, floor_bytes=20)
    with pytest.raises(DrillFailed, match="no disk space"):
        room.require_disk(11, free_bytes=30, floor_bytes=20)


@pytest.mark.parametrize(
    ("path", "declared", "is_lost"),
    [
        ("/mounted", ["/mounted/", "/new"], False),
        ("/mounted", [], False),
        ("/mounted", ["/own"], False),
        ("/mounted", ["/new"], True),
        ("/own", ["/own"], False),
        ("/own", [], True),
    ],
)
def test_a_newer_image_must_not_move_its_data_elsewhere(path: str, declared: list[str], is_lost: bool) -> None:
    task = a_task("node", mounts=(Mount(type="volume", source="data", target="/mounted"),))
    service = DrillService(task=with_volumes(task, {"/own": "own"}), volume_paths=(path,))
    with pytest.raises(FailedPrecondition, match=f"no VOLUME at {path}") if is_lost else nullcontext():
        require_same_volumes(service, declared)
