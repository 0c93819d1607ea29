"""A file that sets only a part of an option keeps the defaults of the option's other parts."""

from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.agents import a_task
from support.translated import specs_of, translated

from pyswarm.agent.engine.client import API
from pyswarm.agent.engine.config import container_config
from pyswarm.agent.engine.log_rotation import with_rotation
from pyswarm.common.docker.labels import AUTO
from pyswarm.common.docker.update_order import rollback_order, update_order
from pyswarm.common.types import SECOND_NS, Driver, ServiceSpec, UpdateConfig

LIMITS = {"max-size": "10m", "max-file": "3"}
STOCK = {"Type": "json-file"}
TAG = "options: {tag: web}"


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def web(keys: str) -> ServiceSpec:
    return specs_of(translated(f"services:\n  web: {{image: img, {keys}}}"))["app_web"]


def container(keys: str, swarm_logs: Driver | None = None) -> dict[str, Any]:
    task = replace(a_task("n1"), spec=replace(web(keys).task_template, networks=()), log_driver=swarm_logs)
    return container_config(task, (), API, ())


@pytest.mark.parametrize(
    ("logging", "swarm", "engine", "options"),
    [
        ("driver: json-file", None, STOCK, LIMITS),
        (TAG, None, STOCK, {**LIMITS, "tag": "web"}),
        ("options: {max-file: '5'}", None, STOCK, {"max-size": "10m", "max-file": "5"}),
        ("options: {max-size: 1g}", None, STOCK, {"max-size": "1g"}),
        ("driver: syslog", None, STOCK, {}),
        (TAG, None, {"Type": "journald"}, {"tag": "web"}),
        (TAG, None, {**STOCK, "Config": {"max-size": "1g"}}, {"tag": "web"}),
        ("driver: json-file", None, {"Type": "local", "Config": {"max-size": "1g"}}, LIMITS),
        ("", Driver(name="json-file"), STOCK, LIMITS),
        (TAG, Driver(name="json-file", options={"max-size": "1m"}), STOCK, {"max-size": "1m", "tag": "web"}),
        ("driver: local", Driver(name="local", options={"max-size": "1m"}), STOCK, {"max-size": "1m"}),
        ("driver: splunk", Driver(name="splunk", options={"splunk-token": "secret"}), STOCK, {}),
    ],
)
def test_logs_stay_limited(logging: str, swarm: Driver | None, engine: Any, options: dict[str, str]) -> None:
    own = container(f"logging: {{{logging}}}", swarm)["HostConfig"]["LogConfig"]
    assert with_rotation(own, engine)["Config"] == options


def test_a_delay_keeps_the_other_defaults_of_updates_and_rollbacks() -> None:
    spec = web("deploy: {update_config: {delay: 1s}, rollback_config: {delay: 1s}}")
    assert spec.update_config == spec.rollback_config == UpdateConfig(delay_ns=SECOND_NS)
    assert update_order(spec) == rollback_order(spec) == AUTO


def test_a_restart_condition_keeps_the_delay() -> None:
    assert web("deploy: {restart_policy: {condition: any}}").task_template.restart_policy.effective_delay_s == 5


def test_an_interval_keeps_the_rest_of_the_images_health_check() -> None:
    assert container("healthcheck: {interval: 1s}")["Healthcheck"] == {"Interval": SECOND_NS}
