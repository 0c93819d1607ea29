"""``deploy/constraints.txt`` agrees with pyproject.toml. ``make constraints ONLY=NAME`` makes it agree again."""

import re
from itertools import product

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from support.dependencies import CONSTRAINTS, all_requirements

LINES = [line for line in CONSTRAINTS.read_text().splitlines() if not line.startswith("#")]
PLATFORMS = [("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "x86_64"), ("darwin", "arm64")]


def pin_of(line: str) -> Requirement:
    return Requirement(line.partition("#")[0].strip())


def test_the_file_has_only_exact_versions() -> None:
    assert [line for line in LINES if not re.match(r"[a-z0-9-]+==[\w.]+ ", line) or "://" in line] == []


def test_the_file_was_made_for_the_dependencies_of_today() -> None:
    direct = {pin_of(line).name for line in LINES if "(pyproject.toml)" in line}
    assert direct == {canonicalize_name(each.name) for each in all_requirements()}


@pytest.mark.parametrize(
    ("python", "platform"), list(product(("3.11", "3.12", "3.13", "3.14", "3.15"), PLATFORMS))
)
def test_each_dependency_has_one_version_that_it_allows(python: str, platform: tuple[str, str]) -> None:
    environment = {"python_version": python, "python_full_version": f"{python}.0"}
    environment |= {"sys_platform": platform[0], "platform_machine": platform[1]}

    def applies(requirement: Requirement) -> bool:
        return requirement.marker is None or requirement.marker.evaluate(environment)

    pins = list(filter(applies, map(pin_of, LINES)))
    for wanted in filter(applies, all_requirements()):
        versions = [
            each.version for pin in pins if pin.name == canonicalize_name(wanted.name) for each in pin.specifier
        ]
        assert [version in wanted.specifier for version in versions] == [True], f"{wanted}: {versions}"
