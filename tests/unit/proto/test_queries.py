"""Nodes of other releases know the queries by their names and encodings."""

import msgspec

from pyswarm.proto import jobs, queries
from pyswarm.proto.queries import Query, decode_body, encode_body

QUERIES = [value for value in vars(queries).values() if isinstance(value, Query)]
RELEASED_QUERIES = """
bind.inspect container.listeners container.signal engine.link exec.signal image.architectures image.digest
image.fetch image.find image.give image.inventory image.list image.prune image.push image.remove image.save
image.volumes job.run network.check network.isolate network.paths network.refusals network.rules
node.ping node.proofs
node.report path.inspect path.mark-moved repository.request trash.list trash.purge trash.undelete usage.read
volume.compare volume.foreign-use volume.grow volume.keeper-fault volume.list volume.prune
volume.remove volume.synchronous
"""


def test_the_queries_keep_their_names() -> None:
    names = [query.name for query in QUERIES]
    assert len(names) == len(set(names))
    assert set(RELEASED_QUERIES.split()) <= set(names)


def test_no_request_or_reply_is_an_empty_body() -> None:
    assert encode_body(None, queries.NETWORK_PATHS.request) == b""
    assert decode_body(b"", queries.REMOVE_VOLUME.reply) is None


def test_a_missing_image_is_nil_and_not_an_empty_body() -> None:
    assert encode_body(None, queries.IMAGE_VOLUMES.reply) == b"\xc0"
    assert decode_body(b"\xc0", queries.IMAGE_VOLUMES.reply) is None


def test_a_report_is_sent_as_it_is() -> None:
    assert encode_body(b"\xc1", queries.NODE_REPORT.reply) == b"\xc1"
    assert decode_body(b"\xc1", queries.NODE_REPORT.reply) == b"\xc1"


def test_other_bodies_are_messagepack() -> None:
    assert encode_body("h1:2377", queries.LINK_ENGINE.request) == msgspec.msgpack.encode("h1:2377")


def test_the_jobs_keep_their_names() -> None:
    names = [each.name for each in vars(jobs).values() if isinstance(each, jobs.JobKind)]
    released = {
        "backup": "check create discard download drop prune restore survey",
        "conversion": "abort copy prepare switch",
        "move": "discard install measure prepare receive remove send",
        "replacement": "check discard prepare swap",
        "replica": "drop forget list prepare promote receive release send set-aside set-aside-by-name "
        "undo-promotion",
        "sync": "discard receive write",
    }
    assert len(names) == len(set(names))
    assert {f"{group}.{name}" for group, text in released.items() for name in text.split()} <= set(names)
