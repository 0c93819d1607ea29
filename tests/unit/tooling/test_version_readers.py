"""The planners, the allocator and the overlay's map ask ``versions_of`` for a version of a service. They read from
the service's own spec only what belongs to the whole service.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

MANAGER = Path(__file__).parents[3] / "manager"
DIRECTORIES = ("tasks/orchestrator", "resources/allocator", "cluster/overlaymap")
#: The fields of a service in which its stable version is stored.
RAW_FIELDS = {"previous_spec", "previous_pull_auth", "previous_dependencies_met"}
#: The fields of a spec that differ between versions.
VERSION_FIELDS = {"task_template", "endpoint_spec", "image"}
#: The functions that take a service's whole spec, and read only what belongs to the whole service.
TAKE_WHOLE_SPEC = {"find_dependency", "next_run_of"}
#: The modules and the functions that make a service's next spec, or ask about the target of its rollback.
READERS = {
    "tasks/orchestrator/change_kinds.py",
    "tasks/orchestrator/follower.py",
    "tasks/orchestrator/plan_rollback.py",
    "tasks/orchestrator/rollback.py",
    "tasks/orchestrator/transitions.py",
    "tasks/orchestrator/trial.py",
    "tasks/orchestrator/version_retention.py",
    "tasks/orchestrator/commit.py:_changed_service",
    "tasks/orchestrator/commit.py:_requested_state",
    "tasks/orchestrator/features/changed_dependencies.py:_failed_dependency",
    # Jobs have no canaries.
    "tasks/orchestrator/plan_jobs.py",
    "tasks/orchestrator/plan_scheduled.py",
}


def raw_reads(tree: ast.AST) -> Iterator[str]:
    """Yields the text of each expression that reads a version's part from a service, or passes its spec on."""
    for parent in ast.walk(tree):
        for node in ast.iter_child_nodes(parent):
            if not isinstance(node, ast.Attribute):
                continue
            owner = ast.unparse(node.value)
            if node.attr in RAW_FIELDS or (node.attr.startswith("stable_") and "canaries" in owner):
                yield ast.unparse(node)
            elif node.attr != "spec" or owner.endswith(("version", "newest", "stable")):
                continue
            elif isinstance(parent, ast.Attribute):
                if parent.attr in VERSION_FIELDS:
                    yield ast.unparse(parent)
            elif owner.endswith("service") and ast.unparse(getattr(parent, "func", node)) not in TAKE_WHOLE_SPEC:
                yield ast.unparse(node)


def test_only_the_listed_code_reads_a_version_from_the_service() -> None:
    used, forbidden = set(), []
    for path in (path for directory in DIRECTORIES for path in (MANAGER / directory).rglob("*.py")):
        file = str(path.relative_to(MANAGER))
        for statement in ast.parse(path.read_text()).body:
            for read in raw_reads(statement):
                entries = READERS & {file, f"{file}:{getattr(statement, 'name', '')}"}
                used |= entries
                if not entries:
                    forbidden.append(f"{file}: {read}")
    assert forbidden == [], "ask versions_of(service) instead"
    assert used == READERS, "remove the entries that are no longer needed"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("needed.spec.task_template.networks", ["needed.spec.task_template"]),
        ("finds_data(planning.service.spec, task)", ["planning.service.spec"]),
        ("spec = service.spec", ["service.spec"]),
        ("other.previous_spec", ["other.previous_spec"]),
        ("service.canaries.stable_ports", ["service.canaries.stable_ports"]),
        ("service.spec.replicas, version.spec.endpoint_spec, task.spec", []),
    ],
)
def test_each_form_of_reading_is_recognized(source: str, expected: list[str]) -> None:
    assert list(raw_reads(ast.parse(source))) == expected
