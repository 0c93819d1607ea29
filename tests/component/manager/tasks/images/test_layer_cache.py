"""The layer cache leaves its disk to threads, so that a disk that hangs does not stop its manager."""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.fake_images import digest_of

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.manager.tasks.images import LayerCache, LayerCacheLimits

LIMITS = LayerCacheLimits(most_bytes=8, free_bytes=0, free_share=0.0, unused_s=0.0)


async def add(cache: LayerCache, content: bytes, digest: str = "") -> None:
    async with cache.adding(digest or digest_of(content)) as layer:
        await cache.write(layer, content, needed=())


async def test_the_event_loop_changes_nothing_on_the_disk(tmp_path: Path) -> None:
    cache, on_the_loop = LayerCache(tmp_path / "images", SystemClock(), LIMITS), []

    def watched(function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*args: Any, **kwargs: Any) -> Any:
            if threading.current_thread() is threading.main_thread():
                on_the_loop.append(function.__name__)
            return function(*args, **kwargs)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("link", "mkdir", "open", "rename", "rmdir", "unlink"):
            patch.setattr(os, name, watched(getattr(os, name)))
        await add(cache, b"evicted")
        with pytest.raises(InvalidArgument):
            await add(cache, b"damaged", digest_of(b"other"))
        await add(cache, b"layer")
        async with cache.linked({digest_of(b"layer"): "layer.tar"}, {"manifest": b"[]"}) as directory:
            await cache.tidy()
            found = {path.name: path.read_bytes() for path in directory.iterdir()}
    assert found == {"layer.tar": b"layer", "manifest": b"[]"}
    assert on_the_loop == []
    assert list((tmp_path / "images").iterdir()) == []


async def test_a_layer_that_arrives_twice_has_one_file(tmp_path: Path) -> None:
    cache = LayerCache(tmp_path, SystemClock(), LIMITS)
    await add(cache, b"one")
    await add(cache, b"one")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"one"]
