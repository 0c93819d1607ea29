"""Each row of the table of plain options leads from its flag, and from its key in stack files, to the engine."""

from typing import Any

import click
import msgspec
import pytest
from click.testing import CliRunner

from pyswarm.agent.engine.hostconfig import plain_options
from pyswarm.cli.composefile.convert.host import PLAIN_KEYS, apply_plain_options
from pyswarm.cli.composefile.stack.schema import SERVICE
from pyswarm.cli.specs.flags import shared_options
from pyswarm.cli.specs.spec import apply_shared
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import TaskSpec
from pyswarm.common.values.plain_options import PLAIN_OPTIONS, PlainOption
from pyswarm.manager.access.policy import permissions_of
from pyswarm.manager.control.validate.host import check_host_options


def valid_value(option: PlainOption) -> Any:
    if option.range is not None:
        return option.range[1]
    return {"switch": True, "int": 1, "bytes": 1 << 23, "text": (*option.choices, "1")[0]}[option.kind]


def from_flags(*argv: str) -> TaskSpec:
    spec: dict[str, Any] = {}
    command = click.command()(shared_options(lambda **given: apply_shared(spec, given)))
    assert CliRunner().invoke(command, argv, catch_exceptions=False).exit_code == 0
    return msgspec.convert(spec["TaskTemplate"], TaskSpec)


@pytest.mark.parametrize("option", PLAIN_OPTIONS, ids=lambda option: option.flag)
def test_a_flag_reaches_the_engine_and_needs_its_permission(option: PlainOption) -> None:
    value = valid_value(option)
    spec = from_flags(f"--{option.flag}" if option.kind == "switch" else f"--{option.flag}={value}")
    check_host_options(spec)
    assert option.value_in(spec) == value
    assert plain_options(spec) == ({option.engine_field: value} if option.engine_field else {})
    assert permissions_of(spec) == {option.permission} - {""}


@pytest.mark.parametrize("key", PLAIN_KEYS)
def test_a_key_of_stack_files_reaches_the_engine(key: str) -> None:
    option, template = PLAIN_KEYS[key], dict[str, Any]()
    value = valid_value(option)
    assert key in SERVICE.keys
    apply_plain_options(template, "web", {key: str(value) if option.kind == "bytes" else value})
    assert plain_options(msgspec.convert(template, TaskSpec)) == {option.engine_field: value}


@pytest.mark.parametrize("option", [o for o in PLAIN_OPTIONS if o.range], ids=lambda option: option.flag)
def test_managers_refuse_a_number_outside_the_range(option: PlainOption) -> None:
    assert option.range is not None
    (lowest, highest), (part, field) = option.range, option.api_path
    for number in {lowest - 1, highest + 1} - {0}:
        with pytest.raises(InvalidArgument, match=f" {number}: it must be from {lowest} to {highest}$"):
            check_host_options(msgspec.convert({part: {field: number}}, TaskSpec))
