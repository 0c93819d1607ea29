"""What an image is, how it gets out of an engine's archive and into another, and whose image counts."""

import gzip
import importlib
import io
import json
import os
import sys
import tarfile
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.fake_images import a_configuration, digest_of, saved

from pyswarm.agent.engine import EngineError
from pyswarm.agent.engine.archives import ImageLayer, SavedLayer, loadable, parts_of
from pyswarm.agent.engine.localimages import prunable
from pyswarm.agent.images.received import ReceivedImages
from pyswarm.agent.images.transfer import manager_order, require_architecture
from pyswarm.common.docker.architecture import architecture
from pyswarm.common.docker.image import name_in_store
from pyswarm.common.docker.image_content import (
    configuration_for,
    content_from_configuration,
    content_from_inspect,
    content_from_text,
)
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.types import ImageCopy, ImageFilter, ImageInfo
from pyswarm.manager.tasks.images.choice import difference, in_order
from pyswarm.manager.tasks.images.supply import sources

BASE, TOP = b"base" * 5000, b"top" * 5000
KEY, OTHER = "a" * 64, "b" * 64


def test_an_image_is_the_same_whatever_engines_say_of_it() -> None:
    configuration = a_configuration(BASE, TOP, Env=["PATH=/bin"], Cmd=["sh"], Image="sha256:x", Labels=None)
    shown = {
        "Id": "sha256:1",
        "Architecture": architecture(os.uname().machine),
        "Os": "linux",
        "Config": {"Hostname": "", "Env": ["PATH=/bin"], "Cmd": ["sh"], "Labels": {}, "Tty": False},
        "RootFS": {"Type": "layers", "Layers": [digest_of(BASE), digest_of(TOP)]},
    }
    content = content_from_configuration(configuration)
    assert content_from_inspect(shown) == content == content_from_text(content.text)
    imported_again = a_configuration(BASE, TOP, created="2027-01-01T00:00:00Z", Env=["PATH=/bin"], Cmd=["sh"])
    assert content_from_configuration(imported_again).key == content.key
    others = (a_configuration(TOP, BASE, Cmd=["sh"]), a_configuration(BASE, TOP, Cmd=["sh"], User="0"))
    assert content.key not in {content_from_configuration(other).key for other in others}


def test_an_image_with_a_registrys_digest_gets_a_tag_elsewhere() -> None:
    digest = f"sha256:{'0a' * 32}"
    assert name_in_store(f"r.example:5000/web:1@{digest}") == "r.example:5000/web:from-swarm-0a0a0a0a0a0a"
    assert name_in_store(f"docker.io/library/web@{digest}") == "web:from-swarm-0a0a0a0a0a0a"
    assert name_in_store("r.example:5000/web") == "r.example:5000/web:latest"


def test_an_image_for_other_processors_is_refused() -> None:
    for configuration in (b'{"architecture": "arm64"}', b"{}"):
        require_architecture(configuration, "aarch64")
    with pytest.raises(FailedPrecondition, match="made for arm64, and this host has amd64"):
        require_architecture(b'{"architecture": "arm64"}', "x86_64")


