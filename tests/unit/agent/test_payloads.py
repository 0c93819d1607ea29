"""What a task gets of a secret or config with templates, as with Swarm."""

import pytest
from msgspec.structs import replace
from support.agents import a_config, a_secret, a_task, using

from pyswarm.agent.payloads import payload
from pyswarm.common.docker.secrets_configs import key_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Config, Driver, FileTarget, NodeDescription, Secret

NODE = NodeDescription(hostname="h1")


def templated(obj: Secret | Config) -> Secret | Config:
    return replace(obj, spec=replace(obj.spec, templating=Driver(name="golang")))


def filled(file: Secret | Config) -> bytes:
    """The content of ``file`` for a task that also has a secret, a config and an environment."""
    secret, config = a_secret("tok", b"hunter2"), a_config("other", b"{{.Node.Hostname}}")
    files = using((file, FileTarget(name="/f")), (secret, FileTarget(name="pw")), (config, FileTarget(name="/c")))
    task = a_task("n1", slot=3, env=("A=1", "B=x=y", "A=2", "C"), **files)
    return payload(key_of(file), {key_of(obj): obj.spec for obj in (file, secret, config)}, task, NODE)


@pytest.mark.parametrize(
    ("text", "result"),
    [
        (b"no template", b"no template"),
        (b"{{.Service.Name}}.{{.Task.Slot}} on {{.Node.Hostname}}", b"web.3 on h1"),
        (b'{{secret "pw"}} {{env "B"}} {{env "A"}}{{env "C"}}{{env "D"}}', b"hunter2 x=y 1"),
        # The content that a template inserts is not filled in itself.
        (b'{{config "/c"}}', b"{{.Node.Hostname}}"),
        (b'{{if eq (env "A") "1"}}one{{end}}\x00\xff\n', b"one\x00\xff\n"),
    ],
)
def test_templates_are_filled_in(text: bytes, result: bytes) -> None:
    assert filled(templated(a_config("conf", text))) == result
    assert filled(templated(a_secret("sec", text))) == result
    assert filled(a_config("conf", text)) == text


def test_an_invalid_template_is_refused_and_the_error_shows_nothing_of_a_secret() -> None:
    with pytest.raises(InvalidArgument, match=r"^the template in config conf .*: .*secret target nope not found$"):
        filled(templated(a_config("conf", b'{{secret "nope"}}')))
    with pytest.raises(InvalidArgument, match='config conf cannot be filled in: function "hunter2" not defined'):
        filled(templated(a_config("conf", b"{{hunter2}}")))
    with pytest.raises(InvalidArgument, match="secret sec cannot be filled in") as caught:
        filled(templated(a_secret("sec", b"{{hunter2}}")))
    assert "hunter2" not in str(caught.value)


def test_a_payload_of_the_largest_size_may_be_a_template() -> None:
    text = b"x" * 1_023_000
    assert filled(templated(a_config("conf", text))) == text


def test_a_template_that_keeps_processing_a_long_text_is_refused() -> None:
    """Otherwise it would use all processor time of its host, and then of the next one."""
    text = b"{{$a := .Service.Name}}" + b"{{$a = print $a $a}}" * 18 + b"{{$b := html $a}}" * 4000
    with pytest.raises(InvalidArgument, match="it takes more than 500000 steps"):
        filled(templated(a_config("conf", text)))
