"""The options that may be given with --force-new-cluster: the stock client's defaults, but none of a new swarm."""

import pytest
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.nodes.control import InitOptions
from pyswarm.daemon.membership import new_cluster
from pyswarm.daemon.membership.new_cluster import rescued_membership
from pyswarm.daemon.state import Membership

BEFORE = Membership(
    node_id="n1",
    cluster_id="c1",
    role="manager",
    advertise_addr="192.0.2.1",
    listen_addr="0.0.0.0:2377",
    managers=("192.0.2.2:2377", "192.0.2.3:2377"),
)


def test_force_new_cluster_accepts_the_defaults_that_the_stock_client_sends() -> None:
    given = InitOptions(force_new_cluster=True, subnet_size=24, availability="active")
    assert rescued_membership(BEFORE, given).managers == ("192.0.2.1:2377",)


@pytest.mark.parametrize(
    ("given", "option"),
    [
        (InitOptions(subnet_size=26), "--default-addr-pool-mask-length"),
        (InitOptions(default_addr_pool=("10.9.0.0/16",)), "--default-addr-pool"),
        (InitOptions(availability="drain"), "--availability"),
        (InitOptions(data_path_port=4790), "--data-path-port"),
        (InitOptions(etcd_endpoints=("https://192.0.2.9:2379",)), "--etcd-endpoints"),
        (InitOptions(given_settings=("--cert-expiry",)), "--cert-expiry"),
        (InitOptions(given_settings=("--dispatcher-heartbeat",)), "--dispatcher-heartbeat"),
        (InitOptions(given_settings=("--task-history-limit",)), "--task-history-limit"),
    ],
)
def test_force_new_cluster_refuses_options_of_a_new_swarm_by_name(given: InitOptions, option: str) -> None:
    with pytest.raises(InvalidArgument, match=f"{option} cannot be given with --force-new-cluster"):
        rescued_membership(BEFORE, given)


def test_force_new_cluster_gives_a_manager_its_first_data_path_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(new_cluster, "local_data_path_addr", lambda wanted, _advertised: wanted)
    rescued = rescued_membership(BEFORE, InitOptions(data_path_addr="198.51.100.1"))
    assert rescued.separate_data_path_addr == "198.51.100.1"


def test_a_data_path_address_outlasts_a_new_advertised_one_and_force_new_cluster() -> None:
    separate = replace(BEFORE, data_path_addr="198.51.100.1")
    assert separate.at("192.0.2.9").effective_data_path_addr == "198.51.100.1"
    assert rescued_membership(separate, InitOptions()).effective_data_path_addr == "198.51.100.1"
    assert BEFORE.at("192.0.2.9").effective_data_path_addr == "192.0.2.9"
    assert separate.at("198.51.100.1").separate_data_path_addr == ""


def test_a_swarm_on_the_loopback_uses_its_data_path_address_only_once_it_advertises_another() -> None:
    alone = replace(BEFORE, advertise_addr="127.0.0.1", data_path_addr="198.51.100.1")
    assert alone.effective_data_path_addr == "127.0.0.1"
    assert alone.at("192.0.2.1").effective_data_path_addr == "198.51.100.1"
