"""The figures that the network benchmark makes from samples, and the cluster that it makes up."""

import sys
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[3] / "benchmarks"))

from netbench.generated import HOSTS, TASKS, generated
from netbench.report import Comparison, Ratio, Spread, percentile, table


@pytest.mark.parametrize(
    ("count", "percent", "expected"), [(1, 99, 1), (20, 99, 20), (100, 99, 99), (101, 99, 100), (4, 50, 2)]
)
def test_percentile_is_the_nearest_sample(count: int, percent: int, expected: float) -> None:
    assert percentile([float(n) for n in range(count, 0, -1)], percent) == expected


def test_ratios_are_taken_within_a_round() -> None:
    # In the second round the machine was four times as slow, for both.
    figure = Comparison(
        "throughput",
        "Gbit/s",
        {"overlay": [6.0, 1.5, 7.0], "host": [10.0, 2.5, 10.0]},
        [Ratio("overlay", "host", 0.65), Ratio("overlay", "swarm", 1.0)],
    )
    found = figure.as_json()
    assert found["ratios"] == {"overlay/host": 0.6}
    assert found["aims"] == {"overlay/host": {"at least": 0.65, "met": False}}
    assert found["medians"] == {"overlay": 6.0, "host": 10.0}


def test_a_figure_above_its_limit_misses_its_aim() -> None:
    figure = Comparison("programming", "s", {"put": [0.5, 1.5, 0.6]}, limits={"put": 0.55, "other": 1.0})
    assert figure.as_json()["aims"] == {"put": {"at most": 0.55, "met": False}}
    assert table([figure]) == "programming: put  0.6 s  aim <= 0.55: missed"


def test_the_limit_of_a_spread_applies_to_its_99th_percentile() -> None:
    found = Spread("answered", {"pyswarm": [0.1] * 99 + [0.9], "swarm": [0.2]}, {"pyswarm": 0.3})
    assert found.as_json()["pyswarm"]["aim"] == {"at most": 0.3, "met": True}
    assert "aim" not in found.as_json()["swarm"]
    assert [row[2] for row in found.rows()] == ["aim <= 0.3", ""]


def test_systems_that_were_not_measured_have_no_line() -> None:
    assert Spread("gone", {"pyswarm": []}).rows() == []
    assert Comparison("queries", "1/s", {"echo": []}, [Ratio("echo", "echo")]).rows() == []


def test_the_generated_cluster_is_consistent() -> None:
    state = generated(250)
    endpoints = list(state.endpoints.values())
    assert len({e.addr for e in endpoints}) == len({e.mac for e in endpoints}) == 250
    assert {e.node_id for e in endpoints} == {f"n{number}" for number in range(2, HOSTS + 1)}
    assert {e.service_id for e in endpoints} == set(state.services)
    assert [sum(e.service_id == s for e in endpoints) for s in state.services] == [TASKS, TASKS, 50]
    vips = {network.vip for service in state.services.values() for network in service.networks}
    assert len(vips) == 3
    assert not vips & {e.addr for e in endpoints}
    published = [service for service in state.services.values() if service.ports]
    assert [service.mesh_network_id for service in published] == list(state.networks)
