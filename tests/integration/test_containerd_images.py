"""What differs on a real engine with containerd's image store, the default from Engine 29 on."""

import base64
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support import refusing_registry
from support.dockerd import Dockerd
from support.env import require_binary, require_root, wait_until
from support.fake_images import a_configuration, digest_of
from support.image_registry import ADDRESS, PASSWORD, client_folder, image_registries
from support.lab import Lab, LabFailure

from pyswarm.agent.engine import DockerEngine, EngineError, ImageStore, NoSuchImage
from pyswarm.agent.engine.archives import ImageLayer, SavedLayer, loadable
from pyswarm.agent.engine.errors import IncompleteImage
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import causes_of
from pyswarm.common.types import ImageFilter, RegistryAuth

pytestmark = pytest.mark.integration_docker
APP = "app:1"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    require_root()
    require_binary("docker", "curl")
    with Lab("c8d") as lab:
        try:
            lab.verb("up", "1", "--engines-only", "--engine", "28", "--containerd-store", timeout_s=400)
        except LabFailure as exc:
            if re.search("Debian (release|archive)", str(exc)) and not os.environ.get("CI"):
                pytest.skip(f"needs the engine of another Debian release: {exc}")
            raise
        yield lab


@pytest.fixture
def host(lab: Lab) -> Dockerd:
    return Dockerd(lab)


@pytest.fixture
async def engine(host: Dockerd) -> AsyncIterator[DockerEngine]:
    engine = DockerEngine(host.url)
    await engine.describe()
    yield engine
    await engine.close()


@pytest.fixture
def store(engine: DockerEngine) -> ImageStore:
    return engine.image_store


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


async def exported_layers(store: ImageStore, name: str, folder: Path) -> tuple[bytes, dict[str, bytes]]:
    """Returns the configuration of an image, and its layers by digest in their order."""
    image = await store.find(name)
    assert image is not None
    configuration, layers = b"", {}
    async for part in store.parts(image, image.content.layers, folder):
        if isinstance(part, SavedLayer):
            layers[part.digest] = part.file.read()
        else:
            configuration = part
    return configuration, {digest: layers[digest] for digest in image.content.layers}


async def test_a_build_on_a_base_whose_layers_the_pull_skipped_is_exported(
    lab: Lab, host: Dockerd, store: ImageStore, tmp_path: Path
) -> None:
    base, added = f"{ADDRESS}/base:1", list[str]()
    store.on_added = lambda image_id, _name: added.append(image_id)
    docker = (
        "env",
        f"DOCKER_CONFIG={client_folder(tmp_path / 'client', PASSWORD)}",
        "DOCKER_BUILDKIT=0",
        "docker",
    )

    def build_classic(name: str, parent: str, word: str) -> None:
        context = tmp_path / word
        context.mkdir()
        (context / "Dockerfile").write_text(f"FROM {parent}\nCOPY Dockerfile /{word}\n")
        host.sh(*docker, "-H", host.url, "build", "-t", name, str(context))

    with image_registries(lab, ["h1"], tmp_path):
        build_classic(base, "scratch", "base")
        configuration, layers = await exported_layers(store, base, tmp_path)
        host.sh(*docker, "-H", host.url, "push", base)
        host.docker("rmi", base)

        async def read(layer: ImageLayer) -> AsyncIterator[bytes]:
            yield layers[layer.digest]

        sizes = [ImageLayer(digest, len(layer)) for digest, layer in layers.items()]
        await store.load(loadable("copy:1", configuration, sizes, 0, read), "copy:1")
        build_classic(APP, base, "first")
    assert await store.is_incomplete(APP)
    first = await exported_layers(store, APP, tmp_path)
    assert len(first[1]) == len(layers) + 1
    assert await exported_layers(store, APP, tmp_path) == first
    assert len(added) == 1

    # The complete copy of the first build has the layers for the second.
    host.docker("rmi", "copy:1")
    build_classic(APP, base, "second")
    assert (await exported_layers(store, APP, tmp_path))[1].keys() > layers.keys()

    host.docker("rmi", *added)
    before = {image.id for image in await store.every()}
    with pytest.raises(IncompleteImage, match="buildx"):
        await exported_layers(store, APP, tmp_path)
    assert {image.id for image in await store.every()} == before


@pytest.fixture(scope="module")
def registry(lab: Lab) -> Iterator[str]:
    """Runs the registry that refuses expired logins, and returns its address."""
    address = "127.0.0.1:5002"
    server = lab.popen("h1", sys.executable, refusing_registry.__file__, address.partition(":")[2])
    try:
        wait_until(lambda: f"{address} " in lab.sh("h1", "ss", "-ltn").stdout, 20, "the registry listens")
        yield address
    finally:
        server.terminate()
        server.communicate(timeout=20)


def login(password: str) -> str:
    return base64.urlsafe_b64encode(json.dumps({"username": "ann", "password": password}).encode()).decode()


@pytest.mark.parametrize("provider", ["gitlab", "gitlab-basic", "hub", "ecr"])
async def test_an_expired_login_is_recognized_and_the_swarms_login_is_tried(
    engine: DockerEngine, registry: str, provider: str
) -> None:
    image = f"{registry}/{provider}/{APP}"
    with pytest.raises(NoSuchImage) as refused:
        await engine.pull_image(image, RegistryAuth(login("expired")))
    assert ErrorCause.NO_ACCESS in causes_of(refused.value)
    with pytest.raises(NoSuchImage, match="not found") as missing:
        await engine.pull_image(image, RegistryAuth(login("expired"), login(refusing_registry.VALID_PASSWORD)))
    assert ErrorCause.NO_ACCESS not in causes_of(missing.value)


async def test_an_outage_of_the_registry_is_not_taken_for_one_of_the_engine(
    engine: DockerEngine, registry: str
) -> None:
    image, auth = f"{registry}/outage/{APP}", RegistryAuth(login("any"))
    with pytest.raises(NoSuchImage, match="down for maintenance") as failed:
        await engine.pull_image(image, auth)
    assert failed.value.engine_status == 503
    assert "503 Service Unavailable" in (await engine.look_up_tag(image, auth)).error
