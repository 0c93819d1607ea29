"""Docker's JSON of the cluster's objects has the fields that clients read without checking that they exist."""

import pytest
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    Cluster,
    ClusterExtras,
    ClusterSpec,
    DiscreteGenericResource,
    Driver,
    EngineDescription,
    GenericResource,
    JoinTokens,
    ManagerStatus,
    NamedGenericResource,
    Network,
    NetworkSpec,
    Node,
    NodeDescription,
    NodeExtras,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    PluginDescription,
    Policy,
    Resources,
    Secret,
    SecretSpec,
    Version,
)
from pyswarm.gateway.docker_json import filters, specs, views

NETWORK = Network(
    id="n" * 25,
    version=Version(index=7),
    spec=NetworkSpec(name="app", attachable=True, labels={"a": "b"}),
    subnet="10.0.1.0/24",
    gateway="10.0.1.1",
    vni=4097,
)


def test_a_network_is_shown_as_docker_shows_it() -> None:
    view = views.network(NETWORK)
    assert (view["Name"], view["Scope"], view["Driver"], view["Attachable"]) == ("app", "swarm", "overlay", True)
    assert view["IPAM"]["Config"] == [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]
    assert view["Options"] == {views.VXLAN_OPTION: "4097"}
    assert view["Labels"] == {"a": "b"}


def test_the_ingress_network_is_marked_as_ingress() -> None:
    ingress = replace(NETWORK, spec=NetworkSpec(name="ingress", ingress=True))
    assert views.network(ingress)["Ingress"] is True
    assert views.attached_network(ingress)["Spec"]["Ingress"] is True
    assert views.network(NETWORK)["Ingress"] is False


def test_a_node_is_shown_as_docker_shows_it() -> None:
    node = Node(
        id="h" * 25,
        spec=NodeSpec(role=NodeRole.MANAGER),
        description=NodeDescription(hostname="h1", engine_error="the engine does not answer"),
        status=NodeStatus(state=NodeState.READY, addr="192.0.2.1"),
        manager_status=ManagerStatus(leader=True, addr="192.0.2.1:2377"),
    )
    view = views.node(node, {"TrustRoot": "x"})
    assert view["Spec"] == {"Labels": {}, "Role": "manager", "Availability": "active"}
    assert view["Status"] == {"State": "ready", "Addr": "192.0.2.1", "Message": "the engine does not answer"}
    assert view["ManagerStatus"] == {"Leader": True, "Reachability": "reachable", "Addr": "192.0.2.1:2377"}
    assert specs.node_spec(view["Spec"]) == node.spec
    assert "GenericResources" not in view["Description"]["Resources"]
    assert "Plugins" not in view["Description"]["Engine"]
    assert "ManagerStatus" not in views.node(Node(id="w"), {})


def test_a_node_whose_proxy_does_not_run_says_why() -> None:
    node = Node(id="w", description=NodeDescription(proxy_error="port 80 is in use"))
    status = views.node(node, {})["Status"]
    assert status["ProxyError"] == "port 80 is in use"
    assert "Message" not in status, "clients would take its engine for down"
    assert "ProxyError" not in views.node(Node(id="w"), {})["Status"]


def test_a_node_whose_role_does_not_change_says_why() -> None:
    description = NodeDescription(hostname="h1", role_error="cannot become a manager yet: port 2379 is in use")
    node = Node(id="w", description=description)
    status = views.node(node, {})["Status"]
    assert status["Message"] == status["RoleError"] == "cannot become a manager yet: port 2379 is in use"
    both = replace(node, description=replace(description, engine_error="no engine"))
    assert views.node(both, {})["Status"]["Message"] == (
        "no engine; cannot become a manager yet: port 2379 is in use"
    )


def test_join_tokens_are_shown_for_the_swarm_but_not_in_info() -> None:
    cluster = Cluster(id="c", join_tokens=JoinTokens(worker="W", manager="M"), root_ca_key=b"secret")
    assert views.swarm(cluster, {})["JoinTokens"] == {"Worker": "W", "Manager": "M"}
    assert "JoinTokens" not in views.cluster_info(cluster, {})
    assert "secret" not in repr(views.swarm(cluster, {}))
    assert specs.cluster_spec(views.swarm_spec(cluster.spec)) == cluster.spec


