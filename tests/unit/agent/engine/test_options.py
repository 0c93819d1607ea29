"""Each option of a service in the engine's terms, and options that an engine is too old for."""

from typing import Any

import msgspec
import pytest
from support.agents import a_network, a_task

from pyswarm.agent.engine import Attachment, FileMount
from pyswarm.agent.engine.config import container_config
from pyswarm.agent.engine.discarded import discarded
from pyswarm.agent.engine.versions import EngineTooOld, check_engine
from pyswarm.agent.network.dataplane import local
from pyswarm.common.nodes.engine_support import unsupported_message
from pyswarm.common.types import (
    ContainerSpec,
    Limit,
    NetworkAttachmentConfig,
    ResourceRequirements,
    Task,
    TaskSpec,
)
from pyswarm.common.types.container import (
    AppArmor,
    BindOptions,
    DeviceMapping,
    DeviceRate,
    DNSConfig,
    Driver,
    HealthConfig,
    HostOptions,
    Mount,
    Privileges,
    Seccomp,
    SELinuxContext,
    TmpfsOptions,
    Ulimit,
    VolumeOptions,
)
from pyswarm.common.types.node import DiscreteGenericResource, GenericResource, NamedGenericResource

API = (1, 41)


def with_template(**fields: Any) -> Task:
    task = a_task("n1")
    return msgspec.structs.replace(task, spec=msgspec.structs.replace(task.spec, **fields))


def host_config(task: Task) -> dict[str, Any]:
    found: dict[str, Any] = container_config(task, [], API)["HostConfig"]
    return found


def test_dns_capabilities_ulimits_and_sysctls_are_passed_to_the_engine() -> None:
    host = host_config(
        a_task(
            "n1",
            hosts=("10.0.0.5 db db.local", "host-gateway me"),
            dns_config=DNSConfig(nameservers=("9.9.9.9",), search=("a.org",), options=("ndots:2",)),
            capability_add=("CAP_NET_ADMIN",),
            capability_drop=("CAP_CHOWN",),
            ulimits=(Ulimit(name="nofile", soft=64, hard=128),),
            sysctls={"net.core.somaxconn": "5"},
            oom_score_adj=300,
        )
    )
    assert host["ExtraHosts"] == ["db:10.0.0.5", "db.local:10.0.0.5", "me:host-gateway"]
    assert (host["Dns"], host["DnsSearch"], host["DnsOptions"]) == (["9.9.9.9"], ["a.org"], ["ndots:2"])
    assert (host["CapAdd"], host["CapDrop"]) == (["CAP_NET_ADMIN"], ["CAP_CHOWN"])
    assert host["Ulimits"] == [{"Name": "nofile", "Soft": 64, "Hard": 128}]
    assert (host["Sysctls"], host["OomScoreAdj"]) == ({"net.core.somaxconn": "5"}, 300)


def test_a_container_on_an_overlay_uses_the_clusters_resolver_and_its_own_search_list() -> None:
    task = a_task("n1", dns_config=DNSConfig(nameservers=("9.9.9.9",), search=("a.org",)))
    host = container_config(task, [Attachment(local(a_network()), "10.77.1.5")], API)["HostConfig"]
    assert (host["Dns"], host["DnsSearch"]) == (["169.254.53.53"], ["a.org"])


def test_a_container_without_egress_asks_its_hosts_address_on_the_network_for_names() -> None:
    """Newer engines give such a container no route to the resolver."""
    attachments = [Attachment(local(a_network()), "10.77.1.5"), Attachment(local(a_network("back")), "10.77.2.5")]
    host = container_config(a_task("n1"), attachments, API, egress=False)["HostConfig"]
    assert host["Dns"] == ["10.77.1.1", "169.254.53.53"]


def test_a_health_check_is_passed_as_given_and_otherwise_left_to_the_image() -> None:
    given = HealthConfig(test=("CMD-SHELL", "x"), interval_ns=5, retries=2)
    config = container_config(a_task("n1", healthcheck=given), [], API)
    assert config["Healthcheck"] == {"Test": ["CMD-SHELL", "x"], "Interval": 5, "Retries": 2}
    assert "Healthcheck" not in container_config(a_task("n1"), [], API)


