"""Which names the resolver answers for which client, and that it survives any packet."""

import struct
from pathlib import Path

import msgspec
import pytest
from dnslib import EDNS0, QTYPE, DNSBuffer, DNSHeader, DNSRecord
from hypothesis import given, settings
from hypothesis import strategies as st

from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import Answer, ClusterNames, may_be_ours, rotated
from pyswarm.overlay.dns.messages import DnsQuery, DnsRefusal
from pyswarm.overlay.dns.upstream import ResolvConf
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork

A, AAAA, PTR, TXT = 1, 28, 12, 16


def endpoint(
    task: str,
    addr: str,
    *,
    service: str = "web",
    slot: int = 1,
    network: str = "n1",
    ready: bool = True,
    place: str = "",
) -> EndpointEntry:
    return EndpointEntry(
        endpoint_id=task,
        network_id=network,
        addr=addr,
        mac="02:42:00:00:00:00",
        node_id="node",
        service_id=f"id-of-{service}",
        service_name=service,
        slot=slot,
        ready=ready,
        place=place or msgspec.UNSET,
    )


def state(*endpoints: EndpointEntry) -> OverlayState:
    networks = {
        f"n{i}": NetworkEntry(f"n{i}", f"net{i}", 4096 + i, f"10.0.{i}.0/24", f"10.0.{i}.1", 1450) for i in (1, 2)
    }
    return OverlayState(networks=networks, endpoints={(e.network_id, e.endpoint_id): e for e in endpoints})


STATE = state(
    endpoint("t1", "10.0.1.2", slot=1),
    endpoint("t2", "10.0.1.3", slot=2),
    endpoint("t3", "10.0.1.4", slot=3, ready=False),
    endpoint("t4", "10.0.2.9", service="Db", slot=1, network="n2"),
    endpoint("t5", "10.0.1.9", service="everywhere", slot=0),
    endpoint("t6", "10.0.1.10", service="job", slot=1, place="0"),
)


def ask(name: str, qtype: int = A, networks: frozenset[str] = frozenset({"n1"})) -> Answer | None:
    return ClusterNames(STATE).answer(tuple(name.split(".")), qtype, networks)


@pytest.mark.parametrize(
    ("name", "addrs"),
    [
        ("web", ("10.0.1.2", "10.0.1.3")),
        ("tasks.web", ("10.0.1.2", "10.0.1.3")),
        ("web.1", ("10.0.1.2",)),
        ("web.2.t2", ("10.0.1.3",)),
        ("web.3", ()),
        ("everywhere", ("10.0.1.9",)),
        ("everywhere.t5", ("10.0.1.9",)),
        ("everywhere.node.t5", ("10.0.1.9",)),
        ("web.net1", ("10.0.1.2", "10.0.1.3")),
        ("tasks.web.net1", ("10.0.1.2", "10.0.1.3")),
        ("web.2.t2.net1", ("10.0.1.3",)),
        ("job.0", ("10.0.1.10",)),
        ("job.0.t6", ("10.0.1.10",)),
    ],
)
def test_names_give_the_addresses_of_ready_tasks(name: str, addrs: tuple[str, ...]) -> None:
    assert ask(name) == Answer(addrs=addrs)


@pytest.mark.parametrize("name", ["db", "tasks.db", "db.1", "web.4", "everywhere.0", "job.1", "example.com", ""])
def test_names_on_other_networks_are_left_to_other_servers(name: str) -> None:
    assert ask(name) is None


def test_a_client_sees_the_names_of_its_networks_only() -> None:
    both = frozenset({"n1", "n2"})
    assert ask("db", networks=both) == Answer(addrs=("10.0.2.9",))
    assert ask("web.1", networks=both) == Answer(addrs=("10.0.1.2",))
    assert ask("web", networks=frozenset()) is None


@pytest.mark.parametrize("qtype", [AAAA, TXT, PTR])
def test_a_question_for_anything_but_ipv4_addresses_gets_an_empty_answer(qtype: int) -> None:
    assert ask("web", qtype) == Answer()


def test_a_name_that_is_too_long_for_the_dns_is_in_no_answer() -> None:
    name = "shop_" + "w" * 63
    service = ServiceEntry(f"id-of-{name}", name, (ServiceNetwork("n1", "10.0.1.7", ("w" * 63,)),))
    known = state(endpoint("t1", "10.0.1.2", service=name))
    names = ClusterNames(
        OverlayState(networks=known.networks, endpoints=known.endpoints, services={service.service_id: service})
    )
    assert names.answer(("tasks", "w" * 63), A, frozenset({"n1"})) == Answer(addrs=("10.0.1.2",))
    for host in ("2", "7"):
        assert names.answer((host, "1", "0", "10", "in-addr", "arpa"), PTR, frozenset({"n1"})) == Answer(rcode=3)


