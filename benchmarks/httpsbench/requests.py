"""Measures the rate, latency and processor time of requests through each proxy."""

from collections import deque
from typing import NamedTuple

from netbench.report import Comparison, Ratio, percentile
from storebench.figures import cpu_s, log

from httpsbench.proxies import NAME, Proxy, three_proxies
from httpsbench.rig import Rig

SECONDS = 3
#: h2load's options for 32 requests at a time.
PROTOCOLS = {
    "HTTP/1.1": ("--h1", "--clients=32"),
    "HTTP/2": ("--clients=4", "--max-concurrent-streams=8"),
}
_RATE_AIMS = (Ratio("pyswarm", "haproxy", 0.75), Ratio("pyswarm", "traefik", 1.5))
_RATIOS = (Ratio("pyswarm", "haproxy"), Ratio("pyswarm", "traefik"))


class Round(NamedTuple):
    """The result of one round of load on one proxy. ``cpu_us`` is the proxy's processor time per request."""

    per_s: float
    p99_ms: float
    cpu_us: float


def bench_requests(rig: Rig) -> list[Comparison]:
    """Measures request rate, p99 latency and processor time of each proxy, with HTTP/1.1 and HTTP/2. The proxies
    take turns in short rounds, so that other work on the machine slows them alike.
    """
    figures = []
    with three_proxies(rig) as proxies:
        for protocol, options in PROTOCOLS.items():
            rounds: dict[str, list[Round]] = {name: [] for name in proxies}
            order = deque(proxies)
            for number in range(rig.repeat):
                for name in order:
                    rounds[name].append(_load(rig, proxies[name], options))
                    log(f"{protocol} {number}, {name}: {rounds[name][-1]}")
                order.rotate()
            for what, unit, field, ratios in (
                ("rate", "requests/s", "per_s", _RATE_AIMS),
                ("p99", "ms", "p99_ms", _RATIOS),
                ("processor time of a request", "µs", "cpu_us", _RATIOS),
            ):
                samples = {name: [getattr(each, field) for each in found] for name, found in rounds.items()}
                figures.append(Comparison(f"{protocol}, {what}", unit, samples, ratios))
    return figures


def _load(rig: Rig, proxy: Proxy, options: tuple[str, ...]) -> Round:
    results = rig.write("h2load.tsv", "")
    target = (f"--connect-to={rig.lab.ip('h1')}:{proxy.port}", f"https://{NAME}/")
    before_s = sum(map(cpu_s, proxy.pids))
    summary = rig.outside.run("h2load", *options, f"--duration={SECONDS}", f"--log-file={results}", *target)
    used_s = sum(map(cpu_s, proxy.pids)) - before_s
    # Each line has a request's start, its status, and its duration in microseconds.
    requests = [line.split() for line in results.read_text().splitlines()]
    assert {status for _, status, _ in requests} == {"200"}, f"requests failed:\n{summary}"
    p99_us = percentile([int(took_us) for _, _, took_us in requests], 99)
    return Round(len(requests) / SECONDS, p99_us / 1e3, used_s * 1e6 / len(requests))
