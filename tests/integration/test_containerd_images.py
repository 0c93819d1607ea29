"""What differs on a real engine with containerd's image store, the default from Engine 29 on."""

import io
import os
import re
import subprocess
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.dockerd import Dockerd
from support.env import require_binary, require_root
from support.fake_images import a_configuration, digest_of
from support.lab import Lab, LabFailure

from pyswarm.agent.engine import DockerEngine, EngineError, ImageStore
from pyswarm.agent.engine.archives import ImageLayer, loadable
from pyswarm.common.types import ImageFilter

pytestmark = pytest.mark.integration_docker
APP = "app:1"


@pytest.fixture(scope="module")
def host() -> Iterator[Dockerd]:
    require_root()
    require_binary("docker", "curl")
    with Lab("c8d") as lab:
        try:
            lab.verb("up", "1", "--engines-only", "--engine", "28", "--containerd-store", timeout_s=400)
        except LabFailure as exc:
            if re.search("Debian (release|archive)", str(exc)) and not os.environ.get("CI"):
                pytest.skip(f"needs the engine of another Debian release: {exc}")
            raise
        yield Dockerd(lab)


@pytest.fixture
async def store(host: Dockerd) -> AsyncIterator[ImageStore]:
    engine = DockerEngine(host.url)
    await engine.describe()
    yield engine.image_store
    await engine.close()


def tar_with(name: str, content: bytes) -> bytes:
    made, member = io.BytesIO(), tarfile.TarInfo(name)
    member.size = len(content)
    with tarfile.open(fileobj=made, mode="w") as archive:
        archive.addfile(member, io.BytesIO(content))
    return made.getvalue()


def build(host: Dockerd, word: str) -> None:
    """Builds with BuildKit, for which the client would need a plugin."""
    url = f"http://engine/build?version=2&t={APP}"
    context = tar_with("Dockerfile", f"FROM busybox\nENV WORD={word}\n".encode())
    curl = ["curl", "-sf", "--unix-socket", str(host.socket), "-HContent-Type: application/x-tar"]
    said = subprocess.run([*curl, "--data-binary", "@-", url], input=context, check=True, capture_output=True)
    assert b"errorDetail" not in said.stdout


@contextmanager
def full_disk(host: Dockerd) -> Iterator[None]:
    """Leaves a megabyte for unpacking images."""
    snapshots = Path(host.socket).parent / "containerd/root/io.containerd.snapshotter.v1.overlayfs/snapshots"
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "small", snapshots], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", snapshots], check=True)


async def test_a_retained_image_outlasts_a_new_build_until_it_is_pruned(host: Dockerd, store: ImageStore) -> None:
    build(host, "one")
    first = await store.find(APP)
    assert first is not None
    await store.retain(first)
    assert (await store.prune(ImageFilter())).removed == ()
    build(host, "two")
    found = await store.find(APP, first.content.key)
    assert found is not None
    assert (found.id, found.names) == (first.id, ())
    assert (await store.prune(ImageFilter())).removed == (f"deleted: {first.id}",)


async def test_an_image_that_cannot_be_unpacked_does_not_stay(host: Dockerd, store: ImageStore) -> None:
    build(host, "one")
    before = await store.all(ImageFilter())
    layer = tar_with("large", bytes(20 * 1024 * 1024))

    async def read(_layer: ImageLayer) -> AsyncIterator[bytes]:
        yield layer

    archive = loadable(APP, a_configuration(layer), [ImageLayer(digest_of(layer), len(layer))], 0, read)
    with full_disk(host), pytest.raises(EngineError, match=r"cannot be unpacked: .*no space left on device"):
        await store.load(archive, APP)
    assert {(i.id, i.names) for i in await store.all(ImageFilter())} == {(i.id, i.names) for i in before}
