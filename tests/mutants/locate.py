"""Finds the code and the tests of a safeguard, wherever their files are."""

import ast
import hashlib
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from safeguard import Edit, Mutant

ROOT = Path(__file__).resolve().parents[2]
#: The directories that are imported as ``pyswarm.<directory>``.
COMPONENTS = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")


@cache
def sources() -> dict[str, str]:
    """The text of each module, by its path below the repository."""
    paths = (path for name in COMPONENTS for path in (ROOT / name).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


@cache
def definitions(file: str) -> list[tuple[str, int, int]]:
    """The name of each function, class, method and constant of a file, with its first and last offset."""
    text = sources()[file]
    starts = [0, *(match.end() for match in re.finditer("\n", text))]

    def walk(body: list[ast.stmt], prefix: str) -> Iterator[tuple[str, int, int]]:
        for node in body:
            first = _first_line(node)
            span = starts[first - 1], starts[node.end_lineno or first]
            match node:
                case ast.ClassDef(name=name):
                    yield prefix + name, *span
                    yield from walk(node.body, f"{prefix}{name}.")
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    yield prefix + name, *span
                case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                    yield prefix + name, *span

    return list(walk(ast.parse(text).body, ""))


def find_code(edit: Edit) -> tuple[str, int]:
    """The file and the offset of the text to replace. Raises ValueError unless there is exactly one."""
    found = []
    for file, text in sources().items():
        if edit.old in text and edit.where.rpartition(".")[2] in text:
            spans = [(start, end) for name, start, end in definitions(file) if name == edit.where]
            for match in re.finditer(re.escape(edit.old), text):
                if any(start < match.end() and match.start() < end for start, end in spans):
                    found.append((file, match.start()))
    if len(found) != 1:
        raise ValueError(f"{edit.where} has the text to replace {len(found)} times, not once: {edit.old!r}")
    return found[0]


@cache
def _test_files() -> list[Path]:
    return [path.relative_to(ROOT) for path in (ROOT / "tests").rglob("test_*.py")]


def find_test(test: str) -> str:
    """pytest's ID for ``[DIRECTORY/...]FILE[::FUNCTION]``, where any directories may be left out. Of several
    files, the one with the shortest path is meant. Raises ValueError unless there is exactly one."""
    given, separator, function = test.partition("::")
    *directories, name = given.split("/")

    def fits(path: Path) -> bool:
        remaining = iter(path.parts)
        is_below = path.name == name and all(directory in remaining for directory in directories)
        return is_below and (not function or f"def {function}(" in (ROOT / path).read_text())

    found = [path for path in _test_files() if fits(path)]
    found = [path for path in found if len(path.parts) == min(len(each.parts) for each in found)]
    if len(found) != 1:
        raise ValueError(f"{len(found)} tests are named {test}, not one")
    return f"{found[0]}{separator}{function}"


def mutated(mutant: Mutant) -> dict[str, str]:
    """Returns the changed sources by their files. Raises ValueError if a safeguard is not found."""
    changed: dict[str, str] = {}
    # The last edit comes first, so that the other offsets stay valid.
    for (file, offset), edit in sorted(((find_code(edit), edit) for edit in mutant.edits), reverse=True):
        text = changed.get(file, sources()[file])
        changed[file] = text[:offset] + edit.new + text[offset + len(edit.old) :]
    return changed


def differ_only_in_bodies(first: str, second: str) -> bool:
    """Returns whether two sources are the same apart from the bodies of their functions and methods."""

    def outline(body: list[ast.stmt]) -> Iterator[str]:
        for node in body:
            if isinstance(node, ast.ClassDef):
                yield from outline(node.body)
            if isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
                node.body = []
            yield ast.dump(node)

    return list(outline(ast.parse(first).body)) == list(outline(ast.parse(second).body))


def fingerprint(mutant: Mutant) -> str:
    """Returns a hash of a mutant's edits, of the definitions that the mutant changes, and of its tests."""
    texts = [repr(mutant.edits)]
    for edit in mutant.edits:
        file, _ = find_code(edit)
        texts += [sources()[file][start:end] for name, start, end in definitions(file) if name == edit.where]
    for test in mutant.tests:
        file, _, function = find_test(test).partition("::")
        texts.append(without_other_tests((ROOT / file).read_text(), function))
    return hashlib.sha256(repr(texts).encode()).hexdigest()[:12]


def without_other_tests(text: str, function: str) -> str:
    """Returns the code of a test file on which one test depends: the test, and the file's fixtures, helpers and
    constants. Returns the code of all tests if ``function`` is empty.
    """
    others = {name for name, _ in _statements(text) if function and name.startswith("test_")} - {function}
    return "".join(code for name, code in _statements(text) if name not in others)


@cache
def _statements(text: str) -> list[tuple[str, str]]:
    """Returns the name and the code of each statement of a module, apart from the imports."""
    kept = (node for node in ast.parse(text).body if not isinstance(node, ast.Import | ast.ImportFrom))
    lines = text.splitlines(keepends=True)
    return [(getattr(node, "name", ""), "".join(lines[_first_line(node) - 1 : node.end_lineno])) for node in kept]


def _first_line(node: ast.stmt) -> int:
    """Returns the number of a statement's first line, which may be that of a decorator."""
    return min(part.lineno for part in (node, *getattr(node, "decorator_list", ())))
