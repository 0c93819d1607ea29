"""Pulls on a real engine from a real registry behind a slow line: each gets its turn."""

import asyncio
import io
import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest
from support import slow_line
from support.deadline import pace
from support.dockerd import Dockerd
from support.env import require_binary, wait_until

from pyswarm.agent.engine import DockerEngine, NoSuchImage
from pyswarm.agent.engine.pulls import PullTimeouts

pytestmark = pytest.mark.integration_docker
FAST, SLOW = "127.0.0.1:5000", "127.0.0.1:5001"
IMAGES = 5
IMAGE_BYTES = 1_500_000
LINE_BYTES_PER_S = 750_000


def image_of(folder: Path, number: int) -> Path:
    """A file system that cannot be compressed, so that it takes its time."""
    file, content = folder / f"{number}.tar", os.urandom(IMAGE_BYTES)
    with tarfile.open(file, "w") as archive:
        member = tarfile.TarInfo("data")
        member.size = len(content)
        archive.addfile(member, io.BytesIO(content))
    return file


@contextmanager
def server(dockerd: Dockerd, address: str, *argv: str) -> Iterator[None]:
    """A program on the engine's host that listens there."""
    process = subprocess.Popen(["nsenter", f"--net=/run/netns/{dockerd.netns}", *argv])
    try:
        wait_until(lambda: f" {address} " in dockerd.sh("ss", "-ltn"), 30, f"{argv[0]} listens on {address}")
        yield
    finally:
        process.kill()
        process.wait()


@pytest.fixture
def registry(dockerd: Dockerd, tmp_path: Path) -> Iterator[None]:
    """A registry that has the images; the engine has none of them."""
    require_binary("docker-registry")
    config = tmp_path / "registry.json"
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "images")}}
    log = {"level": "error", "accesslog": {"disabled": True}}
    config.write_text(json.dumps({"version": "0.1", "log": log, "storage": storage, "http": {"addr": FAST}}))
    with server(dockerd, FAST, "docker-registry", "serve", str(config)):
        for number in range(IMAGES):
            name = f"{FAST}/large{number}"
            dockerd.docker("import", str(image_of(tmp_path, number)), name)
            dockerd.docker("push", name)
            dockerd.docker("rmi", name)
        yield
    dockerd.docker("rmi", *(f"{SLOW}/large{number}" for number in range(IMAGES)), check=False)


def slow_way(dockerd: Dockerd, last_byte: int, slower: float = 1.0) -> AbstractContextManager[None]:
    """The slow line to the registry."""
    ports = [address.rpartition(":")[2] for address in (SLOW, FAST)]
    bytes_per_s = int(LINE_BYTES_PER_S / slower)
    return server(dockerd, SLOW, sys.executable, slow_line.__file__, *ports, str(bytes_per_s), str(last_byte))


@pytest.mark.usefixtures("registry")
@pytest.mark.long
async def test_many_large_images_are_pulled_over_a_slow_line(dockerd: Dockerd) -> None:
    # The last ones wait longer than a registry may take to answer. On a busy machine the engine alone takes
    # seconds until it reports the answer, so there the limits are longer, and the line is slower.
    slower = pace()
    timeouts = PullTimeouts(answer_s=2 * slower, download_s=10 * slower, turn_s=20 * slower)
    engine = DockerEngine(dockerd.url, timeouts=timeouts)
    try:
        await engine.describe()
        with slow_way(dockerd, last_byte=2 * IMAGES * IMAGE_BYTES, slower=max(slower / 2, 1)):
            await asyncio.gather(*(engine.ensure_image(f"{SLOW}/large{n}") for n in range(IMAGES)))
    finally:
        await engine.close()


@pytest.mark.usefixtures("registry")
async def test_a_pull_is_given_up_if_the_registry_stops_during_the_download(dockerd: Dockerd) -> None:
    engine = DockerEngine(dockerd.url, timeouts=PullTimeouts(answer_s=30, download_s=3, turn_s=1000))
    try:
        with slow_way(dockerd, last_byte=IMAGE_BYTES):
            async with asyncio.timeout(60):
                with pytest.raises(NoSuchImage, match="the registry has sent nothing for 3 s"):
                    await asyncio.gather(*(engine.ensure_image(f"{SLOW}/large{n}") for n in range(2)))
    finally:
        await engine.close()
