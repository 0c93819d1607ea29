"""Missing programs and ports in use are named, with a remedy, before anything is changed."""

import socket
from collections.abc import Iterator

import pytest

from pyswarm.agent.engine import EngineUnavailable, NativeSwarmActive
from pyswarm.common.errors import FailedPrecondition
from pyswarm.daemon.membership import preflight


@pytest.mark.parametrize(
    ("program", "package"), [("nft", "nftables"), ("etcd", "etcd-server"), ("ip", "iproute2")]
)
def test_a_missing_program_is_named_with_its_package(
    monkeypatch: pytest.MonkeyPatch, program: str, package: str
) -> None:
    monkeypatch.setattr(preflight.shutil, "which", lambda name: None if name == program else f"/bin/{name}")
    with pytest.raises(FailedPrecondition, match=f"{program} is not installed: run 'apt-get install {package}'"):
        preflight.check_programs(manager=True)


def test_etcd_is_not_needed_by_a_worker_or_with_an_etcd_of_the_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight.shutil, "which", lambda name: None if name == "etcd" else f"/bin/{name}")
    preflight.check_programs(manager=False)
    preflight.check_programs(manager=True, own_etcd=False)


def test_only_root_may_run_the_daemon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight.os, "geteuid", lambda: 1000)
    with pytest.raises(FailedPrecondition, match="must run as root"):
        preflight.check_root()


@pytest.fixture
def taken() -> Iterator[int]:
    """Yields a TCP port on which something listens."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        yield listener.getsockname()[1]


def test_a_port_of_the_overlay_is_checked_by_itself() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as holder:
        holder.bind(("127.0.0.1", 0))
        with pytest.raises(FailedPrecondition, match="needs for VXLAN, is in use"):
            preflight.check_data_path_port(holder.getsockname()[1])


def test_a_port_in_use_is_named_with_its_purpose(taken: int) -> None:
    with pytest.raises(FailedPrecondition, match=f"port {taken}/tcp, which pyswarm needs for tests, is in use"):
        preflight.check_free("tcp", taken, "tests")


class ScriptedEngine:
    """An engine that is usable or not."""

    def __init__(self, refusal: Exception | None = None) -> None:
        self._refusal = refusal

    async def check_usable(self) -> None:
        if self._refusal is not None:
            raise self._refusal


@pytest.mark.parametrize(
    ("refusal", "says"),
    [
        (NativeSwarmActive("Docker's own swarm is active"), "Docker's own swarm is active"),
        (None, "cluster management, is in use on this host"),
        (EngineUnavailable("the engine is away"), "cluster management, is in use on this host"),
    ],
)
async def test_dockers_own_swarm_is_named_as_the_holder_of_its_ports(
    taken: int, refusal: Exception | None, says: str
) -> None:
    with pytest.raises(FailedPrecondition, match=says):
        await preflight.check_manager_ports(ScriptedEngine(refusal), taken, own_etcd=False)
