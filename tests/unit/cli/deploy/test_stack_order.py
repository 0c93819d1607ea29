"""The order in which a deployment sends its services."""

from typing import Any

from pyswarm.cli.deploy.stack.order import in_groups, in_order, releases


def spec(name: str, port: int = 0, after: str = "") -> dict[str, Any]:
    return {
        "Name": name,
        "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": port}]},
        "Pyswarm": {"DependsOn": [{"Service": after}] if after else []},
    }


def names(*specs: dict[str, Any]) -> list[str]:
    return [each["Name"] for each in in_order(list(specs), {"web": {"Spec": spec("web", 8080)}})]


def test_a_port_is_released_before_it_is_taken() -> None:
    assert names(spec("proxy", 8080), spec("web")) == ["web", "proxy"]
    assert names(spec("proxy", 8081), spec("web")) == ["proxy", "web"]


def test_dependencies_come_first_in_any_case() -> None:
    assert names(spec("web", after="proxy"), spec("proxy", 8080)) == ["proxy", "web"]


def test_a_domain_or_a_port_of_the_proxy_is_released_before_it_is_taken() -> None:
    def routed(name: str, domain: str) -> dict[str, Any]:
        return {**spec(name), "Labels": {"pyswarm.domain": domain}}

    for had, taker, released in (
        (routed("old", "Shop.test,b.test"), routed("new", "shop.test."), routed("old", "b.test")),
        (spec("old", 443), routed("new", "shop.test"), spec("old")),
        (routed("old", "shop.test"), spec("new", 80), spec("old")),
    ):
        assert in_order([taker, released], {"old": {"Spec": had}}) == [released, taker]


def test_a_service_on_a_shared_network_comes_after_the_private_services() -> None:
    def on(network: str, name: str, after: str = "") -> dict[str, Any]:
        return {
            **spec(name, after=after),
            "Labels": {"com.docker.stack.namespace": "shop"},
            "TaskTemplate": {"Networks": [{"Target": network, "Aliases": [name]}]},
        }

    app, worker = on("proxy", "app"), on("shop_default", "worker", after="app")
    db, setup = on("shop_default", "db", after="setup"), on("shop_default", "setup")
    assert names(app, worker, db, setup) == ["setup", "db", "app", "worker"]


def test_one_of_two_services_that_exchange_claims_releases_its_claim_first() -> None:
    def claiming(name: str, number: int) -> dict[str, Any]:
        return {
            **spec(name, 8000 + number),
            "Labels": {"pyswarm.domain": f"{name}.test,{number}.test"},
            "TaskTemplate": {"Networks": [{"Target": "net", "IPv4Address": f"10.0.0.{number}"}]},
        }

    present = {"blue": {"Spec": claiming("blue", 1)}, "green": {"Spec": claiming("green", 2)}}
    assert releases([claiming("blue", 2), claiming("green", 1)], present) == [
        {
            **spec("green"),
            "EndpointSpec": {"Ports": []},
            "Labels": {"pyswarm.domain": "green.test"},
            "TaskTemplate": {"Networks": [{"Target": "net"}]},
        }
    ]
    assert releases([claiming("blue", 3), claiming("green", 1)], present) == []


def test_only_independent_updates_are_sent_side_by_side() -> None:
    def groups(*specs: dict[str, Any], **present: dict[str, Any]) -> str:
        stored = {each["Name"]: {"Spec": present.get(each["Name"], each)} for each in specs}
        stored.pop("new", None)
        return " | ".join(" ".join(each["Name"] for each in group) for group in in_groups(list(specs), stored))

    def with_template(name: str, **template: Any) -> dict[str, Any]:
        return {**spec(name), "TaskTemplate": template}

    def mounting(name: str, **mount: Any) -> dict[str, Any]:
        return with_template(name, ContainerSpec={"Mounts": [{"Source": "data", **mount}]})

    a, b, c = spec("a", 1), spec("b", 2), spec("c")
    assert groups(a, b, c) == "a b c"
    assert groups(a, spec("b", after="a"), spec("c", after="a")) == "a | b c"
    assert groups(a, with_template("b", Pyswarm={"NetworkService": "a"})) == "a | b"
    assert groups(a, spec("new"), b, c) == "a | new | b c"
    assert groups(a, b, c, b=spec("b", 3)) == "a | b | c"
    assert groups(a, with_template("b", Networks=[{"IPv4Address": "10.0.0.2"}]), c) == "a | b | c"
    assert groups(a, mounting("b"), c, b=spec("b")) == "a | b | c"
    assert groups(mounting("a", Type="volume"), mounting("b", Type="volume", ReadOnly=True), c) == "a | b c"
    assert groups(*(mounting(name, Type="bind", ReadOnly=True) for name in "ab")) == "a b"
    assert groups(*({**spec(name), "Labels": {"pyswarm.domain": f"a.test/{name}"}} for name in "ab")) == "a | b"
    named, stored = (with_template("b", Networks=[{"Target": net, "Aliases": ["b"]}]) for net in ("app_net", "id"))
    assert groups(a, named, b=stored) == "a b"
    assert groups(a, named, b=spec("b")) == "a | b"
