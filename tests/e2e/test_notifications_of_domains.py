"""Three managers on hosts with systemd tell a webhook of the outages that visitors see, and nothing else."""

import http.client
import json
import shlex
import shutil
import ssl
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import cycle
from typing import Any

import pytest
from pyroute2 import netns
from support.env import wait_until
from support.steps import step
from support.usage import values
from support.webhook_receiver import webhook_at
from systemd.hosts import DEBIAN_12, SWITCH, netns_of
from systemd.laptop import Laptop, alias, laptop_and_servers
from systemd.provider import INTERNET, PRIVATE_NETWORK, SUDO_USER, Server, booting_again

pytestmark = [pytest.mark.e2e, pytest.mark.long]

#: The page answers with 500 while the file /broken exists. The task runs on if the server ends.
_SERVE = r"""#!/bin/sh
mkdir -p /www/cgi-bin
cat >/www/cgi-bin/index.cgi <<'PAGE'
#!/bin/sh
[ -e /broken ] && printf 'Status: 500 Internal Server Error\r\n'
printf 'Content-Type: text/plain\r\n\r\nhello\n'
PAGE
chmod +x /www/cgi-bin/index.cgi
sleep "${DELAY:-0}"
httpd -h /www
exec sleep 1d
"""
_IMPORT_IMAGE = """set -e; cd /root/image
chroot . /bin/busybox --install -s /bin
tar -c . | docker import --change 'CMD ["/bin/serve"]' - site:latest
"""
_PROJECT = """
name: sites
x-site: &site {image: site, init: true, restart: always, environment: [RELEASE]}
services:
  shop: {<<: *site, labels: {pyswarm.domain: shop.test}, deploy: {replicas: 2}}
  blog: {<<: *site, labels: {pyswarm.domain: blog.test}}
  wiki: {<<: *site, labels: {pyswarm.domain: wiki.test}}
  news: {<<: *site, labels: {pyswarm.domain: news.test, pyswarm.domain.errors: ignore}}
"""
_READ_METRICS = """
import urllib.request
headers = {"Authorization": "Bearer " + open("/etc/pyswarm/metrics-token").read().strip()}
request = urllib.request.Request("http://127.0.0.1:9323/metrics", None, headers)
print(urllib.request.urlopen(request).read().decode())
"""
_DEAF = "Domain blog.test is unavailable"
_BROKEN = "Domain wiki.test answers many requests with an error"


@contextmanager
def webhook() -> Iterator[tuple[str, list[tuple[str, str]]]]:
    """Yields a URL on the provider's gateway, and the event and title of each notification that it has got."""
    received: list[tuple[str, str]] = []

    def receive(notification: Any) -> None:
        received.append((notification["Event"], notification["Title"]))

    with webhook_at(f"{PRIVATE_NETWORK}.1", netns_of(SWITCH), receive) as url:
        yield url, received


@contextmanager
def visitors(laptop: Laptop, servers: Sequence[Server], *domains: str) -> Iterator[Counter[tuple[str, int]]]:
    """Requests each domain from all hosts in turn. Yields the number of responses by domain and status, which is 0
    if a host has not answered."""
    responses = Counter[tuple[str, int]]()
    context = ssl.create_default_context(cadata=laptop.sh("pyswarm domain ca"))
    done = threading.Event()

    def visit(domain: str) -> None:
        netns.setns(INTERNET, flags=0)  # this concerns only the calling thread
        addresses = cycle(server.public_address for server in servers)
        while not done.wait(0.25):
            responses[domain, _status_of_page(context, next(addresses), domain)] += 1

    threads = [threading.Thread(target=visit, args=(domain,)) for domain in domains]
    for thread in threads:
        thread.start()
    try:
        yield responses
    finally:
        done.set()
        for thread in threads:
            thread.join()
        print(dict(responses), flush=True)


def _status_of_page(context: ssl.SSLContext, address: str, domain: str) -> int:
    connection = http.client.HTTPConnection(address, 443, timeout=10)
    try:
        connection.connect()
        connection.sock = context.wrap_socket(connection.sock, server_hostname=domain)
        connection.request("GET", "/", headers={"Host": domain})
        return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return 0
    finally:
        connection.close()


def create_swarm(laptop: Laptop, servers: Sequence[Server]) -> None:
    """Creates the swarm, and gives its first manager the image of the sites."""
    laptop.sh(f"pyswarm swarm create {' '.join(f'{SUDO_USER}@{alias(server)}' for server in servers)}")
    programs = servers[0].path("/root/image/bin")
    programs.mkdir(parents=True)
    shutil.copy(str(shutil.which("busybox")), programs)
    (programs / "serve").write_text(_SERVE)
    (programs / "serve").chmod(0o755)
    servers[0].sh(_IMPORT_IMAGE)
    (laptop.home / "compose.yaml").write_text(_PROJECT)


def status(laptop: Laptop) -> Any:
    return json.loads(laptop.sh("pyswarm status --format json 2>/dev/null || true"))


def domain_states(laptop: Laptop) -> dict[str, str]:
    rows = laptop.sh("pyswarm domain ls --format '{{.Name}} {{.State}}'").splitlines()
    return dict(row.split() for row in rows)