def test_a_reverse_lookup_gives_the_task() -> None:
    assert ask("3.1.0.10.in-addr.arpa", PTR) == Answer(name="web.2.t2.net1")
    assert ask("9.1.0.10.in-addr.arpa", PTR) == Answer(name="everywhere.node.t5.net1")
    assert ask("9.2.0.10.in-addr.arpa", PTR) == Answer(rcode=3), "another network's"
    assert ask("200.1.0.10.in-addr.arpa", PTR) == Answer(rcode=3), "nobody's, but of no use to others either"
    for elsewhere in ("8.8.8.8.in-addr.arpa", "x.1.0.10.in-addr.arpa", "999.1.0.10.in-addr.arpa"):
        assert ask(elsewhere, PTR) is None


def test_a_label_that_contains_a_dot_is_not_a_name_of_the_cluster() -> None:
    assert ClusterNames(STATE).answer(("tasks.web",), A, frozenset({"n1"})) is None


def test_only_names_in_the_form_of_the_clusters_may_belong_to_it() -> None:
    assert all(may_be_ours(name.split(".")) for name in ("web", "tasks.web", "web.3"))
    assert not any(may_be_ours(name.split(".")) for name in ("example.com", "a.b.c", "1.0.0.10.in-addr.arpa"))


def test_the_addresses_of_a_name_take_turns_at_coming_first() -> None:
    assert [rotated(["a", "b", "c"], turn)[0] for turn in range(4)] == ["a", "b", "c", "a"]
    assert rotated([], 5) == []


# --- messages ---


def query(name: str, qtype: str = "A", *, tcp: bool = False, edns: int = 0) -> DnsQuery:
    record = DNSRecord.question(name, qtype)
    if edns:
        record.add_ar(EDNS0(udp_len=edns))
    question = messages.read(record.pack(), tcp=tcp)
    assert isinstance(question, DnsQuery)
    return question


def test_an_answer_repeats_the_question_as_it_was_asked() -> None:
    question = query("WeB", edns=4096)
    assert question.labels == ("web",)
    reply = DNSRecord.parse(messages.write(question, Answer(), ["10.0.1.2"]))
    assert reply.header.id == question.record.header.id
    assert str(reply.q.qname) == "WeB."
    assert (str(reply.rr[0].rname), str(reply.rr[0].rdata), reply.rr[0].ttl) == ("WeB.", "10.0.1.2", 0)
    assert [rr.rtype for rr in reply.ar] == [QTYPE.OPT]


def test_the_answer_to_a_reverse_lookup() -> None:
    reply = DNSRecord.parse(messages.write(query("3.1.0.10.in-addr.arpa", "PTR"), Answer(name="web.2.t2"), ()))
    assert str(reply.rr[0].rdata) == "web.2.t2."


@settings(max_examples=200, deadline=None)
@given(
    st.lists(st.text("abcXYZ019-_", min_size=1, max_size=63), min_size=1, max_size=3),
    st.sampled_from(["A", "AAAA", "ANY"]),
    st.sampled_from([0, 100, 1232]),
    st.integers(0, 60),
    st.sampled_from([0, 3]),
)
def test_answers_packed_by_hand_equal_those_of_dnslib(
    labels: list[str], qtype: str, edns: int, count: int, rcode: int
) -> None:
    question = query(".".join(labels), qtype, edns=edns)
    assert question.labels == tuple(label.lower() for label in labels)
    asked = question.record
    assert (question.qtype, question.edns) == (asked.q.qtype, bool(edns))
    assert question.packet[12:].startswith(question.raw)
    packet = messages.write(question, Answer(rcode=rcode), [f"10.0.0.{number}" for number in range(count)])
    reply = DNSRecord.parse(packet)
    assert bytes(reply.pack()) == packet
    header = reply.header
    assert (header.id, header.qr, header.rd, header.ra, header.rcode) == (asked.header.id, 1, 1, 1, rcode)
    assert reply.q == asked.q


