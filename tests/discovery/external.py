"""A name server for the world outside the swarm, as a lab's hosts reach none."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

from discovery.matrix import EXTERNAL_ADDR, EXTERNAL_NAME
from dnslib import QTYPE, RCODE, RR, TXT, A, DNSRecord
from dnslib.server import BaseResolver, DNSLogger, DNSServer
from support.lab import Lab

from pyswarm.overlay.dns.upstream import ResolvConf
from pyswarm.overlay.linux.netns import entered


class _Zone(BaseResolver):
    """Has one address, and a text for every name."""

    def resolve(self, request: DNSRecord, handler: object) -> DNSRecord:
        reply, name = request.reply(), request.q.qname
        if request.q.qtype == QTYPE.TXT:
            reply.add_answer(RR(name, QTYPE.TXT, rdata=TXT("external")))
        elif name != EXTERNAL_NAME:
            reply.header.rcode = RCODE.NXDOMAIN
        elif request.q.qtype == QTYPE.A:
            reply.add_answer(RR(name, rdata=A(EXTERNAL_ADDR)))
        return reply


@contextmanager
def external_name_server(lab: Lab, hosts: Sequence[str]) -> Iterator[None]:
    """Answers inside each host's namespace, at the address of the first name server in ``/etc/resolv.conf``."""
    addr, _ = ResolvConf("/etc/resolv.conf", "")()[0]
    with ExitStack() as stack:
        for host in hosts:
            lab.sh(host, "ip", "address", "replace", addr, "dev", "lo")
            for tcp in (False, True):
                with entered(f"/run/netns/{lab.netns(host)}"):
                    server = DNSServer(_Zone(), addr, tcp=tcp, logger=DNSLogger(logf=lambda _line: None))
                server.start_thread()
                stack.callback(server.server.server_close)
                stack.callback(server.stop)
        yield
