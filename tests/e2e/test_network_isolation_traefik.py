"""A real Traefik serves three projects on one isolated, encrypted network across three hosts."""

import json
import socket
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import permutations
from typing import Any

import pytest
from playwright.sync_api import expect
from support import conda_forge
from support.browser import chromium, opened
from support.cluster import Cluster, RunningTask
from support.dashboard import dashboard_of, visit
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.reach import (
    FLOODED,
    PORT,
    UNICAST,
    Peer,
    allowed_pairs,
    assert_only_allowed_pairs,
    beyond,
    reached_pairs,
)

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1500)]

ENGINES = ("--engine", "own,26,28")
HUB, WEB_PORT = "edge_traefik", 8000
REPLICAS = {HUB: 1, "shop_web": 2, "shop_db": 1, "blog_web": 1, "blog_db": 1, "wiki_web": 1}
_LOADER = "/lib64/ld-linux-x86-64.so.2"


def _server(text: str, **deploy: Any) -> dict[str, Any]:
    script = f"mkdir /site; echo -n {text} > /site/index.html; exec httpd -f -h /site"
    deploy = {"update_config": {"order": "start-first", "monitor": "1s"}, **deploy}
    return {
        "image": "busybox",
        "init": True,
        "command": ["sh", "-c", script],
        "networks": ["proxy"],
        "deploy": deploy,
    }


def _web(project: str) -> dict[str, Any]:
    labels = {
        "traefik.enable": "true",
        "traefik.swarm.lbswarm": "true",
        f"traefik.http.routers.{project}.rule": f"Host(`{project}.test`)",
        f"traefik.http.services.{project}.loadbalancer.server.port": "80",
    }
    return _server(project, labels=labels, replicas=REPLICAS[f"{project}_web"])


def _projects() -> dict[str, dict[str, Any]]:
    options = [
        f"--entrypoints.web.address=:{WEB_PORT}",
        "--providers.swarm.exposedbydefault=false",
        "--providers.swarm.network=proxy",
        "--providers.swarm.refreshseconds=3",
        "--serverstransport.maxidleconnsperhost=-1",
        "--global.checknewversion=false",
    ]
    # The binary needs only the loader, and the lab's hosts share this machine's files.
    mounts = [f"{conda_forge.program('traefik')}:/traefik:ro", f"{_LOADER}:/loader:ro"]
    traefik = {
        "image": "busybox",
        "command": ["/loader", "/traefik", *options],
        "volumes": [*mounts, "/var/run/docker.sock:/var/run/docker.sock"],
        "ports": [f"{WEB_PORT}:{WEB_PORT}"],
        "networks": ["proxy"],
    }
    wiki = {**_web("wiki"), "cap_add": ["NET_ADMIN"]}
    wiki["deploy"]["labels"] |= {"pyswarm.domain": "wiki.test", "pyswarm.domain.port": "80"}
    return {
        "edge": {"traefik": traefik},
        "shop": {"web": _web("shop"), "db": _server("shop_db")},
        "blog": {"web": _web("blog"), "db": _server("blog_db")},
        "wiki": {"web": wiki},
    }