def test_a_configuration_that_engines_would_read_otherwise_is_not_passed_on() -> None:
    """Engines take keys in any case, and join what is there twice."""
    good = a_configuration(BASE, Cmd=["sh"])
    content = content_from_configuration(good)
    evil = '{"Cmd": ["evil"]}'
    others = f'"config": {evil}, "Config": {evil}, "Rootf\u017f": 1, "history": [{{"created_by": "x"}}]'
    text = f"{{{others}, {good.decode()[1:]}"
    made = json.loads(configuration_for(content, text.encode()))
    assert "evil" not in str(made)
    assert made.keys() == {"architecture", "os", "created", "config", "rootfs", "history"}
    assert content_from_configuration(json.dumps(made).encode()) == content


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"[]",
        b"1",
        b"{}",
        b'["a", "b", {}, []]',
        b'["a", "b", {}, ["sha256:../../x"]]',
        b'["a", "b", {}, [7]]',
    ],
)
def test_what_describes_no_image_is_refused(text: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - its kinds are many
        content_from_text(text)
    with pytest.raises(ValueError):  # noqa: PT011
        content_from_configuration(text)


def picked(archive: bytes, layers: tuple[bytes, ...], wanted: set[str], folder: Path) -> dict[str, bytes]:
    """The parts of an archive: layers by digest, and the configuration."""
    found = {}
    for part in parts_of(io.BytesIO(archive), tuple(map(digest_of, layers)), wanted, folder):
        if isinstance(part, SavedLayer):
            found[part.digest] = part.file.read()
            assert len(found[part.digest]) == part.size
        else:
            found["configuration"] = part
    return found


def test_layers_are_found_in_archives_that_do_not_name_them(tmp_path: Path) -> None:
    configuration = a_configuration(BASE, TOP, Cmd=["sh"])
    found = picked(saved(configuration, [BASE, TOP]), (BASE, TOP), {digest_of(TOP)}, tmp_path)
    assert found == {digest_of(TOP): TOP, "configuration": configuration}
    assert list(tmp_path.iterdir()) == []


def in_zstd_frames(data: bytes) -> bytes:
    """Compresses as zstd:chunked does: in several frames, followed by one that decoders skip."""
    zstd = importlib.import_module("compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd")
    return zstd.compress(data[:100]) + zstd.compress(data[100:]) + b"\x50\x2a\x4d\x18\x03\0\0\0toc"


@pytest.mark.parametrize("compress", [gzip.compress, in_zstd_frames])
def test_compressed_layers_are_passed_on_uncompressed(tmp_path: Path, compress: Callable[[bytes], bytes]) -> None:
    configuration, wanted = a_configuration(BASE), {digest_of(BASE)}
    assert picked(saved(configuration, [compress(BASE)]), (BASE,), wanted, tmp_path)[digest_of(BASE)] == BASE
    for damaged in (compress(BASE)[:4] + b"\xff" * 100, compress(BASE)[:15]):
        with pytest.raises(EngineError, match="a layer of the image cannot be decompressed"):
            picked(saved(configuration, [damaged]), (BASE,), wanted, tmp_path)


@pytest.mark.parametrize(
    "parts",
    [
        {"config": {"cmd": ["sh"]}},
        {"config": {"Cmd": ["sh"], "StopTimeout": 5, "Unknown": 1}},
        {"config": None, "history": None, "author": None},
        {"history": [{"created_by": None, "empty_layer": None}]},
    ],
)
def test_an_image_is_passed_on_as_its_engine_shows_it(tmp_path: Path, parts: dict[str, Any]) -> None:
    shown = content_from_configuration(a_configuration(BASE, Cmd=["sh"]))
    file = json.dumps(json.loads(a_configuration(BASE)) | parts).encode()
    found = picked(saved(file, [BASE]), (BASE,), set(), tmp_path)
    assert content_from_configuration(configuration_for(shown, found["configuration"])) == shown


async def test_an_archive_for_an_engine_lacks_what_the_engine_has() -> None:
    configuration = a_configuration(BASE, TOP, TOP)
    layers = [ImageLayer(digest_of(layer), len(layer)) for layer in (BASE, TOP, TOP)]

    async def read(layer: ImageLayer) -> AsyncIterator[bytes]:
        content = {digest_of(BASE): BASE, digest_of(TOP): TOP}[layer.digest]
        yield content[:700]
        yield content[700:]

    for present, expected in ((0, [BASE, TOP]), (1, [TOP]), (3, [])):
        archive = b"".join([piece async for piece in loadable("app:1", configuration, layers, present, read)])
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            found = {member.name: files.extractfile(member).read() for member in files}  # type: ignore[union-attr]
        (manifest,) = json.loads(found["manifest.json"])
        assert manifest["RepoTags"] == ["app:1"]
        assert found[manifest["Config"]] == configuration
        assert [manifest["Layers"].count(path) for path in manifest["Layers"]] == [1, 2, 2]
        assert [content for path, content in found.items() if path.endswith("layer.tar")] == expected


def test_pruning_takes_what_the_filters_say() -> None:
    def image(name: str, created_s: int, **fields: Any) -> ImageInfo:
        return ImageInfo(id=name, created_s=created_s, **{"names": (f"{name}:1",), **fields})

    images = [
        image("old", 100, labels={"tier": "test"}),
        image("new", 900),
        image("used", 500),
        image("dangling", 300, names=()),
        image("pulled", 200, names=(), digests=("reg/app@sha256:1",)),
    ]

    def pruned(keep: tuple[str, ...] = (), **filters: str) -> list[str]:
        wanted = ImageFilter(filters={name: (value,) for name, value in filters.items()}, keep=keep)
        return [found.id for found in prunable(images, {"used"}, wanted, 1000.0)]

    assert pruned() == pruned(dangling="true") == ["dangling", "pulled"]
    assert pruned(dangling="false") == ["new", "dangling", "pulled", "old"]
    assert pruned(("new:1",), dangling="false", until="1m") == ["dangling", "pulled", "old"]
    assert pruned(dangling="false", until="13m") == ["pulled", "old"]
    assert pruned(dangling="false", label="tier=test") == ["old"]
    assert pruned(dangling="false", **{"label!": "tier"}) == ["new", "dangling", "pulled"]
    with pytest.raises(InvalidArgument):
        pruned(until="never")
    with pytest.raises(InvalidArgument, match="dangling=yes"):
        pruned(dangling="yes")


def a_copy(host: str, key: str = KEY) -> ImageCopy:
    return ImageCopy(node_id=host, hostname=host, key=key)


def test_the_image_on_the_manager_where_the_user_is_counts() -> None:
    copies = [a_copy("w1", OTHER), a_copy("h3", OTHER), a_copy("h2"), a_copy("h1")]
    found = in_order(copies, {"h1", "h2", "h3"}, first="h2")
    assert [copy.hostname for copy in found] == ["h2", "h1", "h3", "w1"]
    copies[2] = replace(copies[2], from_swarm=True)
    assert [copy.hostname for copy in in_order(copies, {"h1", "h2", "h3"}, first="h2")] == ["h1", "h3", "h2", "w1"]
    assert difference("app:1", found) == "h3, w1 have another image app:1 than h2"
    assert difference("app:1", found[:2]) == difference("app:1", []) == ""


def test_only_what_a_name_meant_when_the_service_was_made_is_taken() -> None:
    copies = [a_copy("h1", OTHER), a_copy("h2"), a_copy("h3")]
    assert [copy.hostname for copy in sources("app:1", KEY, copies, own="h3")] == ["h3", "h2"]
    assert [copy.hostname for copy in sources("app:1", "", copies, own="h3")] == ["h1"]
    with pytest.raises(NotFound, match="has changed on h1 since the service was created"):
        sources("app:1", KEY, copies[:1], own="h3")
    with pytest.raises(NotFound, match="no node that answers has the image app:1"):
        sources("app:1", KEY, [], own="h3")


def test_nodes_ask_the_same_manager_for_an_image_and_the_leader_last() -> None:
    managers = [f"10.0.0.{number}:2377" for number in range(1, 6)]
    leader = managers[0]
    order = manager_order(managers, leader, "app:1")
    assert (order[-1], sorted(order)) == (leader, managers)
    assert manager_order(managers[::-1], leader, "app:1") == order
    assert len({manager_order(managers, leader, f"app:{number}")[0] for number in range(50)}) == 4


def test_a_damaged_record_of_the_images_that_came_from_the_swarm_is_recreated(tmp_path: Path) -> None:
    """Otherwise the host would reject every task whose image has a tag."""
    (tmp_path / "brought").write_bytes(b"\0" * 100)
    assert not ReceivedImages(tmp_path / "brought").key("app:1")
    ReceivedImages(tmp_path / "brought").put("app:1", "key")
    assert ReceivedImages(tmp_path / "brought").key("app:1") == "key"
