"""A body is read as Go's ``encoding/json`` and the engine's conversions read it."""

import base64
import json
import time

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Mount, NodeAvailability, NodeRole, Object, ServiceSpec
from pyswarm.gateway.docker_json import filters, specs
from pyswarm.gateway.docker_json.fields import MAX_WARNINGS, UnknownKeys, convert, decode_json, read


def service(text: str | bytes) -> ServiceSpec:
    return specs.service_spec(decode_json(text.encode() if isinstance(text, str) else text))


def container(members: str) -> str:
    return '{"TaskTemplate": {"ContainerSpec": {' + members + "}}}"


def port(members: str) -> str:
    return '{"EndpointSpec": {"Ports": [{' + members + "}]}}"


def warnings_of(text: str) -> list[str]:
    return specs.read_service(decode_json(text.encode())).warnings


SAME = {
    "letter-case": (
        '{"nAME": "a", "tasktemplate": {"FORCEUPDATE": 1}}',
        '{"Name":"a","TaskTemplate":{"ForceUpdate":1}}',
    ),
    "kelvin-and-long-s": (
        '{"Ta\u017f\u212aTemplate": {"ForceUpdate": 1}}',
        '{"TaskTemplate": {"ForceUpdate": 1}}',
    ),
    "no-other-letters": (container('"\u0131mage": "a", "\u0130mage": "a", "Ho\ufb06name": "a"'), "{}"),
    "escaped-key": (r'{"\u004eame": "a"}', '{"Name": "a"}'),
    "last-value": ('{"Name": "a", "name": "b", "Name": "c"}', '{"Name": "c"}'),
    "merged-objects": (
        '{"TaskTemplate": {"ForceUpdate": 1}, "TaskTemplate": {"ContainerSpec": {"Dir": "/"}}}',
        '{"TaskTemplate": {"ForceUpdate": 1, "ContainerSpec": {"Dir": "/"}}}',
    ),
    "merged-maps": (
        '{"Labels": {"a": "1", "b": "1"}, "labels": {"b": "2", "B": "3"}}',
        '{"Labels":{"a":"1","b":"2","B":"3"}}',
    ),
    "merged-items": (
        container('"Ulimits": [{"Name": "core"}, {"Name": "cpu"}], "Ulimits": [{"Soft": 1}]'),
        container('"Ulimits": [{"Name": "core", "Soft": 1}]'),
    ),
    "emptied-list": (
        container('"Ulimits": [{"Name": "core"}], "Ulimits": [], "Ulimits": [{"Soft": 1}]'),
        container('"Ulimits": [{"Soft": 1}]'),
    ),
    "null-keeps-values": (
        '{"Name": "a", "Name": null, "Mode": {"Global": {}}, "Mode": null}',
        '{"Name": "a", "Mode": {"Global": {}}}',
    ),
    "null-resets-the-rest": (
        container(
            '"Init": true, "Init": null, "Env": ["A"], "Env": null, "Labels": {"a": ""}, "Labels": null, '
            '"DNSConfig": {"Search": ["a"]}, "DNSConfig": null'
        ),
        "{}",
    ),
    "null-items": (
        container('"Args": [null], "Labels": {"a": null}, "Ulimits": [null]'),
        container('"Args": [""], "Labels": {"a": ""}, "Ulimits": [{}]'),
    ),
    "null-body": ("null", "{}"),
    "closing-bracket-too-many": ('{"Name": "a"}\n} {"Name": "b"}', '{"Name": "a"}'),
    "half-a-surrogate-pair": (r'{"Name": "\ud83d\ud83d\ude00\\ud83d"}', '{"Name": "\ufffd\U0001f600\\\\ud83d"}'),
    "invalid-utf-8": (b'{"Name": "a\xe2\x82b"}', '{"Name": "a\ufffd\ufffdb"}'),
    "old-networks": ('{"networks": [{"target": "a"}]}', '{"TaskTemplate": {"Networks": [{"Target": "a"}]}}'),
    "words": (
        port('"protocol": "UDP", "publishMode": "Ho\u017ft"'),
        port('"Protocol": "udp", "PublishMode": "host"'),
    ),
    "empty-words": (port('"protocol": "", "publishmode": null'), port("")),
    "unknown-words": (port('"Protocol": "http", "PublishMode": "ho\ufb06"'), port("")),
    "mounts": (
        container('"Mounts": [{"Type": "Volume", "BindOptions": {}}, {"BindOptions": {"Propagation": "RSlave"}}]'),
        container('"Mounts": [{"Type": "volume"}, {"Type": "bind", "BindOptions": {"Propagation": "rslave"}}]'),
    ),
    "security-modes": (
        container('"Privileges": {"Seccomp": {"Mode": "Unconfined"}, "AppArmor": {"Mode": "off"}}'),
        container('"Privileges": {"Seccomp": {"Mode": "default"}, "AppArmor": {"Mode": "default"}}'),
    ),
    "isolation": (container('"isolation": "Default"'), "{}"),
    "file-mode": (
        container('"Secrets": [{"File": {"Mode": 644}}]'),
        container('"Secrets": [{"File": {"Mode": 132}}]'),
    ),
    "no-pids-limit": ('{"TaskTemplate": {"Resources": {"Limits": {"Pids": -1}}}}', "{}"),
    "defaults": (
        '{"updateconfig": {"order": "", "monitor": 0}, "tasktemplate": {"restartpolicy": {"condition": ""}}}',
        '{"UpdateConfig": {"Parallelism": 0}}',
    ),
}


@pytest.mark.parametrize("name", SAME)
def test_a_spelling_means_what_it_means_to_the_engine(name: str) -> None:
    spelled, plain = SAME[name]
    assert service(spelled) == service(plain)


