"""Measures how soon a new domain is served, and what it costs when there are many."""

import http.client
import time
from pathlib import Path

from netbench.report import Comparison, Ratio
from storebench.figures import cpu_s, log
from support.env import wait_until
from support.pebble import pebble

from httpsbench.rig import TIMEOUT_S, Rig

FIRST_AIM_S = 10.0
FEW, MANY = 10, 1000
#: The other domains belong to so many services without tasks.
_SERVICES = 10
_LABEL = "pyswarm.domain"


def bench_first(rig: Rig) -> list[Comparison]:
    """Measures the time from ``service create`` until every host serves the domain with a trusted certificate,
    from the swarm's CA and from Pebble (ACME).

    Each service has the swarm's first domain, so the time includes the start of the proxies.
    """
    samples: dict[str, list[float]] = {"swarm's CA": [], "pebble": []}
    with pebble(rig.directory / "pebble", rig.lab.ip("h1"), rig.lab.netns("h1")) as ca:
        root = rig.write("pebble-root.pem", ca.root_pem)
        acme = (f"--acme-directory={ca.directory_url}", f"--acme-ca={ca.ca_file}", "--acme-email=a@example.org")
        rig.pyswarm("swarm", "update", *acme)
        for number in range(rig.repeat):
            private, public = f"first{number}.test", f"first{number}.example.org"
            ca.resolve(public, *map(rig.lab.ip, rig.cluster.hosts))
            samples["swarm's CA"].append(_first_response_s(rig, private, rig.swarm_ca))
            samples["pebble"].append(_first_response_s(rig, public, root))
    limits = dict.fromkeys(samples, FIRST_AIM_S)
    return [Comparison("service create to a trusted response", "s", samples, limits=limits)]


def _first_response_s(rig: Rig, name: str, ca: Path) -> float:
    began_s = time.monotonic()
    rig.create_nginx("first", f"--domain={name}")
    _wait_served_everywhere(rig, name, ca)
    took_s = time.monotonic() - began_s
    log(f"{name}: {took_s:.2f} s")
    rig.remove_services()
    return took_s


def bench_domains(rig: Rig) -> list[Comparison]:
    """Measures the elapsed and processor time of adding one domain to a running service, in a swarm with few and
    with many domains.
    """
    rig.create_nginx("grows", "--domain=grows.test")
    _wait_served_everywhere(rig, "grows.test", rig.swarm_ca)
    for number in range(_SERVICES):
        rig.create_service(f"other{number}", "h2", "--replicas=0", "busybox:latest")
    took_ms: dict[str, list[float]] = {}
    used_ms: dict[str, list[float]] = {}
    for count in (FEW, MANY):
        _fill(rig, count)
        rounds = [_add(rig, f"added{number}-{count}.test") for number in range(rig.repeat)]
        took_ms[f"with {count}"] = [took_s * 1e3 for took_s, _ in rounds]
        used_ms[f"with {count}"] = [used_s * 1e3 for _, used_s in rounds]
    ratios = [Ratio(f"with {MANY}", f"with {FEW}")]
    return [
        Comparison("a further domain, until it is served", "ms", took_ms, ratios),
        Comparison("a further domain, processor time", "ms", used_ms, ratios),
    ]


def _fill(rig: Rig, count: int) -> None:
    """Gives the other services ``count`` domains together, and waits until each has its certificate."""
    began_s = time.monotonic()
    for number in range(_SERVICES):
        _add_domains(rig, f"other{number}", [f"n{n}.other{number}.test" for n in range(count // _SERVICES)])

    def are_signed() -> bool:
        return all(domain["Issuer"] == "swarm" for domain in rig.cluster.get("/pyswarm/domains"))

    wait_until(are_signed, TIMEOUT_S, "all certificates are signed")
    # The proxies get certificates in order, so they have all earlier ones once they serve this.
    _add(rig, f"last-{count}.test")
    log(f"{count} domains: {time.monotonic() - began_s:.1f} s")


def _add(rig: Rig, name: str) -> tuple[float, float]:
    """Adds a domain. Returns the seconds until every host serves it, and the processor seconds that daemons and
    proxies used.
    """
    proxies = rig.pids("haproxy")
    pids = [*proxies, *(pid for host in rig.cluster.hosts for pid in rig.cluster.processes(host).values())]
    before_s, began_s = sum(map(cpu_s, pids)), time.monotonic()
    _add_domains(rig, "grows", [name])
    _wait_served_everywhere(rig, name, rig.swarm_ca)
    took_s = time.monotonic() - began_s
    assert rig.pids("haproxy") == proxies, "a proxy was reloaded"
    used_s = sum(map(cpu_s, pids)) - before_s
    log(f"{name}: {took_s:.2f} s, {used_s:.2f} s of processor time")
    return took_s, used_s


def _add_domains(rig: Rig, service_name: str, names: list[str]) -> None:
    """Adds domains to a service's label. Uses the API, as starting the client would take longer than the
    change.
    """
    service = rig.cluster.get(f"/services/{service_name}")
    labels = service["Spec"].setdefault("Labels", {})
    labels[_LABEL] = ",".join(sorted({*labels.get(_LABEL, "").split(","), *names} - {""}))
    path = f"/services/{service['ID']}/update?version={service['Version']['Index']}"
    status, answer = rig.cluster.request("POST", path, service["Spec"])
    assert status == http.client.OK, answer


def _wait_served_everywhere(rig: Rig, name: str, ca: Path) -> None:
    for host in rig.cluster.hosts:
        rig.wait_served(name, ca, host)