def leaders_metrics(laptop: Laptop, servers: Sequence[Server]) -> str:
    rows = laptop.sh("pyswarm node ls --format '{{.Hostname}} {{.ManagerStatus}}'").splitlines()
    (leader,) = (server for server in servers if f"{server.name} Leader" in rows)
    return leader.sh(f"python3 -c {shlex.quote(_READ_METRICS)}")


@pytest.mark.timeout(2700)
def test_outages_are_announced_once_and_deployments_and_reboots_never() -> None:
    with laptop_and_servers((DEBIAN_12,) * 3) as (laptop, servers), webhook() as (url, received):
        with step("swarm create, and compose up"):
            create_swarm(laptop, servers)
            laptop.sh(f"pyswarm notify add ops {url}")
            laptop.sh("RELEASE=0 pyswarm compose up")

        with visitors(laptop, servers, "shop.test", "blog.test") as responses:
            with step("ten deployments"):
                for release in range(1, 11):
                    laptop.sh(f"RELEASE={release} pyswarm compose up")
            with step("node reboot --all"), booting_again(servers) as booted:
                print(laptop.sh("pyswarm node reboot --all"), flush=True)
        assert sorted(booted) == [server.name for server in servers]
        assert min(responses["shop.test", 200], responses["blog.test", 200]) > 100
        assert received == []

        with step("two sites fail, one is in maintenance, one is stopped, and one starts slowly"):
            laptop.sh("pyswarm compose exec -T blog sh -c 'kill $(pidof httpd)'")
            laptop.sh("pyswarm compose exec -T wiki touch /broken")
            laptop.sh("pyswarm compose exec -T news touch /broken")
            laptop.sh("pyswarm compose stop shop")
            laptop.sh("pyswarm service create -d --name slow --init --env DELAY=240 --domain slow.test site")
        domains = ("blog.test", "wiki.test", "news.test", "shop.test", "slow.test")
        with visitors(laptop, servers, *domains) as responses:
            with step("the failures are announced"):
                wait_until(lambda: len(received) >= 2, 240, "both failures are announced")
                assert sorted(received) == [("problem", _DEAF), ("problem", _BROKEN)]
                print(laptop.sh("pyswarm status", code=1), laptop.sh("pyswarm domain ls"), flush=True)
                assert [problem["Title"] for problem in status(laptop)["Problems"]] == [_DEAF, _BROKEN]
                states = domain_states(laptop)
                assert [states[name] for name in domains[:3]] == ["unavailable", "warning", "ready"]
                metrics = leaders_metrics(laptop, servers)
                counted = [
                    values(metrics, state=state)["domains"] for state in ("unavailable", "warning", "stopped")
                ]
                assert counted == [1, 1, 1]

            with step("the failures are resolved"):
                laptop.sh("pyswarm compose exec -T blog httpd -h /www")
                laptop.sh("pyswarm compose exec -T wiki rm /broken")
                laptop.sh("pyswarm compose start shop")
                wait_until(lambda: len(received) >= 4, 420, "both failures are resolved")
                wait_until(lambda: responses["slow.test", 200] > 100, 240, "the slow site has started")
        assert sorted(received[2:]) == [("resolved", _DEAF), ("resolved", _BROKEN)]
        assert status(laptop)["Problems"] == []
        assert set(domain_states(laptop).values()) == {"ready"}
        assert min(responses["news.test", 500], responses["shop.test", 503], responses["slow.test", 503]) > 20


@pytest.mark.timeout(1800)
def test_a_host_that_dies_during_a_rolling_reboot_is_announced_and_stops_the_reboots() -> None:
    with laptop_and_servers((DEBIAN_12,) * 3) as (laptop, servers), webhook() as (url, received):
        with step("swarm create"):
            create_swarm(laptop, servers)
            laptop.sh(f"pyswarm notify add ops {url}")
            laptop.sh("pyswarm service create -q --name shop --init --domain shop.test site")
            # Its tasks ignore SIGTERM, so a drain lasts longer than it takes to announce a lost host.
            laptop.sh("pyswarm service create -q --name slow --replicas 3 --stop-grace-period 150s site")

        with step("a manager dies while another is drained"), laptop.start("pyswarm node reboot --all") as reboot:
            try:
                assert reboot.stdout is not None
                draining = next(line for line in reboot.stdout if "draining" in line)
                rows = laptop.sh("pyswarm node ls --format '{{.Hostname}} {{.Availability}} {{.ManagerStatus}}'")
                (victim,) = (server for server in servers if f"{server.name} Active Reachable" in rows)
                victim.switch_off()
                down = f"Manager {victim.name} is down"
                wait_until(lambda: received, 140, "the lost host is announced")
                assert reboot.poll() is None, "the reboot's silence has ended before the announcement"
                said = draining + reboot.communicate(timeout=600)[0]
            finally:
                reboot.kill()
        print(said, flush=True)
        assert reboot.returncode == 1
        assert f"was not rebooted: its restart would lose the quorum: bring back or remove {victim.name}" in said
        assert not any(server.has_shut_down for server in servers if server is not victim)

        with step("the host returns"):
            victim.start()
            wait_until(lambda: len(received) >= 2, 420, "the loss is resolved")
        assert received == [("problem", down), ("resolved", down)]
        assert status(laptop)["Problems"] == []