@pytest.mark.parametrize(("edns", "limit"), [(0, 512), (100, 512), (1000, 1000), (65535, 1232)])
def test_an_answer_that_does_not_fit_is_marked_as_truncated(edns: int, limit: int) -> None:
    addrs = [f"10.0.{i // 250}.{i % 250}" for i in range(1000)]
    packet = messages.write(query("web", edns=edns), Answer(), addrs)
    reply = DNSRecord.parse(packet)
    assert limit - 16 < len(packet) <= limit
    assert reply.header.tc
    assert [str(rr.rdata) for rr in reply.rr] == addrs[: len(reply.rr)]
    whole = DNSRecord.parse(messages.write(query("web", tcp=True), Answer(), addrs))
    assert (len(whole.rr), whole.header.tc) == (1000, 0)


def test_packets_without_a_question_are_refused_or_ignored() -> None:
    good = DNSRecord.question("web").pack()
    assert messages.read(b"", tcp=False) == DnsRefusal(None)
    assert messages.read(good[:11], tcp=False) == DnsRefusal(None)
    assert messages.read(good[:2] + b"\x81" + good[3:], tcp=False) == DnsRefusal(None), "an answer"
    for packet, rcode in (
        (good[:-3], messages.FORMERR),
        (good + bytes(messages.MAX_QUERY_BYTES), messages.FORMERR),
        (good[:4] + b"\0\0" + good[6:], messages.FORMERR),
        (good[:2] + b"\x28" + good[3:], messages.NOTIMP),
        (good[:-2] + b"\0\x03", messages.REFUSED),
    ):
        refusal = messages.read(packet, tcp=False)
        assert isinstance(refusal, DnsRefusal)
        assert refusal.packet is not None
        header = DNSHeader.parse(DNSBuffer(refusal.packet))
        assert (header.id, header.qr, header.rcode) == (struct.unpack("!H", good[:2])[0], 1, rcode)


def test_only_an_answer_to_the_question_counts() -> None:
    question = query("example.com")
    reply = question.record.reply().pack()
    query_id = reply[:2]
    assert messages.answers(reply, query_id, question)
    assert messages.answers(reply[:12] + reply[12:].upper(), query_id, question), "letters' case does not count"
    assert not messages.answers(reply, bytes([query_id[0] ^ 1, query_id[1]]), question)
    assert not messages.answers(question.packet, query_id, question)
    assert not messages.answers(query("example.org").record.reply().pack(), query_id, question)
    assert not messages.answers(reply[:5], query_id, question)


def survives(packet: bytes, tcp: bool) -> None:
    question = messages.read(packet, tcp=tcp)
    if isinstance(question, DnsQuery):
        answer = ClusterNames(STATE).answer(question.labels, question.qtype, frozenset({"n1"})) or Answer()
        assert len(messages.write(question, answer, answer.addrs)) <= question.limit_bytes
        assert messages.failure(question)[3] & 0xF == messages.SERVFAIL
    elif question.packet is not None:
        assert len(question.packet) == messages.HEADER_BYTES


@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=600), st.booleans())
def test_the_resolver_survives_random_packets(packet: bytes, tcp: bool) -> None:
    survives(packet, tcp)


@settings(max_examples=500, deadline=None)
@given(
    st.sampled_from(["web", "tasks.web", "3.1.0.10.in-addr.arpa", "a" * 63 + ".b", "."]),
    st.lists(st.tuples(st.integers(0, 80), st.integers(0, 255)), max_size=6),
    st.binary(max_size=40),
    st.integers(0, 80),
)
def test_the_resolver_survives_damaged_questions(
    name: str, changes: list[tuple[int, int]], tail: bytes, cut: int
) -> None:
    record = DNSRecord.question(name)
    record.add_ar(EDNS0(udp_len=1232))
    packet = bytearray(record.pack() + tail)
    for at, value in changes:
        packet[at % len(packet)] = value
    survives(bytes(packet[: len(packet) - cut % 30] if cut > 40 else packet), tcp=False)


# --- the host's servers ---


def test_the_hosts_servers_are_read_again_and_never_include_the_resolver(tmp_path: Path) -> None:
    path = tmp_path / "resolv.conf"
    servers = ResolvConf(str(path), "169.254.53.53")
    assert servers() == ()
    path.write_text(
        "search x\nnameserver 169.254.53.53\n# nameserver 1.1.1.1\nnameserver 9.9.9.9\nnameserver nine\n"
    )
    assert servers() == (("9.9.9.9", 53),)
    path.write_text("nameserver fe80::1%eth0\nnameserver 10.0.0.1\n" + "nameserver 10.0.0.2\n" * 3)
    assert servers() == (("fe80::1%eth0", 53), ("10.0.0.1", 53), ("10.0.0.2", 53))
    path.unlink()
    assert servers() == ()


