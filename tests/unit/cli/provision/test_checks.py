"""What keeps a host out of a swarm is found from its facts."""

from typing import Any

import msgspec
import pytest
from support.provision import host, member, node

from pyswarm.cli.provision.checks import (
    CREATED_LABEL,
    advertise_problems,
    encryption_problems,
    is_resumable,
    join_problems,
    node_of,
    why_disconnected,
    why_unhealthy,
    why_unreached,
)
from pyswarm.cli.provision.facts import parse_facts
from pyswarm.common.types.netcheck import NetworkCheck

CREATED = {"Spec": {"Labels": {CREATED_LABEL: "true"}}}


@pytest.mark.parametrize(
    "changes",
    [
        {},
        {"system_version": "13", "architecture": "aarch64"},
        {"system_version": ""},
        {"system": "ubuntu", "system_version": "24.04"},
        {"docker_swarm_state": "inactive"},
        {
            "release": "0.10.0",
            "daemon_path": "/opt/pyswarm/current/bin/pyswarmd",
            "swarm": {"LocalNodeState": "inactive"},
        },
    ],
)
def test_a_supported_host_can_join(changes: dict[str, Any]) -> None:
    assert list(join_problems(host(3, **changes), [host(2)], [node(1)])) == []


@pytest.mark.parametrize(
    ("changes", "says"),
    [
        ({"system_version": "11"}, "debian 11 is not supported"),
        ({"system": "ubuntu", "system_version": "22.04"}, "ubuntu 22.04 is not supported"),
        ({"system": "", "system_version": ""}, "its system is not supported"),
        ({"architecture": "armv7l"}, "armv7l is not supported"),
        ({"has_systemd": False}, "systemd does not run"),
        ({"daemon_path": "/opt/pipx/venvs/pyswarm-cluster/bin/pyswarmd"}, "was not installed by install.sh"),
        ({"release": "0.9.0"}, "it has pyswarm 0.9.0: run 'deploy/install.sh --uninstall'"),
        ({"release": "0.100.0"}, "upgrade the client"),
        ({"config": b"mtu = "}, "pyswarmd.toml is invalid"),
        ({"config": b"\xff"}, "pyswarmd.toml is invalid"),
        ({"docker_swarm_state": "active"}, "swarm create --move-in"),
        ({"addresses": ()}, "no IPv4 address"),
        ({"hostname": "(none)"}, "is invalid"),
        ({"hostname": "h2"}, "root@h2 has the same hostname"),
        ({"hostname": "h1"}, "the node id1 has the same hostname"),
        ({"hostname": "h2", "addresses": host(2).addresses}, "the same host as root@h2"),
        ({"swarm": {"LocalNodeState": "active", "NodeID": "other"}}, "in another swarm"),
        ({"swarm": {"LocalNodeState": "locked", "NodeID": "other"}}, "in another swarm"),
        ({"swarm": {"LocalNodeState": "pending"}}, "it is joining"),
        ({"has_membership_file": True}, "pyswarmd does not respond"),
    ],
)
def test_each_problem_of_a_host_is_named(changes: dict[str, Any], says: str) -> None:
    (problem,) = join_problems(host(3, **changes), [host(2)], [node(1)])
    assert says in problem


def test_a_member_and_the_replacement_of_a_lost_node_can_have_its_hostname() -> None:
    assert list(join_problems(member(1), [], [node(1)])) == []
    assert list(join_problems(host(1), [], [node(1, "down")])) == []


def test_only_an_address_or_interface_of_the_host_can_be_advertised() -> None:
    for wanted in ("", "eth0", "192.0.2.1", "192.0.2.1:2377"):
        assert list(advertise_problems(host(1), wanted)) == []
    (problem,) = advertise_problems(host(1), "eth1")
    assert problem.endswith("192.0.2.1 (eth0)")
    (problem,) = advertise_problems(host(1, ssh_addrs=("203.0.113.1",)), "203.0.113.1:2377")
    assert "(NAT), so it cannot be advertised: omit --advertise-addr" in problem


def test_create_resumes_only_its_own_swarm_of_the_named_hosts() -> None:
    hosts = [member(1, manager=True), host(2)]
    assert is_resumable(CREATED, [node(1)], hosts)
    assert is_resumable(CREATED, [node(1), node(2, "unknown")], hosts), "h2's join was interrupted"
    assert not is_resumable(CREATED, [node(1), node(3)], hosts)
    assert not is_resumable({"Spec": {"Labels": None}}, [node(1)], hosts)


def test_a_host_is_matched_to_its_node_by_id_unless_its_daemon_is_down() -> None:
    nodes = [node(1), node(2)]
    assert node_of(member(2), nodes) == node(2)
    assert node_of(host(2, has_membership_file=True), nodes) == node(2)
    assert node_of(host(2), nodes) is None
    assert node_of(host(2, swarm={"LocalNodeState": "active", "NodeID": "other"}), nodes) is None


def test_a_node_is_healthy_when_it_is_ready_and_its_manager_votes() -> None:
    assert [why_unhealthy(each) for each in (node(1), node(1, manager="leader"))] == ["", ""]
    assert why_unhealthy(node(1, "down")) == "the node is down"
    assert why_unhealthy(node(1, manager="locked")) == "its manager is locked"
    assert why_unhealthy(node(1, manager="unreachable")) == "its manager is unreachable"
    assert why_unhealthy({**node(1), "Spec": {"Role": "manager"}}) == "its manager is unreachable"
    assert why_unhealthy({**node(1), "Status": {"State": "ready", "Message": "no engine"}}) == "no engine"


def test_a_host_without_a_session_is_not_back() -> None:
    assert why_disconnected({"LocalNodeState": "active", "Connected": True, "Error": "behind NAT"}) == ""
    assert "no session" in why_disconnected({"LocalNodeState": "active", "Connected": False, "Error": ""})
    assert why_disconnected({"LocalNodeState": "error", "Connected": False, "Error": "full"}) == "full"


def test_a_host_that_has_nothing_has_empty_facts() -> None:
    facts = parse_facts("h", ["links=", "info=", "config=", "release=", "ssh_port=", "noise"])
    assert (facts.addrs, facts.is_member, facts.settings(), facts.ssh_port) == ([], False, {}, 22)


def test_a_host_without_wireguard_cannot_join_an_encrypted_swarm() -> None:
    assert list(encryption_problems(host(1, can_encrypt=True))) == []
    assert "neither WireGuard nor" in next(encryption_problems(host(1)))


def test_a_blocked_overlay_is_named_and_a_host_that_is_down_is_not() -> None:
    def row(name: str, reached: str, error: str = "") -> dict[str, Any]:
        probes = [{"NodeID": other, "Ok": other in reached} for other in "abcd" if other != name and not error]
        return {"NodeID": name, "Hostname": name, "Error": error, "Reached": probes}

    nodes = [row("a", "bc"), row("b", "a"), row("c", "a"), row("d", "", "no answer")]
    check = msgspec.convert({"Nodes": nodes}, NetworkCheck)
    assert why_unreached(check, "a") == ""
    assert why_unreached(check, "c") == "containers on c cannot reach b"
    assert why_unreached(check, "") == "containers on b cannot reach c"