def test_filters_are_parsed_as_lists_and_as_maps() -> None:
    assert filters.parse('{"name":["x"]}', filters.SERVICES) == {"name": ["x"]}
    assert filters.parse('{"name":{"x":true,"y":true}}', filters.SERVICES) == {"name": ["x", "y"]}
    assert filters.parse("", filters.SERVICES) == {}


def test_null_in_filters_means_what_it_means_to_the_engine() -> None:
    assert filters.parse("null", filters.VOLUMES) == {}
    assert filters.parse('{"label":null,"name":["x",null]}', filters.VOLUMES) == {"name": ["x", ""]}


@pytest.mark.parametrize("text", ['{"colour":null}', '{"label!":null}', '{"label":"x"}', "false", "[]"])
def test_malformed_filters_never_count_as_no_filter_in_a_prune(text: str) -> None:
    with pytest.raises(InvalidArgument, match="invalid filter"):
        filters.parse(text, filters.VOLUMES_PRUNE)


def test_a_node_shows_what_its_engine_has_and_how_it_is_drained() -> None:
    gpus = GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="a"))
    ssd = GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="ssd", value=2))
    node = Node(
        id="h",
        spec=NodeSpec(pyswarm=NodeExtras(drain_order="start-first")),
        description=NodeDescription(
            resources=Resources(generic_resources=(gpus, ssd)),
            engine=EngineDescription(plugins=(PluginDescription(type="Volume", name="local"),)),
        ),
    )
    view = views.node(node, {})
    assert view["Description"]["Resources"]["GenericResources"] == [
        {"NamedResourceSpec": {"Kind": "gpu", "Value": "a"}},
        {"DiscreteResourceSpec": {"Kind": "ssd", "Value": 2}},
    ]
    assert view["Description"]["Engine"]["Plugins"] == [{"Type": "Volume", "Name": "local"}]
    assert view["Spec"]["Pyswarm"] == {"DrainOrder": "start-first"}
    # A stock client sends the spec back without it.
    sent = {key: value for key, value in view["Spec"].items() if key != "Pyswarm"}
    assert specs.node_spec(sent, node.spec) == node.spec
    assert specs.node_spec({**sent, "Pyswarm": None}, node.spec).pyswarm == NodeExtras()


def test_a_swarms_log_driver_is_shown_and_an_update_without_it_removes_it() -> None:
    assert views.swarm_spec(ClusterSpec())["TaskDefaults"] == {}
    spec = ClusterSpec(log_driver=Driver(name="json-file", options={"max-size": "1m"}))
    view = views.swarm_spec(spec)
    assert view["TaskDefaults"] == {"LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}}}
    assert specs.cluster_spec(view, ClusterSpec()) == spec
    for defaults in (None, {}, {"LogDriver": None}, {"LogDriver": {"Name": "", "Options": None}}):
        assert specs.cluster_spec({**view, "TaskDefaults": defaults}, spec) == ClusterSpec()


def test_a_swarm_shows_its_policy_and_keeps_it_if_an_update_lacks_it() -> None:
    spec = ClusterSpec(
        pyswarm=ClusterExtras(policy=Policy(allowed=("bind",), nodes={"bind": ("node.role==worker",)}))
    )
    view = views.swarm_spec(spec)
    assert view["Pyswarm"] == {"Policy": {"Allowed": ["bind"], "Nodes": {"bind": ("node.role==worker",)}}}
    assert "privileged" not in views.swarm_spec(ClusterSpec())["Pyswarm"]["Policy"]["Allowed"]
    sent = {key: value for key, value in view.items() if key != "Pyswarm"}
    assert specs.cluster_spec(sent, spec) == spec
    assert specs.cluster_spec({**sent, "pyswarm": {}}, spec) == ClusterSpec()


def test_a_secret_of_a_stack_says_if_its_newest_version_is_not_from_a_deployment() -> None:
    updated = Secret(id="s", number=2, spec=SecretSpec(name="tok", labels={STACK_LABEL: "shop"}))
    assert views.secret(updated)["Pyswarm"] == {"Version": 2, "ChangedSinceDeploy": True}
    for other in (replace(updated, deployed_with="shop"), replace(updated, spec=SecretSpec(name="tok"))):
        assert views.secret(other)["Pyswarm"] == {"Version": 2}