class Site:
    """The swarm with its projects, and a standalone container on h2."""

    def __init__(self, swarm: Cluster) -> None:
        self.swarm, self.lab = swarm, swarm.lab

    def pyswarm(self, *argv: str) -> str:
        return self.lab.sh(self.swarm.ask, "pyswarm", *argv).stdout

    def deploy(self) -> None:
        self.pyswarm("network", "create", "-d", "overlay", "--attachable", "-o", "encrypted", "proxy")
        for name, services in _projects().items():
            model = {"services": services, "networks": {"proxy": {"external": True}}}
            (self.lab.srv("h1") / "stack.yml").write_text(json.dumps(model))
            self.pyswarm("stack", "deploy", "--detach", "--resolve-image=never", "-c", "/srv/stack.yml", name)
        options = ("-d", "--init", "--name=tool", "--restart=always", "--network=proxy")
        self.lab.sh("h2", "docker", "run", *options, "busybox", "sleep", "9999")

    def tasks(self) -> dict[str, RunningTask]:
        found = (task for name, count in REPLICAS.items() for task in self.swarm.wait_running(name, count, 120))
        return {task.name: task for task in found}

    def peers(self) -> list[Peer]:
        containers = [(task.name, task.node, task.container) for task in self.tasks().values()]
        peers = []
        for name, host, container in (*containers, ("tool", "h2", "tool")):
            (found,) = json.loads(self.lab.docker(host, "inspect", container).stdout)
            addr = found["NetworkSettings"]["Networks"]["proxy"]["IPAddress"]
            netns, project = f"/proc/{found['State']['Pid']}/ns/net", name.partition("_")[0]
            peers.append(Peer.at(name, host, project, netns, addr, is_shared=name.startswith(HUB)))
        return peers

    def gateway_macs(self, peers: list[Peer]) -> dict[str, str]:
        vni = self.swarm.get("/networks/proxy")["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
        shown = {peer.host: self.lab.sh(peer.host, "ip", "-j", "link", "show", f"pswb{vni}") for peer in peers}
        return {host: json.loads(done.stdout)[0]["address"] for host, done in shown.items()}

    def get(self, netns: str, project: str) -> str:
        """Returns a project's page as Traefik serves it at h2's published port, or an empty string."""
        try:
            with entered(netns):
                connection = socket.create_connection((self.lab.ip("h2"), WEB_PORT), timeout=10)
            with connection, connection.makefile() as reader:
                connection.sendall(f"GET / HTTP/1.0\r\nHost: {project}.test\r\n\r\n".encode())
                return reader.read().rpartition("\n")[2]
        except OSError:
            return ""

    def wait_served(self, netns: str) -> None:
        projects = ["shop", "blog", "wiki"]
        wait_until(lambda: [self.get(netns, name) for name in projects] == projects, 90, "Traefik serves all", 0.5)

    def assert_isolated(self) -> None:
        tasks, peers = self.tasks(), self.peers()
        for peer in peers:
            if peer.name in ("blog_db.1", "tool"):
                self.wait_served(peer.netns)
        allowed = allowed_pairs(peers)
        assert_only_allowed_pairs(peers, self.gateway_macs(peers))

        for project, other in (("shop", "blog"), ("blog", "shop")):
            web = tasks[f"{project}_web.1"]
            assert self.swarm.lookup(web, "tasks.db") == {tasks[f"{project}_db.1"].addr}
            assert self.swarm.fetch(web.node, web.container, "db") == f"{project}_db"
            (vip,) = self.swarm.lookup(tasks[f"{HUB}.1"], f"{other}_db")
            assert self.swarm.fetch(web.node, web.container, vip, timeout_s=1) == ""
            assert not self.swarm.lookup(web, f"{other}_db")
        for one, other in permutations(tasks.values(), 2):
            # The engine knows the names of its own containers.
            if one.node == other.node and (one.name, other.name) not in allowed["udp"]:
                assert not self.swarm.lookup(one, f"{other.name}.{other.id}")
        assert not self.swarm.lookup(tasks["wiki_web.1"], "db")
        assert self.swarm.lookup(tasks["wiki_web.1"], HUB)
        domain = ("curl", "-skm5", "--resolve", f"wiki.test:443:{self.lab.ip('h2')}", "https://wiki.test/")
        wait_until(lambda: self.lab.sh("h3", *domain, check=False).stdout == "wiki", 60, "the domain is served", 1)

    def refused(self) -> set[tuple[str, str, str]]:
        rows = map(json.loads, self.pyswarm("network", "refused", "proxy", "--format", "json").splitlines())
        return {(row["Source"], row["Target"], row["Port"]) for row in rows}

    @contextmanager
    def visitors(self) -> Iterator[Counter[str]]:
        """Requests the shop's page without a pause during the block, and counts the answers."""
        answers, done = Counter[str](), threading.Event()

        def visit() -> None:
            while not done.wait(0.02):
                answers[self.get(f"/run/netns/{self.lab.netns('h3')}", "shop")] += 1

        thread = threading.Thread(target=visit)
        thread.start()
        try:
            yield answers
        finally:
            done.set()
            thread.join()


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "haproxy")
    with Lab("iso") as lab:
        lab.down()
        lab.up(3, *ENGINES)
        swarm = Cluster(lab, hosts=3, managers=3)
        swarm.form()
        made = Site(swarm)
        made.deploy()
        yield made


def test_report_drops_nothing_and_on_cuts_what_it_has_recorded(site: Site) -> None:
    tasks, peers = site.tasks(), site.peers()
    site.pyswarm("network", "update", "proxy", "--isolate=report", "--shared-add", HUB)
    everybody = list(permutations(peers, 2))
    local = {(a.name, b.name) for a, b in everybody if a.host == b.host}
    expected = {way: set() for way in allowed_pairs(peers)}
    expected |= {way: {(a.name, b.name) for a, b in everybody} for way in UNICAST}
    expected |= dict.fromkeys((*FLOODED, "gateway's MAC"), local)
    found = reached_pairs(peers, site.gateway_macs(peers), expected)
    assert not beyond(expected, found)
    assert site.swarm.lookup(tasks["shop_web.1"], "blog_db"), "no name has changed"
    refused = site.refused()
    assert {("shop_web", "blog_db", port) for port in (f"{PORT}/tcp", f"{PORT}/udp", "icmp")} <= refused
    assert ("tool", "wiki_web", f"{PORT}/tcp") in refused
    assert not [row for row in refused if HUB in row or row[:2] == ("shop_web", "shop_db")]

    site.wait_served(peers[-1].netns)
    with site.visitors() as answers:
        said = site.pyswarm("network", "update", "proxy", "--isolate=on")
    assert ["shop_web", "blog_db", f"{PORT}/tcp"] in [line.split()[:3] for line in said.splitlines()]
    assert set(answers) == {"shop"}
    site.assert_isolated()
    assert site.tasks() == tasks, "nothing was restarted"
    assert 'pyswarm_overlay_refused_packets_total{mode="on",network="hidden-' in site.swarm.metrics("h2")
    site.pyswarm("network", "check", "proxy")


