"""The engine's container for a task, and the version of its API that is used."""

import msgspec
import pytest
from support.agents import a_network, a_task

from pyswarm.agent.engine import Attachment
from pyswarm.agent.engine.config import container_config, labels
from pyswarm.agent.engine.endpoints import host_ports
from pyswarm.agent.engine.versions import choose_api
from pyswarm.agent.network.dataplane import local
from pyswarm.common.types import Limit, PortConfig

API = (1, 41)


def test_containers_have_the_labels_that_docker_clients_look_for() -> None:
    task = a_task("n1", labels={"mine": "1", "com.docker.swarm.task.id": "forged"})
    assert labels(task) == {
        "mine": "1",
        "com.docker.swarm.node.id": "n1",
        "com.docker.swarm.service.id": "s" * 25,
        "com.docker.swarm.service.name": "web",
        "com.docker.swarm.task": "",
        "com.docker.swarm.task.id": task.id,
        "com.docker.swarm.task.name": f"web.1.{task.id}",
        "com.pyswarm.task": "",
    }


def test_args_alone_keep_the_images_entry_point() -> None:
    config = container_config(a_task("n1", ("a", "b")), [], API)
    assert config["Cmd"] == ["a", "b"]
    assert "Entrypoint" not in config


def test_a_command_replaces_the_entry_point_and_the_images_arguments() -> None:
    config = container_config(a_task("n1", (), command=("run",)), [], API)
    assert (config["Entrypoint"], config["Cmd"]) == (["run"], [])


def test_a_command_of_one_empty_word_clears_the_entry_point() -> None:
    config = container_config(a_task("n1", ("a",), command=("",)), [], API)
    assert (config["Entrypoint"], config["Cmd"]) == ([], ["a"])


def test_settings_of_a_task_are_passed_to_the_engine() -> None:
    task = a_task(
        "n1",
        limits=Limit(nano_cpus=500_000_000, memory_bytes=64 << 20, pids=50),
        hostname="h",
        env=("A=1",),
        dir="/d",
        user="nobody",
        groups=("audio",),
        tty=True,
        init=True,
        read_only=True,
        stop_signal="SIGINT",
        grace_s=2.5,
    )
    config = container_config(task, [], API)
    host = config["HostConfig"]
    assert (host["Memory"], host["NanoCpus"], host["PidsLimit"]) == (64 << 20, 500_000_000, 50)
    assert (host["Init"], host["ReadonlyRootfs"], host["GroupAdd"]) == (True, True, ["audio"])
    assert host["RestartPolicy"] == {"Name": "no"}
    assert (config["Hostname"], config["Env"], config["WorkingDir"]) == ("h", ["A=1"], "/d")
    assert (config["User"], config["Tty"], config["StopSignal"]) == ("nobody", True, "SIGINT")
    assert config["StopTimeout"] == 3
    assert "NetworkMode" not in host


def test_settings_that_a_task_lacks_are_left_to_the_engine_and_the_image() -> None:
    config = container_config(a_task("n1"), [], API)
    assert not {"Hostname", "User", "WorkingDir", "StopSignal", "Entrypoint"} & set(config)
    assert not {"Memory", "NanoCpus", "PidsLimit", "Init", "GroupAdd", "Dns"} & set(config["HostConfig"])