@pytest.mark.parametrize(
    ("resources", "expected"),
    [
        (ResourceRequirements(limits=Limit(memory_bytes=100), swap_bytes=50), {"Memory": 100, "MemorySwap": 150}),
        (ResourceRequirements(limits=Limit(memory_bytes=100), swap_bytes=0), {"Memory": 100, "MemorySwap": 100}),
        (ResourceRequirements(limits=Limit(memory_bytes=100), swap_bytes=-1), {"Memory": 100, "MemorySwap": -1}),
        (ResourceRequirements(memory_swappiness=0), {"MemorySwappiness": 0}),
        (ResourceRequirements(memory_swappiness=-1), {}),
    ],
)
def test_the_swap_limit_is_passed_together_with_the_memory_limit(
    resources: ResourceRequirements, expected: dict[str, int]
) -> None:
    host = host_config(with_template(resources=resources))
    assert {key: value for key, value in host.items() if key.startswith("Memory")} == expected


def test_a_tasks_own_log_driver_takes_precedence_over_the_clusters() -> None:
    assert "LogConfig" not in host_config(a_task("n1"))
    of_cluster = msgspec.structs.replace(a_task("n1"), log_driver=Driver(name="local"))
    assert host_config(of_cluster)["LogConfig"] == {"Type": "local", "Config": {}}
    own = with_template(log_driver=Driver(name="json-file", options={"max-size": "1m"}))
    own = msgspec.structs.replace(own, log_driver=Driver(name="local"))
    assert host_config(own)["LogConfig"] == {"Type": "json-file", "Config": {"max-size": "1m"}}


def test_options_that_docker_services_lack_are_passed_to_the_engine() -> None:
    host = host_config(
        with_template(
            pyswarm=HostOptions(
                devices=(
                    DeviceMapping(path_on_host="/dev/fuse"),
                    DeviceMapping(path_on_host="/dev/a", path_in_container="/dev/b", cgroup_permissions="r"),
                ),
                privileged=True,
                cpuset_cpus="0-1",
                cpu_shares=512,
                shm_size_bytes=1 << 20,
                blkio_weight=300,
                device_read_bps=(DeviceRate(path="/dev/sda", rate=1),),
                device_write_iops=(DeviceRate(path="/dev/sda", rate=2),),
                memory_reservation_bytes=7,
                pid_mode="host",
                ipc_mode="shareable",
            )
        )
    )
    assert host["Devices"] == [
        {"PathOnHost": "/dev/fuse", "PathInContainer": "/dev/fuse", "CgroupPermissions": "rwm"},
        {"PathOnHost": "/dev/a", "PathInContainer": "/dev/b", "CgroupPermissions": "r"},
    ]
    assert host["Privileged"] is True
    assert (host["CpusetCpus"], host["CpuShares"], host["ShmSize"]) == ("0-1", 512, 1 << 20)
    assert host["BlkioWeight"] == 300
    assert host["BlkioDeviceReadBps"] == [{"Path": "/dev/sda", "Rate": 1}]
    assert host["BlkioDeviceWriteIOps"] == [{"Path": "/dev/sda", "Rate": 2}]
    assert (host["MemoryReservation"], host["PidMode"], host["IpcMode"]) == (7, "host", "shareable")
    assert not {"BlkioDeviceWriteBps", "BlkioDeviceReadIOps"} & set(host)


@pytest.mark.parametrize(
    ("privileges", "options", "expected"),
    [
        (Privileges(), (), None),
        (Privileges(no_new_privileges=True), ("no-new-privileges:true",), ["no-new-privileges"]),
        (Privileges(seccomp=Seccomp(mode="unconfined")), (), ["seccomp=unconfined"]),
        (Privileges(seccomp=Seccomp(mode="custom", profile=b"{}")), (), ["seccomp={}"]),
        (Privileges(seccomp=Seccomp(mode="default"), app_armor=AppArmor(mode="default")), (), None),
        (Privileges(app_armor=AppArmor(mode="disabled")), ("label=l",), ["label=l", "apparmor=unconfined"]),
        (Privileges(selinux_context=SELinuxContext(disable=True)), (), ["label=disable"]),
        (Privileges(selinux_context=SELinuxContext(type="t", level="s0")), (), ["label=type:t", "label=level:s0"]),
    ],
)  # fmt: skip
def test_privileges_and_security_options_are_passed_to_the_engine(
    privileges: Privileges, options: tuple[str, ...], expected: list[str] | None
) -> None:
    task = a_task("n1", privileges=privileges)
    spec = msgspec.structs.replace(task.spec, pyswarm=HostOptions(security_opt=options))
    assert host_config(msgspec.structs.replace(task, spec=spec)).get("SecurityOpt") == expected