def test_the_dashboards_map_shows_the_refusals(site: Site) -> None:
    with dashboard_of(site.lab, "h1") as url, chromium() as browser, opened(browser, url) as page:
        visit(page, "/map")
        rows = page.get_by_role("table", name="refusals").get_by_role("row")
        expect(rows.filter(has_text="blog_db").filter(has_text=f"{PORT}/tcp").first).to_be_visible()


def test_the_first_request_of_a_new_task_reaches_only_its_project(site: Site) -> None:
    tasks = site.tasks()
    own, other = (f"timeout 3 wget -qO- {tasks[f'{name}_db.1'].addr}" for name in ("shop", "blog"))
    script = f"({other} && echo leaked) & {own} || echo failed; wait"
    job = ("--name=shop_job", "--label=com.docker.stack.namespace=shop", "--mode=global-job", "--network=proxy")
    site.pyswarm("service", "create", "--quiet", "--no-resolve-image", *job, "busybox", "sh", "-c", script)
    said = site.pyswarm("service", "logs", "--raw", "shop_job")
    site.pyswarm("service", "rm", "shop_job")
    assert (said.count("shop_db"), "leaked" in said, "failed" in said) == (3, False, False), said


def test_a_running_container_is_shared_by_its_name_once_it_is_connected(site: Site) -> None:
    """Engine 28 gives such a container another MAC than the managers have planned."""
    db = site.tasks()["blog_db.1"]
    site.lab.sh("h3", "docker", "run", "-d", "--init", "--name=late", "busybox", "sleep", "9999")
    site.lab.sh("h3", "docker", "network", "connect", "proxy", "late")
    assert site.swarm.fetch("h3", "late", db.addr, timeout_s=1) == ""
    site.pyswarm("network", "update", "proxy", "--shared-add=late")
    wait_until(lambda: site.swarm.fetch("h3", "late", "blog_db") == "blog_db", 20, "it reaches the database")
    site.pyswarm("network", "update", "proxy", "--shared-rm=late")
    assert site.swarm.fetch("h3", "late", db.addr, timeout_s=1) == ""
    site.lab.sh("h3", "docker", "rm", "-f", "late")


def test_a_restart_of_the_daemons_cuts_nothing_and_a_flush_is_repaired(site: Site) -> None:
    # On a busy machine, the probes last longer than a node may lack its daemon by default.
    site.pyswarm("swarm", "update", "--dispatcher-heartbeat=40s")
    tasks, peers = site.tasks(), site.peers()
    macs = site.gateway_macs(peers)
    with site.visitors() as answers:
        for host in ("h2", "h3"):
            site.lab.kill(host, "daemon", "TERM")
            assert_only_allowed_pairs(peers, macs)
            site.lab.start(host, "daemon")
            wait_until(
                lambda: site.lab.sh("h1", "pyswarm", "network", "check", check=False).returncode == 0,
                60,
                "the check passes",
                1,
            )
    assert set(answers) == {"shop"}
    assert site.tasks() == tasks
    site.pyswarm("swarm", "update", "--dispatcher-heartbeat=1s")
    site.lab.sh("h2", "nft", "flush", "ruleset")
    wait_until(lambda: "pyswarm_isolate" in site.lab.sh("h2", "nft", "list", "tables").stdout, 10, "it is back")
    site.assert_isolated()


def test_it_holds_after_a_rolling_update_in_which_no_request_fails(site: Site) -> None:
    with site.visitors() as answers:
        for service in ("shop_web", HUB):
            site.pyswarm(
                "service", "update", "--force", "--quiet", "--no-resolve-image", *_ready(service), service
            )
    print(f"answers during the update: {answers}")
    assert set(answers) == {"shop"}
    site.assert_isolated()


def _ready(service: str) -> tuple[str, ...]:
    """Returns the options with which a service's new task takes over only once it answers."""
    page = f"--header 'Host: shop.test' http://127.0.0.1:{WEB_PORT}/" if service == HUB else "http://127.0.0.1/"
    check = (f"--health-cmd=wget -qO- {page}", "--health-interval=2s", "--health-retries=30")
    return (*check, "--update-order=start-first", "--update-monitor=1s")


def test_it_holds_after_a_failover(site: Site) -> None:
    swarm = site.swarm
    swarm.wait_etcd()
    swarm.have_lead("h1")
    site.lab.off("h1")
    swarm.ask = "h2"
    wait_until(lambda: swarm.leader() and swarm.node_state("h1") == "down", 90, "h1 is down", 1)
    wait_until(lambda: all(task.node != "h1" for task in site.tasks().values()), 90, "h1's tasks have moved", 1)
    site.assert_isolated()


def test_it_holds_after_a_reboot_of_all_hosts(site: Site) -> None:
    before = {task.id for task in site.tasks().values()}
    site.lab.off("h2", "h3")
    site.lab.up(3, *ENGINES)
    wait_until(site.swarm.leader, 90, "a manager leads", 1)
    wait_until(lambda: before.isdisjoint(task.id for task in site.tasks().values()), 120, "all tasks are new", 1)
    site.assert_isolated()
    site.pyswarm("network", "check", "proxy")
