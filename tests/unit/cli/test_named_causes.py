"""Refusals name their real cause: the rule that a name breaks, or the host that did not answer."""

import pytest

from pyswarm.cli.composefile.convert.stack import check_name
from pyswarm.cli.deploy.move_in.survey.find import _only_server
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.foreign import ForeignHost
from pyswarm.common.docker.object_names import check_alias
from pyswarm.common.errors import InvalidArgument


@pytest.mark.parametrize(
    ("alias", "rule"),
    [
        ("", "it must not be empty"),
        ("a b", "only [a-zA-Z0-9_.-] are allowed"),
        ("a" * 64, "it has 64 characters without a dot, at most 63 are allowed"),
        ("a." * 127 + "a", "it has 255 characters, at most 253 are allowed"),
        ("a..b", "a dot must not be at either end, or follow another dot"),
    ],
)
def test_the_refusal_of_an_alias_names_the_broken_rule(alias: str, rule: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        check_alias(alias)
    assert str(caught.value).endswith(f'": {rule}')


@pytest.mark.parametrize(
    ("name", "rule"),
    [
        ("ä", "only a-z, A-Z, 0-9, - and _ are allowed"),
        ("a_", "it must begin and end with a letter or a digit"),
        ("a" * 63, "it has 63 characters, at most 62 are allowed"),
    ],
)
def test_the_refusal_of_a_stack_name_names_the_broken_rule(name: str, rule: str) -> None:
    with pytest.raises(CliError) as caught:
        check_name(name)
    assert str(caught.value) == f'invalid stack name: "{name}": {rule}'


def test_a_host_that_did_not_answer_is_not_called_empty() -> None:
    hosts = [ForeignHost("1", "h1"), ForeignHost("2", "h2", error="it is down")]
    with pytest.raises(CliError) as caught:
        _only_server("shop", hosts, {})
    assert str(caught.value) == (
        "h2 (it is down) did not answer, and may have containers or data of shop: "
        "repeat this command once the project's server answers"
    )
