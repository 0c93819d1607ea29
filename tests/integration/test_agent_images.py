"""Images that go from a real engine to another one, as archives."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.dockerd import IMAGE, Dockerd

from pyswarm.agent.engine import DockerEngine, EngineError
from pyswarm.agent.engine.archives import ImageLayer, SavedLayer, loadable
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import ImageFilter

pytestmark = pytest.mark.integration_docker
APP = "handed-on:1"


@pytest.fixture
def app(dockerd: Dockerd, tmp_path: Path) -> Iterator[str]:
    """An image with a layer of its own, which prints what is in it."""
    (tmp_path / "word").write_text("hello\n")
    dockerd.docker("create", "--name", "making", IMAGE, "true")
    dockerd.docker("cp", str(tmp_path / "word"), "making:/word")
    dockerd.docker("commit", "--change", 'CMD ["cat", "/word"]', "making", APP)
    dockerd.docker("rm", "making")
    yield APP
    dockerd.docker("rmi", "-f", APP, check=False)


async def test_an_image_comes_back_as_it_was_and_without_the_layers_that_are_there(
    dockerd: Dockerd, engine: DockerEngine, app: str, tmp_path: Path
) -> None:
    store = engine.image_store
    image = await store.find(app)
    assert image is not None
    base, own = image.content.layers
    found = [part async for part in store.parts(image, {own}, tmp_path)]
    # What was in the files is gone, but their descriptions tell which parts there were.
    assert sorted(part.digest if isinstance(part, SavedLayer) else "" for part in found) == ["", own]
    configuration = next(part for part in found if isinstance(part, bytes))
    content = b""
    async for part in store.parts(image, {own}, tmp_path):
        if isinstance(part, SavedLayer):
            content = part.file.read()
    layers = [ImageLayer(base, 0), ImageLayer(own, len(content))]

    async def read(layer: ImageLayer) -> AsyncIterator[bytes]:
        assert layer.digest == own
        yield content

    async def breaks(_layer: ImageLayer) -> AsyncIterator[bytes]:
        yield content[:100]
        raise Unavailable("the manager has gone")

    async def damaged(_layer: ImageLayer) -> AsyncIterator[bytes]:
        yield content.replace(b"hello", b"jello")

    dockerd.docker("rmi", app)
    assert await store.present(image.content.layers) == 1
    with pytest.raises(Unavailable, match="the manager has gone"):
        await store.load(loadable(app, configuration, layers, 1, breaks), app)
    with pytest.raises(EngineError, match="invalid diffID"):
        await store.load(loadable(app, configuration, layers, 1, damaged), app)
    assert await store.find(app) is None
    assert await store.present(image.content.layers) == 1
    await store.load(loadable(app, configuration, layers, 1, read), app)
    again = await store.find(app)
    assert again is not None
    assert (again.id, again.content) == (image.id, image.content)
    assert dockerd.docker("run", "--rm", app) == "hello"


async def test_pruning_removes_what_nobody_uses_or_wants_to_keep(
    dockerd: Dockerd, engine: DockerEngine, app: str
) -> None:
    dockerd.docker("tag", app, "other:1")
    dockerd.docker("create", IMAGE, "true")
    every = {"dangling": ("false",)}
    store = engine.image_store
    await store.prune(ImageFilter(filters=every, keep=(app, "other:1")))  # what earlier tests left
    assert (await store.prune(ImageFilter(filters=every, keep=("other:1",)))).removed == ()
    assert (await store.prune(ImageFilter())).removed == ()
    names = {name for image in await store.all(ImageFilter()) for name in image.names}
    assert names == {IMAGE, app, "other:1"}
    assert await store.all(ImageFilter(filters={"since": ("nowhere:1",)})) == ()

    pruned = await store.prune(ImageFilter(filters=every))
    assert {f"untagged: {app}", "untagged: other:1"} < set(pruned.removed)
    assert pruned.reclaimed_bytes > 0
    assert [image.names for image in await store.all(ImageFilter())] == [(IMAGE,)]


async def test_a_build_that_is_only_the_parent_of_the_next_is_found_and_spared(
    dockerd: Dockerd, engine: DockerEngine, app: str
) -> None:
    store = engine.image_store
    first = await store.find(app)
    assert first is not None
    for step in ("2", "3"):
        dockerd.docker("create", "--name", "making", app)
        dockerd.docker("commit", "--change", f"ENV STEP={step}", "making", app)
        dockerd.docker("rm", "making")
    dockerd.docker("create", IMAGE, "true")
    assert await store.find(app, first.content.key) == replace(first, names=())
    await store.prune(ImageFilter(filters={"dangling": ("false",)}), {first.id})
    assert {image.names or image.id for image in await store.every()} == {(IMAGE,), first.id}
    dockerd.docker("rmi", first.id)
