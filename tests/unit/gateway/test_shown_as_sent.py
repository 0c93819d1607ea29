"""A service's JSON has the absent and empty fields that tools expect from Docker, and means the same spec."""

from typing import Any

import msgspec
import pytest

from pyswarm.common.types import Service
from pyswarm.gateway.docker_json import service_views as views
from pyswarm.gateway.docker_json.specs import service_spec

LIMITS = {"Limits": {"MemoryBytes": 2**26}}


def stored(template: dict[str, Any], **fields: Any) -> Service:
    """Returns the service with this spec, as a manager reads it from its log."""
    spec = {"TaskTemplate": {"ContainerSpec": {"Image": "busybox"}, **template}, **fields}
    service = Service(id="s" * 25, spec=service_spec({**spec, "Mode": {"Replicated": {"Replicas": 1}}}))
    return msgspec.msgpack.decode(msgspec.msgpack.encode(service), type=Service)


def without_defaults(service: Service) -> dict[str, Any]:
    shown: dict[str, Any] = views.without_defaults(views.service(service), service.spec)["Spec"]
    assert service_spec(shown) == service.spec
    return shown


@pytest.mark.parametrize("sent", [{}, LIMITS, {**LIMITS, "Reservations": {}}, {"Reservations": {"NanoCPUs": 9}}])
def test_without_defaults_resources_are_as_they_were_sent(sent: dict[str, Any]) -> None:
    service = stored({"Resources": sent})
    assert without_defaults(service)["TaskTemplate"]["Resources"] == sent
    assert views.service(service)["Spec"]["TaskTemplate"]["Resources"].keys() == {"Limits", "Reservations"}


def test_resources_that_were_not_sent_can_still_be_read() -> None:
    assert without_defaults(stored({}))["TaskTemplate"]["Resources"] == {"Limits": {}, "Reservations": {}}


def test_without_defaults_only_a_monitor_that_was_sent_is_shown() -> None:
    shown = without_defaults(stored({}, UpdateConfig={"Monitor": 0}, RollbackConfig={"Monitor": 5_000_000_000}))
    assert "Monitor" not in shown["UpdateConfig"]
    assert shown["RollbackConfig"]["Monitor"] == 5_000_000_000


@pytest.mark.parametrize(
    ("sent", "context"),
    [
        ({}, None),
        (
            {"SELinuxContext": {"Level": "s0"}},
            {"Disable": False, "User": "", "Role": "", "Type": "", "Level": "s0"},
        ),
    ],
)
def test_privileges_have_all_of_dockers_fields(sent: dict[str, Any], context: object) -> None:
    service = stored({"ContainerSpec": {"Image": "busybox", "Privileges": sent}})
    shown = without_defaults(service)["TaskTemplate"]["ContainerSpec"]["Privileges"]
    assert shown == {"CredentialSpec": None, "SELinuxContext": context, "NoNewPrivileges": False}


def test_the_defaults_include_an_empty_dns_config() -> None:
    assert views.service(stored({}), defaults=True)["Spec"]["TaskTemplate"]["ContainerSpec"]["DNSConfig"] == {}
