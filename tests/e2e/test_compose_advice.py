"""What the refusals of Compose's jobs and hooks say to write instead works with real containers."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.cluster import Cluster
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

SERVICE = {"image": "busybox:latest", "pull_policy": "never", "volumes": ["data:/data"]}
#: The first argument names the file to which the program writes.
PROGRAM = "trap 'echo ended >> /data/$$1; exit' TERM; echo began >> /data/$$1; while :; do sleep 0.2; done"
SERVER = {**SERVICE, "configs": ["program"]}


def test_the_advice_for_jobs_and_hooks_is_deployed(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "compose.yaml"
    command = ("pyswarm", "compose", "-p", "advice", "-f", str(file))

    def compose(*argv: str) -> str:
        return cluster.lab.sh(cluster.ask, *command, *argv, timeout_s=200).stdout

    def write(**top: Any) -> None:
        objects = {"volumes": {"data": {}}, "configs": {"program": {"content": PROGRAM}}}
        file.write_text(yaml.safe_dump(objects | top))

    def advice(**top: Any) -> list[str]:
        write(**top)
        return re.findall("`(.+?)`", cluster.lab.sh(cluster.ask, *command, "up", check=False).stderr)

    def lines(name: str) -> list[str]:
        return compose("exec", "-T", "pre_start", "sh", "-c", f"cat /data/{name} || true").split()

    def writer(name: str) -> dict[str, Any]:
        return {**SERVICE, "command": ["sh", "-c", f"echo hook >> /data/{name}"]}

    manual, scheduled = advice(jobs={"tidy": {**SERVICE, "triggers": {"manual": True}}})
    services = {
        "setup": writer("pre_start"),
        "manual": writer("manual") | yaml.safe_load(manual),
        "scheduled": writer("scheduled") | yaml.safe_load(scheduled.replace("0 3", "* *")),
    }
    for hook in ("pre_start", "post_start", "pre_stop"):
        program = f"sh /program {hook}"
        text = "\n".join(advice(services={hook: {**SERVER, hook: [{"command": "true"}]}}))
        text = text.replace("HOOK", f"echo hook >> /data/{hook}").replace("PROGRAM", program)
        services[hook] = {**SERVER, "command": program, **yaml.safe_load(text)}
    write(services=services)
    try:
        compose("up")
        assert lines("pre_start") == ["hook", "began"]
        assert sorted(lines("post_start")) == ["began", "hook"]
        compose("stop", "pre_stop", "post_start")
        assert lines("pre_stop") == ["began", "hook", "ended"]
        assert lines("post_start")[-1] == "ended"
        compose("run", "-T", "manual")
        assert lines("manual") == ["hook"]
        wait_until(lambda: lines("scheduled"), 90, "the scheduled job has run")
    finally:
        compose("down", "-v")
