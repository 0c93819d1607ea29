"""What the agent has in a real engine outlasts the engine's own prunes."""

import asyncio
import os
from pathlib import Path
from unittest import mock

import pytest
from support.agents import a_network, a_task
from support.dockerd import Dockerd
from support.managers import eventually
from support.worker_bench import NODE

from pyswarm.agent.engine import Attachment, DockerEngine, NoSuchNetwork
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.agent.engine.processes import watch_process
from pyswarm.agent.images.owned import OwnedImages
from pyswarm.agent.images.received import ReceivedImages
from pyswarm.agent.images.saved import SavedImages
from pyswarm.agent.network.dataplane import local
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.system import linux_calls

pytestmark = pytest.mark.integration_docker

APP = local(a_network())


@pytest.mark.parametrize("pruned", [APP.name, EGRESS])
async def test_a_start_tells_that_a_network_is_gone(engine: DockerEngine, dockerd: Dockerd, pruned: str) -> None:
    task = a_task(NODE)

    async def create() -> None:
        await engine.ensure_network(APP)
        await engine.create(task, [Attachment(APP, "10.77.1.5")], egress=True)

    await create()
    dockerd.docker("network", "rm", pruned)
    with pytest.raises(NoSuchNetwork):
        await engine.start(task.container_name)
    await engine.remove(task.container_name)
    await create()
    await engine.start(task.container_name)
    assert (await engine.inspect(task.container_name)).egress_addr


async def test_a_stopped_container_starts_on_networks_that_were_made_again(
    engine: DockerEngine, dockerd: Dockerd
) -> None:
    await engine.ensure_network(APP)
    dockerd.docker("create", "--name=mine", f"--network={APP.name}", "--ip=10.77.1.9", "busybox", "ip", "addr")
    dockerd.docker("network", "connect", await engine.ensure_egress(), "mine")
    dockerd.docker("start", "--attach", "mine")
    dockerd.docker("network", "prune", "--force")
    await engine.ensure_network(APP)
    assert await engine.attached(APP.name, "10.77.1.9") is not None
    await engine.reconnect("mine")
    assert "10.77.1.9" in dockerd.docker("start", "--attach", "mine")


async def test_kept_volumes_outlast_a_prune_and_count_as_unused(engine: DockerEngine, dockerd: Dockerd) -> None:
    images = dockerd.docker("images", "--quiet")
    # Every engine prunes volumes without a name.
    first, second, _ = (dockerd.docker("volume", "create") for _ in range(3))
    await engine.keeper.keep([first])
    await engine.keeper.keep([first, second, "missing"])
    (keeper,) = dockerd.docker("ps", "-aq").split()
    dockerd.docker("stop", keeper)
    assert dockerd.docker("inspect", "--format={{.State.ExitCode}}", keeper) == "0", "SIGTERM has ended it"
    await engine.keeper.keep([first, second])
    dockerd.docker("system", "prune", "--force", "--volumes")
    assert {volume.name: volume.used_by for volume in await engine.volumes()} == {first: (), second: ()}
    assert await engine.mount_users() == []
    await engine.remove_volume(first, force=False)
    assert dockerd.docker("ps", "-q", f"--filter=volume={second}")
    await engine.keeper.keep([first, second])
    await engine.keeper.keep([])
    dockerd.docker("volume", "rm", second)
    assert (dockerd.docker("ps", "-aq"), await engine.volumes()) == ("", [])
    assert set(dockerd.docker("images", "--quiet").split()) <= set(images.split())


async def test_a_volume_is_removed_although_no_new_keeper_starts(
    engine: DockerEngine, dockerd: Dockerd, monkeypatch: pytest.MonkeyPatch
) -> None:
    names = [dockerd.docker("volume", "create") for _ in range(2)]
    await engine.keeper.keep(names)
    monkeypatch.setattr("pyswarm.agent.engine.idle._COMMAND", ["/missing"])
    for name in names:
        await engine.remove_volume(name, force=False)
    assert (dockerd.docker("ps", "-aq"), await engine.volumes()) == ("", [])


async def test_the_keeper_starts_although_a_volume_has_lost_its_directory(
    engine: DockerEngine, dockerd: Dockerd
) -> None:
    kept, broken = (dockerd.docker("volume", "create") for _ in range(2))
    os.rmdir((await engine.volumes(broken))[0].mountpoint)
    try:
        await engine.keeper.keep([kept, broken])
        assert dockerd.docker("ps", "-q", f"--filter=volume={kept}")
    finally:
        await engine.keeper.keep([])
        dockerd.docker("volume", "rm", "--force", kept, broken)


async def test_a_later_agent_loads_a_saved_image_with_its_tags(
    engine: DockerEngine, dockerd: Dockerd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pyswarm.agent.images.saved.kept_free_bytes", lambda _disk_bytes: 0)

    def saved_images() -> SavedImages:
        owned, received = OwnedImages(tmp_path / "owned"), ReceivedImages(tmp_path / "brought")
        return SavedImages(engine.image_store, owned, received, SystemClock(), tmp_path / "saved")

    dockerd.docker("commit", "--change=ENV RELEASE=1", dockerd.docker("create", "busybox", "true"), "job:1")
    dockerd.docker("tag", "job:1", "job:newest")
    image = await engine.image_store.find("job:1")
    assert image is not None
    await saved_images().keep([image.content.key])
    dockerd.docker("rmi", *image.names)
    await saved_images().keep([image.content.key])
    loaded = await engine.image_store.find("job:1")
    dockerd.docker("rmi", *image.names)
    assert loaded is not None
    assert (loaded.content, loaded.names) == (image.content, image.names)


async def test_the_kernel_tells_when_a_containers_process_ends(engine: DockerEngine, dockerd: Dockerd) -> None:
    container = await engine.inspect(dockerd.docker("run", "-d", "--network=none", "busybox", "sleep", "600"))
    with mock.patch.object(linux_calls, "pidfd_open", wraps=linux_calls.pidfd_open) as opening:
        watch = asyncio.ensure_future(watch_process(container.id, container.pid))
        await eventually(lambda: opening.called, "the watch has begun")
    assert not await engine.until_exited(container.id, os.getpid()), "the engine seems to have other PIDs"
    assert not watch.done()
    dockerd.docker("rm", "--force", container.id)
    assert await asyncio.wait_for(watch, 10)
    assert await engine.until_exited(container.id, os.getpid()), "another process has got the PID"