@pytest.mark.parametrize(
    "text",
    [
        '{"Name": "a"} {"Name": "b"}',
        '{"Name": "a"},',
        '\ufeff{"Name": "a"}',
        '{"Name": "a\nb"}',
        '{"UpdateConfig": {"MaxFailureRatio": NaN}}',
        '{"UpdateConfig": {"MaxFailureRatio": 1e999}}',
        '{"UpdateConfig": {"Parallelism": 1.0}}',
        '{"UpdateConfig": {"Parallelism": false}}',
        '{"UpdateConfig": {"Monitor": ""}}',
        '{"UpdateConfig": {"Parallelism": ' + "9" * 5000 + "}}",
        container('"TTY": 1'),
        container('"Isolation": "HyperV"'),
        container('"isolation": "process", "Isolation": null'),
        '{"x": ' + "[" * 70 + "]" * 70 + ', "x": 1}',
        "[" * 100_000,
    ],
    ids=lambda text: ascii(text[:50]),
)
def test_invalid_bodies_are_refused_in_one_line(text: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        service(text)
    assert "\n" not in str(caught.value)


def test_a_mount_without_a_type_is_a_bind_mount() -> None:
    mounts = service(container('"Mounts": [{"Source": "/etc"}]')).task_template.container_spec.mounts
    assert mounts == (Mount(type="bind", source="/etc"),)


def test_bytes_may_have_line_breaks_or_be_numbers() -> None:
    data = bytes(range(256))
    for spelled in (base64.encodebytes(data).decode(), list(data)):
        assert specs.secret_spec({"Data": spelled}).data == data
    for wrong in ("eA", "eA== ", "-_-_", [256], [True]):
        with pytest.raises(InvalidArgument, match="invalid secret spec"):
            specs.secret_spec({"Data": wrong})


def test_the_words_of_nodes_and_swarms_may_have_any_letter_case() -> None:
    spec = specs.node_spec({"role": "Manager", "availability": "DRAIN", "Id": "a", "Version": 7})
    assert (spec.role, spec.availability) == (NodeRole.MANAGER, NodeAvailability.DRAIN)
    swarm = specs.cluster_spec({"caconfig": {"externalcas": [{"protocol": "CFSSL"}]}})
    assert swarm.ca.external_cas[0].protocol == "cfssl"


def test_the_words_of_filters_may_have_any_letter_case() -> None:
    assert filters.parse('{"role": ["Manager", ""], "name": ["A"], "membership": [""]}', filters.NODES) == {
        "role": ["manager"],
        "name": ["A"],
    }
    assert filters.parse('{"desired-state": {"RUNNING": true}, "_up-to-date": ["no"]}', filters.TASKS) == {
        "desired-state": ["running"],
        "_up-to-date": ["true"],
    }


def test_a_value_that_is_marked_false_does_not_widen_a_prune() -> None:
    assert filters.parse('{"label": {"old": false}}', filters.VOLUMES_PRUNE) == {"label": ["old"]}
    with pytest.raises(InvalidArgument, match="invalid filter 'all'"):
        filters.parse('{"all": {"true": false}}', filters.VOLUMES_PRUNE)


def test_each_ignored_key_and_value_is_named_once() -> None:
    assert warnings_of(container('"mounts": [{"$$hashKey": "a"}, {"$$hashKey": "b"}], "A\\u001b\\nb": 0')) == [
        "ContainerSpec.Mounts.$$hashKey is ignored: Docker's API has no such field",
        "ContainerSpec.A\\u001b b is ignored: Docker's API has no such field",
    ]
    assert warnings_of(port('"PublishMode": "hots"')) == [
        'EndpointSpec.Ports.PublishMode "hots" is unknown, so it is ingress, as in Docker'
    ]
    assert warnings_of(container('"Secrets": [{"File": {"Mode": 644}, "Pyswarm": {"Version": 2}}]')) == [
        "ContainerSpec.Secrets.File.Mode 644 is 01204 in octal, of which only 0204 has an effect"
    ]
    assert len(warnings_of(json.dumps(dict.fromkeys(range(1000), 1)))) == MAX_WARNINGS


@pytest.mark.parametrize(
    "text",
    [
        '{"pyswarm": {"DependsOn": [{"Servic": "db"}]}}',
        '{"TaskTemplate": {"PYSWARM": {"Privilege": true}}}',
        '{"TaskTemplate": {"Pyswarm": {"SecurityOpt": [null]}}}',
        container('"pyswarm": {"Privileged": true}'),
    ],
)
def test_our_own_fields_are_strict(text: str) -> None:
    with pytest.raises(InvalidArgument):
        service(text)


class _Part(Object, frozen=True):
    name: str = ""


def test_our_own_requests_are_strict() -> None:
    assert convert({"name": "a", "Later": []}, _Part, "request") == _Part(name="a")
    with pytest.raises(InvalidArgument, match="Later is not supported"):
        convert({"Later": 1}, _Part, "request")


def test_a_request_that_is_passed_on_keeps_its_other_keys() -> None:
    raw = decode_json(b'{"name": "a", "NAME": "b", "labels": {"x": "1"}, "LABELS": {"y": "2"}, "Tty": null}')
    sent = read(raw, _Part, "request", UnknownKeys.KEPT)
    assert (sent.json, sent.warnings) == ({"Name": "b", "labels": {"x": "1", "y": "2"}, "Tty": None}, [])


@pytest.mark.parametrize(
    "members", ['"Labels": {"a": "b"}', '"Args": ["a"]', '"Ulimits": [{}]', r'"x": "\ud800\\\\\\\\"']
)
def test_a_key_that_is_repeated_very_often_is_read_quickly(members: str) -> None:
    text = container(",".join([members] * 90_000))
    began_s = time.thread_time()
    service(text)
    assert time.thread_time() - began_s < 3
