"""A move opens no port on an address on which it was closed."""

from typing import Any

import msgspec
import pytest
from support.container_labels import compose_labels
from support.project_files import in_shop, loaded, web  # noqa: F401 - a fixture

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.deploy.move_in.kept_settings import KeptSettings, find_kept_settings, with_kept_settings
from pyswarm.cli.deploy.move_in.mounts import MatchedMounts
from pyswarm.cli.deploy.move_in.old_container import ServiceContainer
from pyswarm.cli.deploy.move_in.port_addresses import describe_port_address
from pyswarm.cli.deploy.move_in.survey.variables import edited_keys
from pyswarm.common.docker.foreign import ForeignContainer
from pyswarm.common.docker.labels import IPV4_ONLY_LABEL

MAIL_PORT = web("ports: ['8025:80']")


def container(*addresses: str, service: str = "web") -> ServiceContainer:
    """Returns a container whose port 8025 the engine has published on ``addresses``. With none, it is stopped."""
    labels = compose_labels("shop", service)
    inspected = {
        "Created": "2026-01-01T00:00:00Z",
        "Image": "sha256:1",
        "State": {"Running": bool(addresses)},
        "Config": {"Image": "sha256:1", "Labels": labels},
        "HostConfig": {"PortBindings": {"80/tcp": [{"HostIp": "", "HostPort": "8025"}]}},
        "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": each, "HostPort": "8025"} for each in addresses]}},
    }
    listed = ForeignContainer(service, service, "running", labels=labels)
    return ServiceContainer(listed, inspected, {}, MatchedMounts([], {}, {}, {}, []))


def kept(*containers: ServiceContainer, text: str = MAIL_PORT) -> KeptSettings:
    settings = find_kept_settings(loaded({"compose.yaml": text}), containers, "node.hostname==h2")
    return msgspec.json.decode(msgspec.json.encode(settings), type=KeptSettings)


def deployed(settings: KeptSettings, text: str = MAIL_PORT) -> Any:
    (spec,) = translate(with_kept_settings(loaded({"compose.yaml": text}), settings)).stack.services
    return spec


@pytest.mark.parametrize(
    ("addresses", "label"), [(("0.0.0.0",), "8025/tcp"), (("0.0.0.0", "::"), None), ((), "8025/tcp")]
)
def test_a_port_answers_over_ipv6_only_if_it_did(addresses: tuple[str, ...], label: str | None) -> None:
    assert deployed(kept(container(*addresses)))["Labels"].get(IPV4_ONLY_LABEL) == label


def test_later_ports_stay_closed_until_the_files_name_ipv6() -> None:
    later = web("ports: ['8025:80', '[::]:8025:80', '8026:81']")
    assert deployed(kept(container("0.0.0.0")), later)["Labels"][IPV4_ONLY_LABEL] == "8026/tcp"


def test_the_default_address_of_the_engine_is_kept_and_is_no_edit() -> None:
    old = container("127.0.0.1")
    (port,) = deployed(kept(old))["EndpointSpec"]["Ports"]
    assert (port["PublishMode"], port["HostIP"]) == ("host", "127.0.0.1")
    assert edited_keys(with_kept_settings(loaded({"compose.yaml": MAIL_PORT}), kept(old)), old, "127.0.0.1") == []


def test_the_default_address_of_a_network_wins() -> None:
    option = "com.docker.network.bridge.host_binding_ipv4: 127.0.0.1"
    later = f"{MAIL_PORT}\nnetworks: {{default: {{driver_opts: {{{option}}}}}}}"
    (port,) = deployed(kept(container("0.0.0.0")), later)["EndpointSpec"]["Ports"]
    assert port["HostIP"] == "127.0.0.1"


def test_running_containers_decide_for_a_stopped_container() -> None:
    text = "services: {web: {image: web, ports: ['8025:80']}, api: {image: api, ports: ['8026:80']}}"
    assert kept(container(), container("0.0.0.0", "::", service="api"), text=text).port_addresses == {}


@pytest.mark.parametrize("addresses", [("127.0.0.1",), ("0.0.0.0", "::")])
def test_a_resumed_move_keeps_what_it_saw_before_the_stop(addresses: tuple[str, ...]) -> None:
    earlier = kept(container(*addresses))
    assert (
        find_kept_settings(loaded({"compose.yaml": MAIL_PORT}), [container()], "node.hostname==h2", earlier)
        == earlier
    )


def test_a_move_that_an_earlier_release_began_reads_the_running_containers() -> None:
    found = find_kept_settings(
        loaded({"compose.yaml": MAIL_PORT}), [container("0.0.0.0")], "node.hostname==h2", KeptSettings()
    )
    assert found.port_addresses == {"web": "0.0.0.0"}


def test_the_plan_calls_the_address_of_a_stopped_project_a_guess() -> None:
    assert "is a guess" in describe_port_address("0.0.0.0", [container()])
    assert "stay on 0.0.0.0" in describe_port_address("0.0.0.0", [container(), container("0.0.0.0")])
