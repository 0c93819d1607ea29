"""The table of declared differences and the code that reports its rows agree."""

import re
from pathlib import Path

import pytest
from support.pages import ROOT
from support.translated import translated

from pyswarm.cli.composefile.cluster.differences import DIFFERENCES

RESERVES = "deploy: {resources: {reservations: {memory: 8m}}}"
OWNED = "configs: [{source: text, uid: '5'}]"


def test_each_row_is_reported_and_each_report_has_a_row() -> None:
    reported = set()
    for path in (ROOT / "cli").rglob("*.py"):
        for choice in re.findall(r"(?:\.declare\(|DIFFERENCES\[)\s*([^,\]]+)", path.read_text()):
            reported.update(re.findall(r'"([a-z0-9-]+)"', choice))
    assert reported <= DIFFERENCES.keys()
    assert reported >= {row for row, difference in DIFFERENCES.items() if difference.affects is None}


@pytest.mark.parametrize(
    ("row", "affected", "unaffected"),
    [
        ("unhealthy", "healthcheck: {test: 'true'}", "healthcheck: {disable: true}"),
        ("cpu-period", "cpu_quota: 1000, cpu_period: 50000", "cpu_quota: 1000, cpu_period: 100000"),
        ("memory-reservation", RESERVES, f"{RESERVES}, mem_reservation: 8m"),
        ("source-file-mode", "secrets: [private]", "secrets: [public, {source: private, mode: 0400}]"),
        ("source-file-mode", "secrets: [private]", "secrets: [generated]"),
        ("read-only-file", "configs: [text]", "configs: [text], read_only: true"),
        ("empty-config", "configs: [empty]", "configs: [text]"),
        ("file-owner", f"user: app, {OWNED}", f"user: '5:6', {OWNED}"),
        ("numbered-name", "environment: [URL=http://app-b-1/]", "command: [ping, 'app-c-1:80', 'app-b-2:80']"),
    ],
)
def test_a_row_is_printed_only_for_the_affected_service(
    row: str, affected: str, unaffected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name, mode in (("public", 0o644), ("private", 0o600)):
        Path(name).write_text("text")
        Path(name).chmod(mode)
    alias = "networks: {default: {aliases: [app-b-2]}}"
    services = f"a: {{image: x, {affected}}}, b: {{image: x, {alias}, {unaffected}}}"
    objects = (
        "secrets: {public: {file: public}, private: {file: private},\n"
        "  generated: {file: private, x-pyswarm-generate: '{password}'}}\n"
        "configs: {text: {content: text}, empty: {content: ''}}"
    )

    notices = translated(f"services: {{{services}}}\n{objects}").notices

    pattern = re.sub(r"\\{\w+\\}", ".+", re.escape(DIFFERENCES[row].differs))
    assert [line.partition(":")[0] for line in notices if re.search(pattern, line)] == ["a"]


def test_only_a_target_with_parent_steps_is_respelled(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    references = "[{source: text, target: /etc/app/../one}, {source: text, target: two}]"

    made = translated(
        f"services: {{a: {{image: x, configs: {references}}}}}\nconfigs: {{text: {{content: text}}}}"
    )

    configs = made.stack.services[0]["TaskTemplate"]["ContainerSpec"]["Configs"]
    assert [config["File"]["Name"] for config in configs] == ["/etc/one", "two"]
