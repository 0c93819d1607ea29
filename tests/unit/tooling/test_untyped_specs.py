"""The client hides no spec from mypy: ``cli/api/types/`` has the types of the API's objects, and ``JsonObject`` is
for code that treats all keys alike.
"""

import ast
import re
from collections.abc import Iterator

import pytest
from support.repository import ROOT

MAPPING_TO_ANY = re.compile(r"\b(dict|Dict|Mapping|MutableMapping)\[str, (\w+\.)?Any\]")
#: The lines on which an alias or the annotation of a spec may hide. Only files with such a line are parsed.
SUSPECT = re.compile(r"^ *[A-Z_]\w*(: \w+)? = .*\bAny\b|specs?: .*\bAny\b", re.MULTILINE)


def untyped_names(source: str) -> Iterator[str]:
    """Yields each alias that contains a mapping to ``Any``, and each spec whose annotation contains ``Any``."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), ast.Name("TypeAlias"), value):
                if isinstance(value, ast.Subscript | ast.BinOp) and MAPPING_TO_ANY.search(ast.unparse(value)):
                    yield name
            case ast.arg(name, hint) | ast.AnnAssign(ast.Name(name) | ast.Attribute(attr=name), hint):
                if hint and re.search(r"(^|_)specs?$", name) and re.search(r"\bAny\b", ast.unparse(hint)):
                    yield name


def test_the_only_alias_of_a_mapping_to_any_is_that_of_yaml_files() -> None:
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in (ROOT / "cli").rglob("*.py")}
    found = [
        (path, name) for path, text in sources.items() if SUSPECT.search(text) for name in untyped_names(text)
    ]
    # The keys of a stack or Compose file are not the API's. The schemas of the two formats check them.
    assert found == [("cli/composefile/syntax/merge.py", "Config")]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("Spec = dict[str, Any]", ["Spec"]),
        ("Json: TypeAlias = Mapping[str, typing.Any] | None", ["Json"]),
        ("Ports = list[dict[str, Any]]", ["Ports"]),
        ("def f(spec: Mapping[str, Any], new_specs: list[Any]): ...", ["spec", "new_specs"]),
        ("self._specs: dict[str, Any] = {}", ["_specs"]),
        ("Function = Callable[..., Any]\ndef f(spec: ServiceSpec, given: Mapping[str, Any]): ...", []),
    ],
)
def test_every_form_is_recognized(source: str, expected: list[str]) -> None:
    assert SUSPECT.search(source)
    assert list(untyped_names(source)) == expected
