"""The tables and lists of the design pages match the code that they describe."""

import re
from functools import cache
from importlib import import_module
from pathlib import Path

import msgspec
import pytest
from support.pages import ROOT, blocks, section
from support.repository import git

from pyswarm.cli.deploy.elections import checks
from pyswarm.common.drbd.replication_network import REPLICATION_PORTS, REPLICATION_SUBNET
from pyswarm.common.types import ServiceMode, TaskState
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.synchronous import Stage
from pyswarm.manager.consensus.raft import stalls
from pyswarm.manager.consensus.raft.types import RaftConfig
from pyswarm.manager.consensus.raft.witness import REFUSAL
from pyswarm.manager.tasks.scheduler.filters import Filter, NodeFilters
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements
from pyswarm.overlay.transport.base import Transport
from pyswarm.overlay.types.wireguard import TUNNEL_SUBNET

DESIGN = ROOT / "docs/design"
_CODE = re.compile(r"`([^`\n]+)`")
#: A class, or a class with one of its members, such as `NodeOrder` or `Task.replaces`.
_CLASS = re.compile(r"`((?:[A-Z][a-z]+){2,}|(?:[A-Z][a-z]+)+\.\w+)`")

pages = pytest.mark.parametrize("page", sorted(DESIGN.glob("*.md")), ids=lambda page: page.name)


def table(page_name: str, heading: str) -> list[list[str]]:
    """Returns the cells of the first table under a heading, row by row and without the header."""
    found = re.search(r"(?:^\|.*\n)+", section(DESIGN / page_name, heading), re.MULTILINE)
    assert found, f"{page_name} has no table under {heading}"
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in found[0].splitlines()[2:]]


def code_in_column(rows: list[list[str]], column: int) -> set[str]:
    """Returns all that stands in backticks in one column of a table."""
    return {code for row in rows for code in _CODE.findall(row[column])}


def source_of(folder: str) -> str:
    """Returns the text of all modules in a folder."""
    return "".join(module.read_text() for module in (ROOT / folder).glob("*.py"))


@cache
def modules() -> list[str]:
    """Returns the paths of all modules, each with a leading slash."""
    return [f"/{path}" for path in git("ls-files", "*.py").split()]


@cache
def capitalized_names_and_members() -> set[str]:
    """Returns the capitalized words of the source, and the names that its classes define."""
    pattern = r"\b[A-Z][a-z]\w+|^    (async )?(def )?\w+[:(]"
    return set(re.findall(r"\w+", git("grep", "-hoP", pattern, "--", "*.py", ":!tests")))


@pages
def test_modules_that_a_page_names_exist(page: Path) -> None:
    named = re.findall(r"`([\w/]+\.py)`", page.read_text())
    assert not [name for name in named if not any(path.endswith(f"/{name}") for path in modules())]


@pages
def test_classes_and_members_that_a_page_names_exist(page: Path) -> None:
    named = {part for name in _CLASS.findall(page.read_text()) for part in name.split(".")}
    assert not named - capitalized_names_and_members()


def test_the_schedulers_filters_are_listed_in_their_order(monkeypatch: pytest.MonkeyPatch) -> None:
    for kind in Filter.__subclasses__():
        monkeypatch.setattr(kind, "applies", True)
    in_order = NodeFilters(TaskRequirements(), Policy()).in_order
    assert [row[0] for row in table("scheduler.md", "## Filters")] == [condition.name for condition in in_order]


def test_all_states_of_a_task_are_named_and_the_diagram_has_their_order() -> None:
    introduction = (DESIGN / "tasks.md").read_text().partition("\n- ")[0]
    states = [state.name for state in TaskState]
    assert set(re.findall(r"\b[A-Z]{3,}\b", introduction)) == set(states)
    usual_path = next(blocks(introduction)).splitlines()[0].split(" -> ")
    assert usual_path == states[: len(usual_path)]


def test_all_modes_of_a_service_are_listed() -> None:
    listed = [row[0].title().replace("-", "") for row in table("tasks.md", "## Modes")]
    assert listed == [field.encode_name for field in msgspec.structs.fields(ServiceMode)]


def test_all_methods_of_a_transport_are_listed() -> None:
    methods = {name for name in vars(Transport) if not name.startswith("_")}
    assert code_in_column(table("overlay.md", "## The transport"), 1) == methods


def test_all_checks_for_unanswered_requests_are_listed() -> None:
    names = {check.__name__ for _pattern, check in checks._CHECKS}
    assert code_in_column(table("compose.md", "## Elections"), 1) == names


def test_the_diagram_has_all_stages_of_a_synchronous_standby() -> None:
    diagram = next(blocks(section(DESIGN / "failover.md", "## Stages")))
    assert re.findall(r"\w+", diagram.splitlines()[1]) == [stage.name.lower() for stage in Stage]


def test_the_parts_of_raft_are_in_the_modules_that_the_diagram_names() -> None:
    parts = re.findall(r"([A-Z]\w+) \((\w+)\)", next(blocks(section(DESIGN / "raft.md", "## The parts"))))
    assert len(parts) > 10
    for name, module in parts:
        assert hasattr(import_module(f"pyswarm.manager.consensus.raft.{module}"), name), name


def test_all_files_of_raft_are_listed() -> None:
    written = set(re.findall(r'folder / f?"([a-z]+)', source_of("manager/consensus/raft")))
    listed = {name.partition("-")[0] for name in code_in_column(table("raft.md", "## On disk"), 0)}
    assert listed == {*written, REFUSAL}


def test_the_timeouts_of_raft_are_those_of_the_code() -> None:
    config = RaftConfig(data_dir="", node_id="", addr="")
    _title, *columns = zip(*table("raft.md", "## Timing"), strict=True)
    for column, extension_s in zip(columns, stalls._EXTENSIONS_S, strict=True):
        assert column == (
            f"{config.heartbeat_s:g} s",
            f"{config.election_min_s + extension_s:g} to {config.election_max_s + extension_s:g} s",
            f"{config.quorum_timeout_s + extension_s:g} s",
        )


def test_all_entries_in_a_tasks_directory_of_secrets_are_listed() -> None:
    listed = {name.partition("/")[0] for name in code_in_column(table("secrets.md", "## On the host"), 0)}
    constants = re.findall(r'^_([A-Z]+) = "([a-z]+)"$', source_of("agent/secrets"), re.MULTILINE)
    assert listed == {value for name, value in constants if name.lower() == value}


def test_the_files_of_a_drbd_volume_are_listed() -> None:
    source = (ROOT / "agent/volumes/local/file_systems.py").read_text()
    names = re.findall(r'directory / "(drbd\.\w+|\w+\.img)"', source)
    assert names
    assert not [name for name in names if f"{name}`" not in (DESIGN / "drbd.md").read_text()]


def test_the_addresses_and_ports_of_the_tunnel_are_those_of_the_code() -> None:
    text = (DESIGN / "wireguard.md").read_text()
    for value in (TUNNEL_SUBNET, REPLICATION_SUBNET.network_address, REPLICATION_PORTS.start):
        assert f"{value} + " in text


def test_each_part_of_the_benchmark_of_volumes_has_its_method() -> None:
    parts = re.findall(r'^    "(\w+)": bench_', (ROOT / "benchmarks/volumes.py").read_text(), re.MULTILINE)
    methods = section(ROOT / "docs/contributing/benchmarks.md", "## Volumes").partition("| Method |")[2]
    assert parts
    assert set(re.findall(r"^\| `(\w+)` \|", methods, re.MULTILINE)) == set(parts)
