"""Each key that a swarm applies has a probe in the comparison with Docker Compose, in each of its forms."""

from collections.abc import Iterator
from typing import Any

import yaml
from support.before_after.key_probes import BUILD_PROBES, CONDITIONS, FORMS, NOT_COMPARED, PROBES
from support.pages import ROOT

from pyswarm.cli.composefile.cluster.keys import KEYS
from pyswarm.cli.composefile.project.schema import FILE
from pyswarm.cli.composefile.syntax.shapes import ConvertedShape, Either, Fields, Items, MappingOf, Shape

#: The keys that are resolved before the schema is read.
RESOLVED_EARLY = {"include", "services.*.extends"}
PROBED = PROBES.keys() | BUILD_PROBES.keys()


def keys_in(shape: Shape, path: str = "") -> set[str]:
    """Returns the paths of all keys in a part of the schema, such as ``services.*.build.target``."""
    match shape:
        case Fields():
            fields = {f"{path}{key}": field.shape for key, field in shape._fields.items()}
            return set(fields).union(*(keys_in(inner, f"{key}.") for key, inner in fields.items()))
        case Items() | MappingOf():
            return keys_in(shape._item, f"{path}*.")
        case Either():
            return set().union(*(keys_in(each, path) for each in shape._shapes))
        case ConvertedShape():
            return keys_in(shape._shape, path)
    return set()


def is_applied(path: str) -> bool:
    """Returns whether the key is applied. A key without a decision of its own has that of the key above it."""
    parent, _, key = path.rpartition(".")
    if key in KEYS.get(parent, ()):
        return KEYS[parent][key].effect == "applied"
    return is_applied(parent)


def is_within(path: str, keys: Any) -> bool:
    return any(f"{path}.".startswith(f"{key}.") for key in keys)


def test_each_applied_key_has_a_probe_or_a_reason() -> None:
    keys = keys_in(FILE) | RESOLVED_EARLY
    innermost = {key for key in keys if not any(other.startswith(f"{key}.") for other in keys)}
    applied = set(filter(is_applied, innermost))

    assert {key for key in applied if not is_within(key, [*PROBED, *NOT_COMPARED])} == set()
    assert {key for key in (*PROBED, *NOT_COMPARED) if key not in keys or not is_applied(key)} == set()
    assert {key for key in PROBED if is_within(key, NOT_COMPARED)} == set()


def values_at(value: Any, path: list[str]) -> Iterator[Any]:
    if not path:
        yield value
    elif isinstance(value, list | dict):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            if path[0] in ("*", key):
                yield from values_at(item, path[1:])


def test_the_project_has_each_key_in_each_form() -> None:
    texts = [path.read_text() for path in (ROOT / "tests/e2e/keys_project").rglob("*.yaml")]
    files = [yaml.safe_load(text.replace("!reset", "")) for text in texts]

    def written(key: str) -> list[Any]:
        return list(values_at(files, ["*", *key.split(".")]))

    assert [key for key in PROBED if not written(key)] == []
    for key, forms in FORMS.items():
        assert set(map(type, written(key))) >= set(forms), key
    for key, conditions in CONDITIONS.items():
        assert set(written(key)) >= set(conditions), key
