"""The manager's decisions ask a ``Dataset``, and do not read the fields of a record from which it is derived."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

MANAGER = Path(__file__).parents[3] / "manager"
RAW_FIELDS = {"has_data", "is_missing", "removed_node", "restore", "provenance"}
#: The modules and the functions that may read a raw field.
READERS = {
    "resources/volume_records/dataset.py",
    "resources/volume_records/ownership.py",
    # These functions compute the next values of the fields.
    "resources/volume_records/claims.py:with_history",
    "resources/volume_records/presence.py:as_inspected",
    "resources/volume_records/presence.py:as_seen",
    "resources/volume_records/relocation.py:_merged",
    "resources/volume_records/relocation.py:_with_files_of",
    # The store is a lower layer. It indexes and checks what is stored.
    "consensus/state/invariants.py",
    "consensus/state/tables.py",
}
#: The fields of other types that have the same name: those of a request to join, and of a ``TaskVolume``.
NAMESAKES = {"cluster/membership/servicer.py:request.has_data", "tasks/scheduler/nodes.py:v.has_data"}


def raw_reads(tree: ast.AST) -> Iterator[str]:
    """Yields the text of each expression or pattern that reads a raw field. A call of a method is no such read."""
    called = {node.func for node in ast.walk(tree) if isinstance(node, ast.Call)}
    for node in ast.walk(tree):
        names = []
        if isinstance(node, ast.Attribute) and node not in called:
            names = [node.attr]
        elif isinstance(node, ast.MatchClass):
            names = node.kwd_attrs
        elif isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("getattr", "attrgetter")):
            names = [argument.value for argument in node.args if isinstance(argument, ast.Constant)]
        if not RAW_FIELDS.isdisjoint(names):
            yield ast.unparse(node)


def test_only_the_listed_code_reads_the_raw_fields() -> None:
    allowed, used, forbidden = READERS | NAMESAKES, set(), []
    for path in MANAGER.rglob("*.py"):
        file, source = str(path.relative_to(MANAGER)), path.read_text()
        if not any(field in source for field in RAW_FIELDS):
            continue
        for statement in ast.parse(source).body:
            for read in raw_reads(statement):
                entries = allowed & {file, f"{file}:{getattr(statement, 'name', '')}", f"{file}:{read}"}
                used |= entries
                if not entries:
                    forbidden.append(f"{file}: {read}")
    assert forbidden == [], "ask Dataset(volume) instead"
    assert used == allowed, "remove the entries that are no longer needed"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("info.stored.restore.is_incomplete", ["info.stored.restore"]),
        ("f'{volume.is_missing}'", ["volume.is_missing"]),
        ("getattr(volume, 'has_data')", ["getattr(volume, 'has_data')"]),
        ("match obj:\n    case Volume(removed_node=None): pass", ["Volume(removed_node=None)"]),
        ("store.restore(replace(volume, has_data=True))", []),
    ],
)
def test_each_form_of_reading_is_recognized(source: str, expected: list[str]) -> None:
    assert list(raw_reads(ast.parse(source))) == expected
