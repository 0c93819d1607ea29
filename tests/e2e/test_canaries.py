"""A canary gets its share of the requests, and is promoted and rolled back without a failed request."""

import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.https import HttpsClient, create_service, swarm_root
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

DOMAIN = "shop.test"
SERVER = "trap exit TERM; mkdir /tmp/www; echo $VERSION > /tmp/www/index.html; httpd -f -p 80 -h /tmp/www & wait"


@pytest.fixture
def swarm() -> Iterator[Cluster]:
    require_binary("haproxy", "curl")
    with Cluster.on_a_new_lab("can", 2, 1) as made:
        yield made


@contextmanager
def load(swarm: Cluster) -> Iterator[list[str]]:
    """Sends requests to each host all along, and yields the list of their answers: a version, or an error."""
    answers: list[str] = []
    stop = threading.Event()

    def ask(host: str) -> None:
        curl = ("curl", "-sSk", "--noproxy", "*", "--resolve", f"{DOMAIN}:443:{swarm.lab.ip(host)}", "-m", "30")
        urls = [f"https://{DOMAIN}/"] * 10
        while not stop.is_set():
            command = ("ip", "netns", "exec", swarm.lab.netns("sw"), *curl, *urls)
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            lines = (done.stdout + done.stderr).splitlines()
            answers.extend(lines + ["no answer"] * (len(urls) - len(lines)))

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(ask, host) for host in swarm.hosts]
        try:
            yield answers
        finally:
            stop.set()
    for client in clients:
        client.result()


def next_answers(answers: list[str]) -> Counter[str]:
    """Counts 120 answers to requests that are sent from now on."""
    first = len(answers) + 20
    wait_until(lambda: len(answers) >= first + 120, 60, "further requests are answered")
    return Counter(answers[first : first + 120])


def test_a_canary_under_load_is_promoted_and_rolled_back(swarm: Cluster) -> None:
    def pyswarm(*words: str) -> str:
        done = swarm.lab.sh("h1", "pyswarm", *words, timeout_s=180)
        return done.stdout + done.stderr

    options = ("--replicas=3", "--update-canary=1", "--update-monitor=1s", "--rollback-monitor=1s")
    options_of_site = (f"--domain={DOMAIN}", "--env=VERSION=v1")
    create_service(swarm, "web", *options, *options_of_site, server=("busybox:latest", "sh", "-c", SERVER))
    swarm.wait_running("web", 3)
    HttpsClient(swarm.lab, DOMAIN, swarm_root(swarm)).wait_served(swarm.hosts)

    with load(swarm) as answers:
        with step("the canary gets a third of the requests"):
            assert "pyswarm service promote web" in pyswarm("service", "update", "--env-add=VERSION=v2", "web")
            assert 20 <= next_answers(answers)["v2"] <= 60
            status = pyswarm("status")
            assert "The update of web waits: 1 canary awaits promotion" in status
        with step("promotion"):
            pyswarm("service", "promote", "web")
            assert next_answers(answers).keys() == {"v2"}
        with step("an update by Docker's client keeps the setting"):
            swarm.lab.sh("h1", "docker", "service", "update", "--detach", "--env-add=VERSION=v3", "web")
            wait_until(lambda: "1 canary awaits promotion" in pyswarm("service", "ls"), 90, "the canary waits")
            state = swarm.lab.sh("h1", "docker", "service", "inspect", "-f", "{{.UpdateStatus.State}}", "web")
            assert state.stdout == "paused\n"
            assert next_answers(answers).keys() == {"v2", "v3"}
        with step("rollback"):
            pyswarm("service", "rollback", "web")
            assert next_answers(answers).keys() == {"v2"}
    print(Counter(answers))
    assert set(answers) == {"v1", "v2", "v3"}