def test_unconfined_system_paths_are_passed_as_docker_run_does_it() -> None:
    host = host_config(with_template(pyswarm=HostOptions(security_opt=("systempaths=unconfined",))))
    assert (host["MaskedPaths"], host["ReadonlyPaths"]) == ([], [])
    assert "SecurityOpt" not in host


@pytest.mark.parametrize("name", ["host", "none", "bridge"])
def test_a_network_of_the_engine_is_passed_as_network_mode(name: str) -> None:
    task = with_template(networks=(NetworkAttachmentConfig(target=name),))
    assert host_config(task)["NetworkMode"] == name
    assert "NetworkingConfig" not in container_config(task, [], API)


def test_assigned_generic_resources_are_in_the_environment() -> None:
    given = (
        GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="g1")),
        GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="slots", value=3)),
        GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="g2")),
    )
    task = msgspec.structs.replace(a_task("n1", env=("A=1",)), generic_resources=given)
    env = container_config(task, [], API)["Env"]
    assert env == ["A=1", "DOCKER_RESOURCE_GPU=g1,g2", "DOCKER_RESOURCE_SLOTS=3"]


def test_mounts_are_listed_after_secrets_and_configs() -> None:
    mounts = (
        Mount(type="bind", source="/srv", target="/a", read_only=True),
        Mount(
            type="volume",
            source="data",
            target="/b",
            volume_options=VolumeOptions(
                no_copy=True, labels={"l": "1"}, driver_config=Driver(name="local", options={"type": "tmpfs"})
            ),
        ),
        Mount(type="volume", target="/c"),
        Mount(type="tmpfs", target="/d", tmpfs_options=TmpfsOptions(size_bytes=4096, mode=0o700)),
        Mount(
            type="bind",
            source="/srv",
            target="/e",
            bind_options=BindOptions(propagation="rslave", non_recursive=True),
        ),
    )
    task = a_task("n1", mounts=mounts)
    config = container_config(task, [], API, [FileMount("/run/x", "/run/secrets")])
    assert config["HostConfig"]["Mounts"] == [
        {
            "Type": "bind", "Source": "/run/x", "Target": "/run/secrets", "ReadOnly": True,
            "BindOptions": {"Propagation": "rprivate"},
        },
        {
            "Type": "bind", "Source": "/srv", "Target": "/a", "ReadOnly": True,
            "BindOptions": {},
        },
        {
            "Type": "volume", "Source": "data", "Target": "/b", "ReadOnly": False,
            "VolumeOptions": {
                "NoCopy": True, "Labels": {"l": "1", "com.pyswarm.volume": ""},
                "DriverConfig": {"Name": "local", "Options": {"type": "tmpfs"}},
            },
        },
        {"Type": "volume", "Target": "/c", "ReadOnly": False, "VolumeOptions": {"NoCopy": False}},
        {"Type": "tmpfs", "Target": "/d", "ReadOnly": False, "TmpfsOptions": {"SizeBytes": 4096, "Mode": 0o700}},
        {
            "Type": "bind", "Source": "/srv", "Target": "/e", "ReadOnly": False,
            "BindOptions": {"Propagation": "rslave", "NonRecursive": True},
        },
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("spec", "option", "engine", "api"),
    [
        ({"healthcheck": HealthConfig(start_interval_ns=1)}, "health-start-interval", "25.0", (1, 44)),
        ({"mounts": (Mount(volume_options=VolumeOptions(subpath="a")),)}, "volume-subpath", "26.0", (1, 45)),
        (
            {"mounts": (Mount(bind_options=BindOptions(read_only_non_recursive=True)),)},
            "bind-recursive=writable", "25.0", (1, 44),
        ),
        (
            {"mounts": (Mount(bind_options=BindOptions(read_only_force_recursive=True)),)},
            "bind-recursive=readonly", "25.0", (1, 44),
        ),
        ({"mounts": (Mount(tmpfs_options=TmpfsOptions(options=(("ro",),))),)}, "a tmpfs option", "27.0", (1, 46)),
    ],
)  # fmt: skip
def test_an_option_that_an_old_engine_would_ignore_is_refused(
    spec: dict[str, Any], option: str, engine: str, api: tuple[int, int]
) -> None:
    task = a_task("n1", **spec)
    with pytest.raises(EngineTooOld) as caught:
        check_engine(task, API, "20.10.24+dfsg1")
    assert str(caught.value) == f"{option} needs Docker Engine {engine} or newer; this node has 20.10.24"
    check_engine(task, api, engine)
    check_engine(a_task("n1"), API, "")


