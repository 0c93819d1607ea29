"""What an operator's services may have of their hosts."""

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition, PermissionDenied
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.types import (
    EPOCH,
    Cluster,
    ContainerSpec,
    DeviceMapping,
    Driver,
    HostOptions,
    Mount,
    NetworkAttachmentConfig,
    Service,
    ServiceSpec,
    TaskSpec,
    User,
    VolumeOptions,
)
from pyswarm.manager.access.users import actions, check_change
from pyswarm.manager.consensus.state import Transaction


def mounting(options: dict[str, str], driver: str = "local") -> TaskSpec:
    volume = VolumeOptions(driver_config=Driver(name=driver, options=options))
    mount = Mount(type="volume", source="data", target="/data", volume_options=volume)
    return TaskSpec(container_spec=ContainerSpec(mounts=(mount,)))


def check(spec: TaskSpec, *allowed: str) -> None:
    store, _ = local_store(VirtualClock())
    tx = Transaction(store.view, EPOCH)
    tx.create(Service(id="s1", spec=ServiceSpec(name="web", task_template=spec)))
    check_change(User(name="ann", role="operator", allowed=allowed), tx, "service")


@pytest.mark.parametrize(
    ("spec", "permission", "what"),
    [
        (TaskSpec(pyswarm=HostOptions(privileged=True)), "privileged", "--privileged"),
        (TaskSpec(pyswarm=HostOptions(devices=(DeviceMapping(path_on_host="/dev/sda"),))), "device", "--device"),
        (TaskSpec(pyswarm=HostOptions(pid_mode="host")), "pid-host", "--pid host"),
        (TaskSpec(pyswarm=HostOptions(ipc_mode="host")), "ipc-host", "--ipc host"),
        (TaskSpec(pyswarm=HostOptions(security_opt=("seccomp=unconfined",))), "security-opt", "--security-opt"),
        (TaskSpec(container_spec=ContainerSpec(capability_add=("ALL",))), "cap-add", "--cap-add"),
        (TaskSpec(networks=(NetworkAttachmentConfig(target="host"),)), "network-host", "--network host"),
        (mounting({"type": "none", "o": "bind", "device": "/"}), "bind", "a bind mount"),
        (mounting({"type": "nfs", "o": "addr=192.0.2.9", "device": ":/"}), "network-host", "a volume on another"),
        (mounting({}, "cloud"), "network-host", "a volume on another machine"),
        (TaskSpec(log_driver=Driver(name="syslog")), "network-host", "the log driver syslog"),
    ],
)
def test_what_reaches_beyond_the_container_needs_an_admins_word(
    spec: TaskSpec, permission: str, what: str
) -> None:
    with pytest.raises(PermissionDenied, match=f"may not use {what}.* --allow {permission}'"):
        check(spec)
    check(spec, permission)


@pytest.mark.parametrize(
    "spec",
    [
        mounting({}),
        mounting({"type": "tmpfs", "device": "tmpfs"}),
        TaskSpec(log_driver=Driver(name="json-file", options={"max-size": "10m"})),
        TaskSpec(container_spec=ContainerSpec(sysctls={"net.core.somaxconn": "1024"}, capability_drop=("ALL",))),
        TaskSpec(pyswarm=HostOptions(cpu_shares=512, security_opt=("no-new-privileges",))),
    ],
)
def test_what_stays_within_the_container_needs_nobodys(spec: TaskSpec) -> None:
    check(spec)


async def test_data_of_another_stack_is_out_of_reach_even_if_its_name_begins_like_ones_own() -> None:
    """``shop_blue_data`` may be the volume ``blue_data`` of ``shop``, or ``data`` of ``shop_blue``."""
    store, _ = local_store(VirtualClock())
    mount = Mount(type="volume", source="shop_blue_data", target="/data")
    task = TaskSpec(container_spec=ContainerSpec(mounts=(mount,)))

    def create(tx: Transaction, stack: str) -> None:
        spec = ServiceSpec(name=f"{stack}_db", labels={STACK_LABEL: stack}, task_template=task)
        tx.create(Service(id=stack, spec=spec))

    def create_mine() -> None:
        tx = Transaction(store.view, EPOCH)
        create(tx, "shop")
        check_change(User(name="ann", role="operator", stacks=("shop",)), tx, "service")

    create_mine()
    await store.update(lambda tx: create(tx, "shop_blue"))
    with pytest.raises(PermissionDenied, match="may not use volume shop_blue_data"):
        create_mine()


async def test_the_number_of_users_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(actions, "MAX_USERS", 2)
    store, _ = local_store(VirtualClock())
    await store.update(lambda tx: tx.create(Cluster(id="c1")))
    users, (_, csr_pem) = actions.UserActions(store, VirtualClock()), new_key_and_request()
    for name in ("ann", "bob"):
        await users.create(User(name=name, role="viewer"), csr_pem)
    with pytest.raises(FailedPrecondition, match="there are 2 users already"):
        await users.create(User(name="eve", role="viewer"), csr_pem)
