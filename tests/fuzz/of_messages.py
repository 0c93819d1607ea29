"""What nodes and their containers send, and what they read in etcd."""

import struct

import msgspec
from dnslib import EDNS0, DNSRecord

from fuzz.samples import IMAGE, MAP
from fuzz.target import NOW, Target, objects
from pyswarm.common.docker import image_content, log_frames
from pyswarm.common.errors import PyswarmError
from pyswarm.common.types import NodeDescription, TaskState, TaskStatus
from pyswarm.manager.consensus.raft import messages
from pyswarm.manager.tasks.dispatcher import wire
from pyswarm.manager.tasks.images.supply import configured, described
from pyswarm.overlay.dns import messages as dns
from pyswarm.overlay.dns.answers import Answer
from pyswarm.overlay.etcd.codec import KeyLayout, Mirror
from pyswarm.proto.v1 import dispatcher_pb2

RAFT = [
    messages.Append("a:2377", 3, 9, 4, 2, 3, [(3, b"\0command"), (3, b"\1")]),
    messages.Vote("a:2377", 4, 6, 3, True, False),
    messages.SnapshotChunk("a:2377", 3, 100, 2, 5000, 256, b"piece"),
    messages.Marks("a:2377", 3, [messages.MemberMark("n", "f", 1, 2)]),
]


def reports() -> list[bytes]:
    """An agent's description of its host, and its report of a task."""
    description = NodeDescription(hostname="h1", listening=("tcp/22",))
    status = TaskStatus(state=TaskState.RUNNING, timestamp=NOW)
    return [msgspec.msgpack.encode(description), msgspec.msgpack.encode(status)]


def take_report(data: bytes) -> None:
    """What agents send is read as each of the things that they send."""
    for read in (wire.decode_description, lambda given: wire.decode_status(given, NOW)):
        try:
            msgspec.msgpack.encode(read(data))
        except PyswarmError:
            continue


def attach(data: bytes) -> None:
    """A request to attach a standalone container, as gRPC decodes it."""
    try:
        request = dispatcher_pb2.AttachRequest.FromString(data)
    except Exception:  # noqa: BLE001 - gRPC refuses it
        return
    wire.attachment_request(request)


def questions() -> list[bytes]:
    """Questions to the name server."""
    asked = [
        DNSRecord.question(n, t)
        for n, t in (("web", "A"), ("tasks.web.", "AAAA"), ("2.0.0.10.in-addr.arpa", "PTR"))
    ]
    asked[0].add_ar(EDNS0(udp_len=4096))
    head = struct.pack("!6H", 1, 0x100, 1, 0, 0, 0)
    return [*(bytes(one.pack()) for one in asked), head + b"\xc0\x0c\0\1\0\1", head + b"\1a\xc0\x0c\0\1\0\1"]


def answer_question(packet: bytes) -> None:
    """Every packet gets an answer that fits, or none."""
    for tcp in (False, True):
        found = dns.read(packet, tcp=tcp)
        if isinstance(found, dns.DnsQuery):
            for answer, addrs in ((Answer(), ["10.0.0.2"] * 9), (Answer(name="web.1.app"), [])):
                assert len(dns.write(found, answer, addrs)) <= max(found.limit_bytes, len(packet) + 600)


def take_map(data: bytes) -> None:
    """Values in etcd, under each kind of key."""
    keys = KeyLayout()
    mirror = Mirror(keys)
    for name in (
        b"nodes/n1",
        b"networks/n1",
        b"services/s1",
        b"endpoints/n1/t1",
        b"fence",
        b"synced",
        b"complete",
        b"?",
    ):
        mirror.apply(keys.root + name, data)
    mirror.snapshot()


def read_log(data: bytes) -> None:
    """The frames of a log, as agents send them."""
    for line in log_frames.lines(data):
        assert len(line.time) == log_frames.TIME_CHARS


def take_image(data: bytes) -> None:
    """What a node says of an image that it sends."""
    content = image_content.content_from_configuration(IMAGE)
    for read in (
        lambda: described(data, content.key),
        lambda: configured(content, data),
        lambda: image_content.content_from_configuration(data),
    ):
        try:
            read()
        except (PyswarmError, ValueError):
            continue


TARGETS: dict[str, Target] = {
    "raft-message": Target(messages.decode, lambda: [messages.encode(one) for one in RAFT], share=8),
    "agent-report": Target(take_report, reports, form="msgpack", share=8),
    "attachment": Target(
        attach,
        lambda: [
            dispatcher_pb2.AttachRequest(
                session_id="s", network="app", addr="10.1.0.9", names=["web", "www"], nameservers=["10.0.0.1"]
            ).SerializeToString()
        ],
    ),
    "dns": Target(answer_question, questions, (), share=8),
    "etcd-value": Target(take_map, objects(*MAP), (), form="json"),
    "log": Target(read_log, lambda: [log_frames.frame(1, b"2026-05-01T00:00:00.000000000Z a line\n") * 3]),
    "image": Target(
        take_image, lambda: [IMAGE, image_content.content_from_configuration(IMAGE).text], form="json", share=2
    ),
}