def test_a_container_is_created_on_as_many_networks_as_the_api_version_allows() -> None:
    first, second = local(a_network()), local(a_network("back"))
    attachments = [Attachment(first, "10.77.1.5", "02:42:0a:4d:01:05"), Attachment(second, "10.77.2.6")]
    old = container_config(a_task("n1"), attachments, API)
    assert old["HostConfig"]["NetworkMode"] == "app"
    assert old["HostConfig"]["Dns"] == ["169.254.53.53"]
    assert old["NetworkingConfig"]["EndpointsConfig"] == {"app": {"IPAMConfig": {"IPv4Address": "10.77.1.5"}}}
    new = container_config(a_task("n1"), attachments, (1, 44))
    assert new["HostConfig"]["NetworkMode"] == "app"
    endpoints = new["NetworkingConfig"]["EndpointsConfig"]
    for settings in endpoints.values():
        del settings["DriverOpts"]
    assert endpoints == {
        "app": {"IPAMConfig": {"IPv4Address": "10.77.1.5"}, "MacAddress": "02:42:0a:4d:01:05"},
        "back": {"IPAMConfig": {"IPv4Address": "10.77.2.6"}},
        "docker_gwbridge": {},
    }
    shut_in = container_config(a_task("n1"), attachments, (1, 44), egress=False)
    assert set(shut_in["NetworkingConfig"]["EndpointsConfig"]) == {"app", "back"}
    assert "NetworkingConfig" not in container_config(a_task("n1"), [], (1, 44))


def test_an_engine_that_would_choose_a_random_order_gets_the_names_of_the_interfaces() -> None:
    attachments = [
        Attachment(local(a_network("web")), "10.77.1.5", options={"a": "b"}),
        Attachment(local(a_network("back")), "10.77.2.6"),
    ]
    endpoints = container_config(a_task("n1"), attachments, (1, 46))["NetworkingConfig"]["EndpointsConfig"]
    assert {network: settings["DriverOpts"] for network, settings in endpoints.items()} == {
        "docker_gwbridge": {"com.docker.network.endpoint.ifname": "eth0"},
        "back": {"com.docker.network.endpoint.ifname": "eth1"},
        "web": {"com.docker.network.endpoint.ifname": "eth2", "a": "b"},
    }


def test_the_engine_publishes_only_the_ports_of_mode_host() -> None:
    ports = (
        PortConfig(target_port=80, published_port=8080, publish_mode="host"),
        PortConfig(target_port=80, published_port=8081, publish_mode="host", host_ip="127.0.0.1"),
        PortConfig(target_port=53, protocol="udp", publish_mode="host"),
        PortConfig(target_port=443, published_port=8443),
    )
    config = container_config(msgspec.structs.replace(a_task("n1"), ports=ports), [], API)
    assert config["HostConfig"]["PortBindings"] == {
        "80/tcp": [{"HostPort": "8080"}, {"HostPort": "8081", "HostIp": "127.0.0.1"}],
        "53/udp": [{"HostPort": ""}],
    }
    assert config["ExposedPorts"] == {"80/tcp": {}, "53/udp": {}}
    plain = container_config(a_task("n1"), [], API)
    assert "ExposedPorts" not in plain
    assert "PortBindings" not in plain["HostConfig"]


def test_a_port_published_on_ipv4_and_ipv6_is_reported_once() -> None:
    shown = {
        "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostIp": "::", "HostPort": "8080"}],
        "53/udp": [{"HostIp": "0.0.0.0", "HostPort": "49153"}],
        "443/tcp": None,
        "81/tcp": [{"HostIp": "0.0.0.0", "HostPort": ""}],
    }
    assert host_ports(shown) == (
        PortConfig(protocol="tcp", target_port=80, published_port=8080, publish_mode="host"),
        PortConfig(protocol="udp", target_port=53, published_port=49_153, publish_mode="host"),
    )
    assert host_ports({}) == ()


@pytest.mark.parametrize(
    ("newest", "oldest", "spoken"),
    [
        ("1.41", "1.12", (1, 41)),
        ("1.43", "1.12", (1, 41)),
        ("1.44", "1.24", (1, 44)),
        ("1.45", "1.24", (1, 45)),
        ("1.52", "1.44", (1, 46)),
        ("1.60", "1.48", (1, 48)),
        ("1.40", "1.12", (1, 40)),
    ],
)
def test_the_api_version_is_one_that_the_engine_supports(
    newest: str, oldest: str, spoken: tuple[int, int]
) -> None:
    assert choose_api(newest, oldest) == spoken
