"""``pyswarm image`` and the API below it."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.gateway_fakes import Rig, run, running_gateway

from pyswarm.common.types import ImageArrival, ImageInfo, ImagesPruned
from pyswarm.common.types.image import RemovalCheck
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

NEW = 1_767_225_600


class Images:
    """The images of a cluster, in place of those of its managers."""

    def __init__(self, rig: Rig) -> None:
        self.asked: list[Any] = []
        self.error = ""
        for name in ("list_images", "call"):
            setattr(rig.control, name, getattr(self, name))

    async def list_images(self, filters: Any = None, node: str = "", warn: Any = None) -> list[ImageInfo]:
        self.asked.append((filters, node))
        shop = {"key": "k1", "names": ("shop:1",), "size_bytes": 7_230_000, "created_s": NEW}
        warn("node h9 is left out: the node does not answer")
        return [
            ImageInfo(node_id="id-h10", hostname="h10", id="sha256:0123456789abcdef", **shop),
            ImageInfo(node_id="id-h2", hostname="h2", id="sha256:fedcba9876543210", **shop),
            ImageInfo(
                node_id="id-h2",
                hostname="h2",
                id="sha256:2",
                digests=("reg:5000/app@sha256:1",),
                created_s=NEW - 1,
            ),
            ImageInfo(
                node_id="id-h3", hostname="h3", id="sha256:3", names=("shop:1",), key="k2", created_s=NEW - 2
            ),
            ImageInfo(node_id="id-h3", hostname="h3", id="sha256:4", created_s=NEW - 3),
        ]

    async def call(self, call: Any, asked: Any) -> Any:
        if call is calls.PRUNE_IMAGES:
            return self._prune(asked)
        assert call is (calls.FOLLOW_IMAGE if asked.push_id else calls.PUSH_IMAGE)
        return self._push(asked)

    def _prune(self, asked: pb.ImagesRequest) -> pb.ListReply:
        self.asked.append(({name: list(given.values) for name, given in asked.filters.items()}, asked.node))
        pruned = ImagesPruned(
            hostname="h2", removed=("untagged: shop:1", "deleted: sha256:1"), reclaimed_bytes=5000
        )
        return pb.ListReply(objects=[msgspec.msgpack.encode(pruned)])

    def _push(self, asked: pb.PushImageRequest) -> pb.PushImageReply:
        self.asked.append((asked.name, asked.node, asked.key, asked.push_id))
        state = "there" if asked.key else "coming"
        arrivals = (
            ImageArrival(node_id="id-h1", hostname="h1", state="there"),
            ImageArrival(
                node_id="id-h2", hostname="h2", state=state, received_bytes=1_500_000, total_bytes=3_000_000
            ),
            ImageArrival(
                node_id="id-h3", hostname="h3", state="failed" if self.error else "there", error=self.error
            ),
        )
        return pb.PushImageReply(key="k1", push_id="p1", arrivals=map(msgspec.msgpack.encode, arrivals))


async def pyswarm(rig: Rig, *argv: str) -> tuple[int, list[str], str]:
    code, out, err = await run("pyswarm", "image", *argv, PYSWARM_HOST=f"unix://{rig.socket}")
    return code, out.splitlines(), err


@pytest.fixture
async def rig(tmp_path: Path) -> Any:
    async with running_gateway(tmp_path) as rig:
        code, _, err = await run("pyswarm", "swarm", "init", PYSWARM_HOST=f"unix://{rig.socket}")
        assert code == 0, err
        yield rig


async def test_images_with_the_same_content_are_in_one_line(rig: Rig) -> None:
    images = Images(rig)
    form = "{{.Repository}} {{.Tag}} {{.Digest}} {{.ID}} {{.Size}} {{.Nodes}}"
    code, lines, err = await pyswarm(rig, "ls", "--format", form, "--filter", "node=h2", "sh*")
    assert (code, err) == (0, "WARNING: node h9 is left out: the node does not answer\n")
    assert lines == [
        "shop 1 <none> 0123456789ab 7.23MB h2, h10",
        "reg:5000/app <none> sha256:1 2 0B h2",
        "shop 1 <none> 3 0B h3",
        "<none> <none> <none> 4 0B h3",
    ]
    assert images.asked == [({"reference": ["sh*"]}, "h2")]
    assert (await pyswarm(rig, "ls", "-q"))[1] == ["0123456789ab", "2", "3", "4"]
    code, _, err = await pyswarm(rig, "ls", "--filter", "colour=red")
    assert (code, err) == (1, "Error response from daemon: invalid filter 'colour'\n")


async def test_a_push_is_watched_to_its_end(rig: Rig) -> None:
    images = Images(rig)
    code, lines, err = await pyswarm(rig, "push", "shop:1")
    assert (code, err) == (0, "")
    assert lines == ["h1: has the image", "h2: 1.5MB of 3MB", "h3: has the image", "h2: has the image"]
    assert images.asked == [("shop:1", "", "", ""), ("shop:1", "", "k1", "p1")]
    images.error = "no space left on device"
    code, _, err = await pyswarm(rig, "push", "-q", "shop:1")
    assert (code, err) == (1, "h3: no space left on device\n")


async def test_pruning_asks_first_and_says_what_went_where(rig: Rig) -> None:
    images = Images(rig)
    code, lines, _ = await pyswarm(rig, "prune", "--all")
    assert (code, images.asked) == (130, [])
    assert lines[0].startswith("WARNING! This will remove all images without at least one container")
    code, lines, _ = await pyswarm(rig, "prune", "-f", "--filter", "until=24h")
    assert (code, images.asked) == (0, [({"until": ["24h"], "dangling": ["true"]}, "")])
    said = ["h2: untagged: shop:1", "h2: deleted: sha256:1", "", "Total reclaimed space: 5kB"]
    assert lines == ["Deleted Images:", *said]


async def test_the_engine_gets_only_removals_that_spare_what_services_need(rig: Rig) -> None:
    async def docker(*argv: str) -> tuple[str, list[str]]:
        rig.engine.seen.clear()
        _, out, err = await run("docker", "image", *argv, DOCKER_HOST=f"unix://{rig.socket}")
        return out + err, [path.partition("/images/")[2] for method, path, _ in rig.engine.seen if method != "GET"]

    assert [path.partition("?")[0] for path in (await docker("prune", "-f"))[1]] == ["prune"]
    rig.node.pruned = ImagesPruned(removed=("untagged: old:1", "deleted: sha256:1"), reclaimed_bytes=5000)
    said = "Deleted Images:\nuntagged: old:1\ndeleted: sha256:1\n\nTotal reclaimed space: 5kB\n"
    assert await docker("prune", "-f") == (said, [])

    rig.node.removal_check = RemovalCheck(needed_by="web")
    said, passed_on = await docker("rm", "r.example/shop:1")
    assert "unable to remove r.example/shop:1 (must be forced) - service web needs the image" in said
    assert passed_on == []
    assert (await docker("rm", "--force", "r.example/shop:1"))[1] == ["r.example/shop:1?force=1"]
    rig.node.removal_check = RemovalCheck(keeps_parents=True)
    assert (await docker("rm", "shop:2"))[1] == ["shop:2?noprune=1"]