def test_options_that_the_engine_discarded_are_named() -> None:
    wanted = {
        "Memory": 9, "MemorySwap": 12, "MemorySwappiness": 0, "BlkioWeight": 300, "CpuShares": 512,
        "BlkioDeviceReadBps": [{"Path": "/dev/a", "Rate": 1}], "CpusetCpus": "0", "MemoryReservation": 5,
    }  # fmt: skip
    assert discarded(wanted, {**wanted, "BlkioDeviceReadBps": [{"Path": "/dev/a", "Rate": 1, "more": None}]}) == []
    shown = {"Memory": 0, "MemorySwap": -1, "MemorySwappiness": None, "BlkioWeight": 0, "BlkioDeviceReadBps": []}
    assert discarded(wanted, shown) == [
        "blkio-weight", "device-read-bps", "cpu-shares", "cpuset-cpus", "limit-memory", "memory-reservation",
        "memory-swap", "memory-swappiness",
    ]  # fmt: skip
    assert discarded({}, shown) == []
    assert "cgroup_enable=memory" in unsupported_message(discarded(wanted, shown))
    assert "cgroup v2" in unsupported_message(discarded(wanted, {**wanted, "MemorySwappiness": None}))


def test_every_setting_of_a_task_changes_the_container_configuration() -> None:
    """A field that is added to the spec later must not be ignored: each one, given a value, changes the
    configuration."""
    given: dict[str, Any] = {
        "image": "i", "labels": {"a": "b"}, "command": ("c",), "args": ("d",), "hostname": "h", "env": ("E=1",),
        "dir": "/d", "user": "u", "groups": ("g",), "tty": True, "open_stdin": True, "read_only": True,
        "init": True,
        "stop_signal": "SIGINT", "stop_grace_period_ns": 5, "mounts": (Mount(type="tmpfs", target="/t"),),
        "healthcheck": HealthConfig(test=("NONE",)), "hosts": ("1.2.3.4 h",),
        "dns_config": DNSConfig(search=("s",)), "capability_add": ("CAP_X",), "capability_drop": ("CAP_Y",),
        "sysctls": {"a": "b"}, "ulimits": (Ulimit(name="core"),), "oom_score_adj": 5,
        "privileges": Privileges(no_new_privileges=True),
    }  # fmt: skip
    elsewhere = {"secrets", "configs"}
    assert {*given, *elsewhere} == set(ContainerSpec.__struct_fields__)
    plain = msgspec.structs.replace(a_task("n1"), spec=TaskSpec())
    for name, value in given.items():
        spec = msgspec.structs.replace(plain.spec.container_spec, **{name: value})
        changed = msgspec.structs.replace(plain, spec=TaskSpec(container_spec=spec))
        assert container_config(changed, [], API) != container_config(plain, [], API), name
    for name in HostOptions.__struct_fields__:
        if name == "bandwidth":
            continue  # handled by the overlay, not the engine
        if name == "network_service":
            continue  # the scheduler turns it into the task's network_container
        if name == "secret_archives":
            continue  # the engine gets them as mounts: see test_agent_files.py
        if name == "disk_limit_bytes":
            continue  # added only on engines that have quotas: see test_disk_limit.py
        kind = type(getattr(HostOptions(), name))
        value = {tuple: ("no-new-privileges",), bool: True, str: "x", int: 7}[kind]
        if name.startswith("device"):
            value = (DeviceMapping(path_on_host="/a"),) if name == "devices" else (DeviceRate(path="/a", rate=1),)
        changed = msgspec.structs.replace(plain, spec=TaskSpec(pyswarm=HostOptions(**{name: value})))
        assert container_config(changed, [], API) != container_config(plain, [], API), name
