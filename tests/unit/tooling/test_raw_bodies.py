"""No route of the gateway looks into the JSON of a request by itself. Only the decoder reads keys as Docker Engine
does, so any other reader could see another request than the engine.
"""

import ast
from collections.abc import Iterator

from lab.names import REPOSITORY

OTHER_DECODERS = ("json.loads", "msgspec.json.decode", "request.json")


def raw_reads(source: str) -> Iterator[int]:
    """Yields the numbers of the lines that parse JSON by other means than ``decode_json``, or that do more with
    its result than pass it to a function.
    """
    tree = ast.parse(source)
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call)]
    yield from (call.lineno for call in calls if ast.unparse(call.func) in OTHER_DECODERS)
    passed = {argument for call in calls if ast.unparse(call.func) != "isinstance" for argument in call.args}
    decoded = {call for call in calls if ast.unparse(call.func) == "decode_json"} - passed
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Assign) and node.value in decoded:
            decoded.remove(node.value)
            names.add(ast.unparse(node.targets[0]))
    yield from (call.lineno for call in decoded)
    for node in ast.walk(tree):
        if (
            isinstance(node, ast.Name)
            and isinstance(node.ctx, ast.Load)
            and node.id in names
            and node not in passed
        ):
            yield node.lineno


def test_no_route_reads_a_body_by_itself() -> None:
    paths = [path for name in ("routes", "users", "auth") for path in (REPOSITORY / "gateway" / name).glob("*.py")]
    assert paths
    assert [f"{path.name}:{line}" for path in paths for line in raw_reads(path.read_text())] == []


def test_such_reads_are_found() -> None:
    source = "raw = decode_json(b)\nread(raw)\nraw.get('A')\ndecode_json(b)['A']\njson.loads(b)"
    assert sorted(raw_reads(source)) == [3, 4, 5]
