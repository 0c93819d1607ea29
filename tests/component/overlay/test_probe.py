"""The question by which a host checks its own resolver."""

import socket
import threading

from dnslib import RR, DNSRecord

from pyswarm.overlay.dns.probe import ask_resolver


async def test_a_late_answer_to_the_first_question_is_accepted() -> None:
    """On a busy host the first question may be answered after the second was sent."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))

        def answer_the_first() -> None:
            first, _ = server.recvfrom(2048)
            _, asker = server.recvfrom(2048)
            response = DNSRecord.parse(first).reply()
            response.add_answer(*RR.fromZone(f"{response.q.qname} A 127.0.0.1"))
            server.sendto(response.pack(), asker)

        thread = threading.Thread(target=answer_the_first, daemon=True)
        thread.start()
        await ask_resolver("127.0.0.1", server.getsockname()[1])
        thread.join()
