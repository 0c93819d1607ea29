"""A canary gets its share of the requests, and is promoted and rolled back without a failed request. The
leader does both by itself, by what the visitors get.
"""

import re
import subprocess
import threading
import time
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


#: Answers FAILING of every ten requests with 500, except for those of the health check.
_FLAKY_SERVER = r"""trap exit TERM; mkdir -p /tmp/www/cgi-bin; touch /tmp/www/health
cat >/tmp/www/cgi-bin/index.cgi <<'PAGE'
#!/bin/sh
echo >>/tmp/count
[ $(($(wc -l </tmp/count) * FAILING % 10)) -lt $FAILING ] && printf 'Status: 500 Internal Server Error\r\n'
printf 'Content-Type: text/plain\r\n\r\n%s\n' $VERSION
PAGE
chmod +x /tmp/www/cgi-bin/index.cgi; httpd -f -p 80 -h /tmp/www & wait"""


@contextmanager
def three_requests_a_second(swarm: Cluster) -> Iterator[None]:
    """Sends one request a second to the first host, and two to the second."""
    clients = []
    try:
        for rate, host in enumerate(swarm.hosts, start=1):
            curl = ("curl", "-sk", "--noproxy", "*", "--resolve", f"{DOMAIN}:443:{swarm.lab.ip(host)}")
            paced = ("--rate", f"{rate}/s", f"https://{DOMAIN}/?[1-9999]")
            command = ("ip", "netns", "exec", swarm.lab.netns("sw"), *curl, *paced)
            clients.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        yield
    finally:
        for client in clients:
            client.kill()
            client.wait()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_requests_decide_about_a_release_without_a_command(swarm: Cluster) -> None:
    def pyswarm(*words: str, code: int = 0) -> str:
        done = swarm.lab.sh("h1", "pyswarm", *words, timeout_s=300, check=False)
        print(done.stdout, done.stderr)
        assert done.returncode == code
        return done.stdout + done.stderr

    def versions() -> list[str]:
        ids = pyswarm("service", "ps", "-q", "--filter=desired-state=running", "web").split()
        tasks = swarm.lab.sh("h1", "docker", "inspect", "--type=task", "-f", "{{.Spec.ContainerSpec.Env}}", *ids)
        return re.findall(r"VERSION=(\w+)", tasks.stdout)

    options = ("--replicas=3", "--update-canary=1", "--update-failure-action=rollback", f"--domain={DOMAIN}")
    health = ("--health-cmd=wget -q -O- http://127.0.0.1/health", "--health-interval=2s")
    server = ("busybox:latest", "sh", "-c", _FLAKY_SERVER)
    create_service(swarm, "web", *options, *health, "--env=VERSION=v1", "--env=FAILING=0", server=server)
    swarm.wait_running("web", 3)
    HttpsClient(swarm.lab, DOMAIN, swarm_root(swarm)).wait_served(swarm.hosts)
    bad_release = ("--env-add=VERSION=bad", "--env-add=FAILING=3")

    with three_requests_a_second(swarm):
        with step("a release that fails three requests in ten is rolled back"):
            began_s = time.monotonic()
            said = pyswarm("service", "update", "--update-promote-after=10m", *bad_release, "web", code=1)
            print(f"rolled back after {time.monotonic() - began_s:.0f} s")
            assert time.monotonic() - began_s < 120
            figures = r"the canaries answered \d+ of \d+ requests with a 5xx status, and the stable replicas 0 of"
            assert re.search(f"rolled back: {figures}", said)
            assert re.search(f"Update rolled back: {figures}", pyswarm("timeline", "--format={{.Text}}"))
            assert versions() == ["v1"] * 3
        with step("a good release is promoted by itself"), ThreadPoolExecutor() as pool:
            update = pool.submit(
                pyswarm, "service", "update", "--update-promote-after=1m", "--env-add=VERSION=v2", "web"
            )
            counted = re.compile(r"Canary: [1-9]\d* requests, 0 with 5xx \(0.0 %\), p95 \d+ ms")
            wait_until(lambda: counted.search(pyswarm("service", "why", "web")), 60, "the requests are counted")
            assert counted.search(pyswarm("status"))
            assert "web: promoted" in update.result()
            assert versions() == ["v2"] * 3
        with step("without canaries, the bad release is a spell on the timeline"):
            pyswarm("service", "update", "--update-canary=0", "--update-promote-after=0", *bad_release, "web")
            spell = re.compile(r"\d+ of \d+ requests have ended with a 5xx status")
            wait_until(lambda: spell.search(pyswarm("timeline", "--format={{.Text}}")), 150, "the spell is told")
            assert f"Domain {DOMAIN} answers many requests with an error" in pyswarm("status")
