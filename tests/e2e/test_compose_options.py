"""pyswarm knows every command and option that the help of Docker Compose lists."""

import re
import subprocess

import pytest
from support import conda_forge
from support.command_tree import all_commands, options_of

from pyswarm.cli.commands.compose.group import LACKING_COMMANDS

pytestmark = pytest.mark.e2e


def help_of(*words: str) -> str:
    return subprocess.check_output([conda_forge.program("docker-compose"), *words, "--help"], text=True)


def test_no_option_of_docker_compose_is_unknown() -> None:
    names = set(re.findall(r"^  ([a-z]+)  ", help_of(), re.MULTILINE)) - set(LACKING_COMMANDS)
    assert "up" in names
    for words in ((), *((name,) for name in names)):
        path = " ".join(("compose", *words))
        assert path in all_commands()
        known = {name: option.is_flag for option in options_of(path).values() for name in option.opts}
        for short, long, kind in re.findall(r"^  (?:(-\w), |    )(--[\w-]+)( \w)?", help_of(*words), re.MULTILINE):
            assert known.get(long) == known.get(short or long) == (not kind), f"{path} {long}"
