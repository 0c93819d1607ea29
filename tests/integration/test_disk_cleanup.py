"""Log rotation and the removal of images and build cache, on a real engine."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.dockerd import IMAGE, Dockerd

from pyswarm.agent.engine import DockerEngine
from pyswarm.common.types import Driver

pytestmark = pytest.mark.integration_docker


@pytest.mark.parametrize("options", [{}, {"tag": "web"}])
async def test_a_task_without_a_log_size_gets_rotation(
    dockerd: Dockerd, engine: DockerEngine, options: dict[str, str]
) -> None:
    task = a_task("n1", image=IMAGE)
    task = replace(task, spec=replace(task.spec, log_driver=Driver(options=options) if options else None))
    made = await engine.create(task, (), egress=False)
    shown = json.loads(dockerd.docker("inspect", "-f", "{{json .HostConfig.LogConfig}}", made.id))
    assert shown == {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3", **options}}
    assert dockerd.docker("ps", "-aq", "--no-trunc") == made.id


async def test_a_build_goes_with_its_steps_but_not_with_its_base_or_while_it_is_used(
    dockerd: Dockerd, engine: DockerEngine, tmp_path: Path
) -> None:
    def build(base: str, *options: str) -> str:
        (tmp_path / "Dockerfile").write_text(f"FROM {base}\nENV A={len(base)}\nENV B={len(base)}\n")
        return dockerd.sh(
            "env", "DOCKER_BUILDKIT=0", "docker", "-H", dockerd.url, "build", "-q", *options, str(tmp_path)
        )

    def images() -> set[str]:
        return set(dockerd.docker("images", "-aq", "--no-trunc").split())

    base, store = build(IMAGE, "-t", "users-own-base"), engine.image_store
    before, built = images(), build("users-own-base")
    dockerd.docker("tag", IMAGE, "users-own-base")
    container = dockerd.docker("create", built, "true")
    try:
        assert await store.remove_unused([built], ()) == []
        dockerd.docker("rm", container)
        assert await store.remove_unused([built], ()) == [built]
        assert images() == before
        assert await store.prune_build_cache(7 * 24) == 0
    finally:
        dockerd.docker("rmi", "-f", "users-own-base", built, base, check=False)