# --- virtual IPs and aliases ---


def placed(name: str, vip: str = "", *aliases: str, network: str = "n1") -> ServiceEntry:
    return ServiceEntry(f"id-of-{name}", name, networks=(ServiceNetwork(network, vip, aliases),))


def with_services(*services: ServiceEntry) -> ClusterNames:
    return ClusterNames(msgspec.structs.replace(STATE, services={s.service_id: s for s in services}))


def test_a_service_with_a_virtual_ip_is_found_by_it_and_its_tasks_by_theirs() -> None:
    names = with_services(placed("web", "10.0.1.250", "Www", "db.inside"))
    n1 = frozenset({"n1"})
    for name in ("web", "www", "db.inside"):
        assert names.answer(tuple(name.split(".")), A, n1) == Answer(addrs=("10.0.1.250",), virtual=True)
        assert names.answer(tuple(name.split(".")), A, frozenset({"n2"})) is None
    for name in ("web", "www"):
        assert names.answer(("tasks", name), A, n1) == Answer(addrs=("10.0.1.2", "10.0.1.3"))
    assert names.answer(("web", "2"), A, n1) == Answer(addrs=("10.0.1.3",))
    assert names.answer(("250", "1", "0", "10", "in-addr", "arpa"), PTR, n1) == Answer(name="web")


def test_without_a_virtual_ip_names_and_aliases_give_the_tasks() -> None:
    names = with_services(placed("web", "", "www"), placed("empty", "", "www"))
    n1 = frozenset({"n1"})
    assert names.answer(("web",), A, n1) == Answer(addrs=("10.0.1.2", "10.0.1.3"))
    assert names.answer(("www",), A, n1) == Answer(addrs=("10.0.1.2", "10.0.1.3"))
    assert names.answer(("empty",), A, n1) == Answer()


def test_services_that_share_an_alias_are_all_in_the_answer() -> None:
    names = with_services(placed("web", "10.0.1.250", "www"), placed("shop", "10.0.1.249", "www"))
    answer = names.answer(("www",), A, frozenset({"n1"}))
    assert answer is not None
    assert set(answer.addrs) == {"10.0.1.249", "10.0.1.250"}


def test_a_virtual_ip_without_tasks_is_given_only_if_there_is_no_other() -> None:
    """As while an update takes a service to another network, on which it has no task yet."""
    places = (ServiceNetwork("n1", "10.0.1.250"), ServiceNetwork("n2", "10.0.2.250"))
    service = ServiceEntry("id-of-web", "web", networks=places)

    def told(*endpoints: EndpointEntry) -> set[str]:
        names = ClusterNames(msgspec.structs.replace(state(*endpoints), services={"id-of-web": service}))
        answer = names.answer(("web",), A, frozenset({"n1", "n2"}))
        assert answer is not None
        assert answer.virtual
        return set(answer.addrs)

    old, new = endpoint("t1", "10.0.1.2"), endpoint("t2", "10.0.2.2", network="n2")
    assert told(old) == told(old, msgspec.structs.replace(new, ready=False)) == {"10.0.1.250"}
    assert told(new) == {"10.0.2.250"}
    assert told(old, new) == {"10.0.1.250"}
    assert told() == {"10.0.1.250"}, "refused at once, rather than unknown"


def test_a_users_own_container_has_its_names_but_none_of_a_service() -> None:
    def own(number: int, *names: str) -> EndpointEntry:
        made = endpoint(f"own{number}", f"10.0.1.{number}", service="", slot=0)
        return msgspec.structs.replace(made, service_id="", names=names)

    names = ClusterNames(
        state(own(20, "Mine", "shared"), own(21, "web", "shared"), endpoint("t1", "10.0.1.2", slot=1))
    )
    asked = {name: names.answer([name], A, frozenset({"n1"})) for name in ("mine", "shared", "web")}
    assert {name: answer.addrs for name, answer in asked.items() if answer is not None} == {
        "mine": ("10.0.1.20",),
        "shared": ("10.0.1.20", "10.0.1.21"),
        "web": ("10.0.1.2",),
    }
    assert names.answer(["mine"], A, frozenset({"n2"})) is None
