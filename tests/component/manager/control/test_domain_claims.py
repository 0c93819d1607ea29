"""Who gets which domain, through the real client, gateway and manager."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from support.htpasswd import BCRYPT, MD5
from support.own_certificates import certificate_pem, new_key, own_certificate
from support.stack_world import Response, StackWorld, file_spec, labels, stack_world

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.types import Domain, HttpsSettings, NodeState, NodeStatus, UpdateStatus
from pyswarm.manager.tasks.orchestrator.actions import RollBack
from pyswarm.manager.tasks.orchestrator.rollback import roll_back


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as running:
        await change_node(running, NodeState.DOWN)
        yield running


async def change_node(world: StackWorld, state: NodeState, *listening: str, **node_labels: str) -> None:
    (node,) = world.store.view.nodes.values()
    description = replace(with_format(node.description, NEWEST_FORMAT), hostname="h1", listening=listening)
    spec = replace(node.spec, labels=node_labels)
    changed = replace(node, description=description, spec=spec, status=NodeStatus(state=state))
    await world.store.update(lambda tx: tx.update(changed))


def service(name: str, domain: str = "", certificate: str = "", **fields: Any) -> dict[str, Any]:
    """Its stack is what comes before ``_`` in its name."""
    given = {"pyswarm.domain": domain, "pyswarm.domain.certificate": certificate}
    template = {"ContainerSpec": {"Image": "busybox"}}
    return {"Name": name, "Labels": labels(name.partition("_")[0]) | given, "TaskTemplate": template, **fields}


def published(port: int, mode: str = "ingress", protocol: str = "tcp") -> dict[str, Any]:
    return {"Ports": [{"TargetPort": 80, "PublishedPort": port, "PublishMode": mode, "Protocol": protocol}]}


def outcome(response: Response) -> str:
    """The error, or the warnings of a success."""
    return response.json["message"] if response.status >= 300 else "".join(response.json.get("Warnings") or ())


async def put(world: StackWorld, spec: dict[str, Any], by: str = "admin", query: str = "") -> str:
    """Creates or updates a service."""
    stored = world.store.view.services.by_name(spec["Name"])
    path = f"{stored.id}/update?version={stored.version.index}{query}" if stored is not None else "create"
    return outcome(await getattr(world, by)("POST", f"/services/{path}", spec))


async def add_secret(world: StackWorld, name: str, content: bytes) -> None:
    spec = file_spec(name, name.partition("_")[0], content.decode())
    assert (await world.admin("POST", "/secrets/create", spec)).status == 201


async def grant(world: StackWorld, *patterns: str) -> None:
    options = (f"--domain={pattern}" for pattern in patterns)
    assert await world.api.pyswarm("user", "update", "ann", *options) == (0, "ann\n", "")


async def test_a_name_and_path_belong_to_one_service(world: StackWorld) -> None:
    both = await asyncio.gather(*(put(world, service(name, "Bücher.test.")) for name in ("a", "b")))
    (winner,) = world.store.view.services.values()
    assert sorted(both) == ["", f"domain xn--bcher-kva.test is already in use by service {winner.spec.name}"]
    assert winner.endpoint.domains == (Domain("xn--bcher-kva.test"),)
    assert winner.endpoint.mesh_network_id == world.store.view.networks.find("ingress").id
    assert await put(world, service("api", "bücher.test/api")) == ""
    assert await put(world, service("api", "other.test")) == ""
    assert await put(world, service("next", "bücher.test/api/")) == ""
    assert "already in use by service next" in await put(world, service("api"), query="&rollback=previous")
    assert "a job cannot have a domain" in await put(world, service("j", "j.test", Mode={"GlobalJob": {}}))
    typo = service("typo", Labels={"pyswarm.domains": "t.test"})
    assert (await put(world, typo)).startswith("the label pyswarm.domains has no effect")


async def test_domains_and_published_ports_80_and_443_exclude_each_other(world: StackWorld) -> None:
    assert await put(world, service("edge", EndpointSpec=published(443))) == ""
    assert await put(world, service("web", "web.test")) == (
        "the proxy needs port 443 for domains, but it is published by service edge: remove that port first"
    )
    assert "cannot publish port 443" in await put(world, service("edge", "e.test", EndpointSpec=published(443)))
    assert await put(world, service("edge", "e.test", EndpointSpec=published(443, protocol="udp"))) == ""
    other = service("shop_x", EndpointSpec=published(80))
    assert "port 80 is in use by the proxy, for the domains of service edge" in await put(world, other)
    assert "for the domains of another stack" in await put(world, other, "operator")
    assert await put(world, service("edge", EndpointSpec=published(80))) == ""


async def test_only_hosts_that_would_run_the_proxy_need_its_ports(world: StackWorld) -> None:
    web, edge = service("web", "web.test"), service("edge", EndpointSpec=published(80, "host"))
    await change_node(world, NodeState.READY, "tcp/443")
    assert (await put(world, web)).endswith("'pyswarm node update --label-add pyswarm.proxy=false h1'")
    await change_node(world, NodeState.READY, "tcp/443", **{"pyswarm.proxy": "false"})
    assert await put(world, web) == "every node has the label pyswarm.proxy=false: no host serves the domains"
    await change_node(world, NodeState.READY, "tcp/443")
    assert await put(world, service("second", "second.test")) == ""
    assert (await put(world, edge)).endswith("constrain its tasks to nodes with the label pyswarm.proxy=false")
    edge["TaskTemplate"]["Placement"] = {"Constraints": ["node.labels.pyswarm.proxy==false"]}
    assert await put(world, edge) == "no node satisfies the constraints: tasks will wait"
    _, _, error = await world.api.pyswarm("node", "update", "--label-add", "pyswarm.proxy=no", "h1")
    assert 'invalid label pyswarm.proxy "no": it must be true or false' in error


async def test_a_secret_must_serve_the_names_for_as_long_as_it_is_named(world: StackWorld, tmp_path: Path) -> None:
    await add_secret(world, "tls", own_certificate("*.a.test"))
    assert await put(world, service("web", "www.a.test", "none")) == "secret not found: none"
    assert "without a version" in await put(world, service("web", "www.a.test", "tls@1"))
    assert await put(world, service("web", "www.a.test", "tls")) == ""
    assert await put(world, service("web", "www.a.test,a.test", "tls")) == (
        "secret tls has a certificate for *.a.test, not for a.test"
    )
    in_use = "secret 'tls' is in use by the following service: web"
    assert outcome(await world.admin("DELETE", "/secrets/tls")) == f"{in_use}, as the certificate of domains"
    for content, error in ((own_certificate("b.test"), "not for www.a.test"), (own_certificate("www.a.test"), "")):
        (tmp_path / "new.pem").write_bytes(content)
        status, _, said = await world.api.pyswarm("secret", "update", "tls", str(tmp_path / "new.pem"))
        assert (status, error in said) == (1 if error else 0, True)
    assert await put(world, service("web", "www.a.test")) == ""
    for state, status in (("updating", 400), ("completed", 204)):
        changed = replace(world.store.view.services.find("web"), update_status=UpdateStatus(state=state))
        await world.store.update(lambda tx, changed=changed: tx.update(changed))
        assert (await world.admin("DELETE", "/secrets/tls")).status == status


async def test_services_that_share_a_name_change_its_certificate_in_turn(world: StackWorld) -> None:
    for name in ("old", "new"):
        await add_secret(world, name, own_certificate("a.test"))
    assert await put(world, service("web", "a.test", "old")) == ""
    assert (await put(world, service("api", "a.test/api", "new"))).startswith("a.test has another certificate")
    assert await put(world, service("api", "a.test/api", "old")) == ""
    assert (await put(world, service("web", "a.test", "new"))).startswith("service api has a.test too")
    assert await put(world, service("api", "a.test/api", "new")) == ""


@pytest.mark.parametrize("certificates", [("tls", ""), ("", "tls")])
async def test_a_certificate_that_serves_another_service_too_is_a_warning_whichever_comes_first(
    world: StackWorld, certificates: tuple[str, str]
) -> None:
    await add_secret(world, "tls", own_certificate("a.test"))
    assert await put(world, service("api", "a.test/api", certificates[0])) == ""
    assert (await put(world, service("web", "a.test", certificates[1]))).startswith("service api has a.test too")


async def test_a_limited_operator_gets_only_granted_names_that_no_other_stack_has(world: StackWorld) -> None:
    async def claim(domain: str, **fields: Any) -> str:
        return await put(world, service("shop_web", domain, **fields), "operator")

    assert await put(world, service("blog_web", "blog.test,blog.shop.test/posts")) == ""
    assert await claim("blog.test") == (
        "user ann may not use the domain blog.test; 'pyswarm user update ann --domain blog.test' by an admin "
        "allows it"
    )
    await grant(world, "*.Shop.test.", "bücher.test")
    assert "*.shop.test,xn--bcher-kva.test" in (await world.api.pyswarm("user", "ls"))[1]
    assert 'ann --domain "*.shop.test" --domain xn--bcher-kva.test --domain blog.test' in await claim("blog.test")
    for name in ("shop.test", "myshop.test", "www.bücher.test"):
        assert "by an admin allows it" in await claim(name)
    for domain in ("blog.shop.test", "blog.shop.test/posts", "blog.shop.test/posts/x"):
        assert await claim(domain) == (
            "user ann may not use the domain blog.shop.test: it is in use outside the stack shop"
        )
    assert await claim("a.b.shop.test,bücher.test") == ""
    await grant(world, "")
    assert await claim("bücher.test", Mode={"Replicated": {"Replicas": 2}}) == ""
    back = await put(world, service("shop_web"), "operator", "&rollback=previous")
    assert "may not use the domain a.b.shop.test" in back


async def test_a_limited_operator_keeps_but_cannot_widen_what_an_admin_gave(world: StackWorld) -> None:
    await grant(world, "*.test")
    for name in ("blog_tls", "shop_tls"):
        await add_secret(world, name, own_certificate("a.test", "b.test"))
    assert await put(world, service("shop_x", "b.test", "blog_tls"), "operator") == "secret not found: blog_tls"
    assert await put(world, service("shop_x", "b.test", "blog_tls")) == ""
    assert await put(world, service("shop_x", "b.test", "blog_tls"), "operator") == ""

    assert await put(world, service("blog_web", "a.test")) == ""
    assert await put(world, service("shop_web", "a.test/shop")) == ""
    assert await put(world, service("shop_web", "a.test/shop"), "operator") == ""
    assert "in use outside" in await put(world, service("shop_web", "a.test/shop", "shop_tls"), "operator")

    mounts = [{"Type": "bind", "Source": "/srv", "Target": "/srv"}]
    template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
    assert await put(world, service("shop_files", TaskTemplate=template)) == ""
    assert "--allow bind" in await put(world, service("shop_files", "f.test", TaskTemplate=template), "operator")


def with_options(name: str, domain: str, **options: str) -> dict[str, Any]:
    spec = service(name, domain)
    return spec | {"Labels": spec["Labels"] | {f"pyswarm.domain.{key}": text for key, text in options.items()}}


async def test_a_redirect_is_claimed_like_a_domain(world: StackWorld) -> None:
    await grant(world, "shop.test", "*.shop.test")
    assert await put(world, with_options("blog_web", "blog.test", redirect="old.shop.test")) == ""
    assert "in use by service blog_web" in await put(world, service("other", "old.shop.test"))
    assert "in use by service blog_web" in await put(world, with_options("other", "o.test", redirect="blog.test"))
    for name, error in (("www.test", "by an admin allows it"), ("old.shop.test", "in use outside the stack")):
        assert error in await put(world, with_options("shop_web", "shop.test", redirect=name), "operator")
    assert await put(world, with_options("shop_web", "shop.test", redirect="www.shop.test"), "operator") == ""


async def test_a_limited_operator_needs_a_grant_to_serve_a_redirect(world: StackWorld) -> None:
    await grant(world, "shop.test")
    redirecting = with_options("shop_web", "shop.test", redirect="www.other.test")
    serving = service("shop_web", "shop.test,www.other.test")
    assert await put(world, redirecting) == ""
    assert await put(world, redirecting, "operator") == ""
    assert "may not use the domain www.other.test" in await put(world, serving, "operator")
    await grant(world, "www.other.test")
    assert await put(world, serving, "operator") == ""


async def test_a_limited_operator_uses_no_passwords_of_other_stacks_and_exposes_no_further_port(
    world: StackWorld,
) -> None:
    await grant(world, "*.test")
    for name in ("blog_users", "shop_users"):
        await add_secret(world, name, f"ann:{BCRYPT}".encode())
    foreign = with_options("shop_web", "a.test", auth="blog_users")
    assert await put(world, foreign, "operator") == "secret not found: blog_users"
    assert await put(world, with_options("shop_web", "a.test", auth="shop_users"), "operator") == ""

    template = {
        "ContainerSpec": {"Image": "busybox", "Mounts": [{"Type": "bind", "Source": "/srv", "Target": "/srv"}]}
    }
    assert await put(world, service("shop_files", "f.test,g.test", TaskTemplate=template)) == ""
    assert "--allow bind" in await put(
        world, service("shop_files", "f.test,g.test:22", TaskTemplate=template), "operator"
    )


async def test_passwords_must_be_readable_for_as_long_as_they_are_named(world: StackWorld, tmp_path: Path) -> None:
    await add_secret(world, "weak", f"ann:{MD5}".encode())
    await add_secret(world, "users", f"ann:{BCRYPT}".encode())
    assert await put(world, with_options("web", "a.test", auth="none")) == "secret not found: none"
    assert (await put(world, with_options("web", "a.test", auth="weak"))).startswith(
        "secret weak has no USER:HASH"
    )
    checked = await world.admin(
        "POST", "/pyswarm/stacks/check", {"Services": [with_options("shop_a", "a.test", auth="weak")]}
    )
    assert checked.json["Message"].startswith("secret weak has no USER:HASH")
    assert await put(world, with_options("web", "a.test", auth="users")) == ""
    assert outcome(await world.admin("DELETE", "/secrets/users")).endswith("web, for the passwords of domains")
    for content, code in (("ann:plain", 1), (f"bob:{BCRYPT}", 0)):
        (tmp_path / "new").write_text(content)
        assert (await world.api.pyswarm("secret", "update", "users", str(tmp_path / "new")))[0] == code
    assert (await put(world, service("web", "a.test"))).startswith("the update removes pyswarm.domain.auth")
    for state, status in (("updating", 400), ("completed", 204)):
        changed = replace(world.store.view.services.find("web"), update_status=UpdateStatus(state=state))
        await world.store.update(lambda tx, changed=changed: tx.update(changed))
        assert (await world.admin("DELETE", "/secrets/users")).status == status
    assert await put(world, service("web"), query="&rollback=previous") == "secret not found: users"


async def test_a_label_that_would_not_protect_is_refused_or_reported(world: StackWorld) -> None:
    for options, said in (
        ({"alow": "192.0.2.1"}, "unknown label pyswarm.domain.alow, which protects nothing: did you mean"),
        ({"auth": " "}, "the label pyswarm.domain.auth is empty"),
        ({"allow": ","}, "invalid domain allow"),
    ):
        assert (await put(world, with_options("web", "a.test", **options))).startswith(said)
    assert not world.store.view.services.values()
    assert await put(world, with_options("web", "a.test", stiky="true")) == (
        "the label pyswarm.domain.stiky has no effect: did you mean pyswarm.domain.sticky?"
    )
    protected = with_options("web", "a.test", allow="192.0.2.1")
    assert await put(world, protected) == (
        "h1 cannot be reached: if the proxy still runs there, it applies pyswarm.domain.allow only later"
    )
    assert (await put(world, protected | {"EndpointSpec": published(8080)})).startswith(
        "clients of port 8080 bypass pyswarm.domain.allow"
    )
    assert "nothing is protected" in await put(world, with_options("web", "", allow="192.0.2.1"))


async def closed(world: StackWorld, by: str = "admin") -> list[str]:
    listed = (await getattr(world, by)("GET", "/pyswarm/domains")).json
    return [each["Name"] + each["Path"] for each in listed if each["State"] == "closed"]


@pytest.mark.parametrize(
    ("domain", "options", "is_closed"),
    [
        ("a.test", {}, True),
        ("a.test/x", {}, True),
        ("a.test", {"allow": "192.0.2.0/24"}, True),
        ("a.test/x/ad", {}, True),
        ("b.test", {"redirect": "a.test"}, True),
        ("a.test", {"allow": "192.0.2.1"}, False),
        ("b.test", {}, False),
    ],
)
async def test_a_removal_closes_a_protected_path(
    world: StackWorld, domain: str, options: dict[str, str], is_closed: bool
) -> None:
    assert await put(world, with_options("blog_web", domain, **options)) == ""
    assert await put(world, with_options("shop_adm", "a.test/x/admin", allow="192.0.2.1")) == ""
    removed = await world.operator("DELETE", "/services/shop_adm")
    assert (removed.status, "'pyswarm domain release a.test/x/admin'" in removed.text) == (200, is_closed)
    assert await closed(world, "operator") == ["a.test/x/admin"] * is_closed


async def test_a_path_is_closed_until_it_is_released_or_served_or_its_name_is_unused(world: StackWorld) -> None:
    paths = [f"a.test/{letter}" for letter in "abc"]
    await put(world, service("web", "a.test"))
    await put(world, with_options("adm", ",".join(paths), allow="192.0.2.1"))
    assert "get 403" in await put(world, service("adm", "b.test"))
    assert await closed(world) == paths
    assert await world.api.pyswarm("domain", "release", "https://A.test/a/") == (0, "https://A.test/a/\n", "")
    assert "is not a closed path" in (await world.api.pyswarm("domain", "release", "a.test/a"))[2]
    await put(world, with_options("other", "a.test/b", allow="192.0.2.1"))
    await world.admin("DELETE", "/services/web")
    assert await closed(world) == ["a.test/c"]
    await world.admin("DELETE", "/services/other")
    await put(world, service("web", "a.test"))
    assert await closed(world) == []


async def test_an_automatic_rollback_closes_the_path_that_the_update_added(world: StackWorld) -> None:
    await put(world, service("web", "a.test"))
    for domains in ("b.test", "b.test,a.test/admin"):
        await put(world, with_options("adm", domains, allow="192.0.2.1"))
    stored = world.store.view.services.find("adm")
    await world.store.update(
        lambda tx: tx.update(roll_back(tx, stored, RollBack(UpdateFacts(UpdateCause.TASK_FAILED, task_id="t1"))))
    )
    assert await closed(world) == ["a.test/admin"]


async def test_a_limited_operator_neither_sees_nor_opens_a_path_of_another_stack(world: StackWorld) -> None:
    await grant(world, "a.test")
    assert await put(world, service("shop_web", "a.test"), "operator") == ""
    await put(world, with_options("blog_adm", "a.test/admin", allow="192.0.2.1"))
    await world.admin("DELETE", "/services/blog_adm")
    assert (await world.operator("POST", "/pyswarm/domains/release?name=a.test/admin")).status == 404
    for path in ("a.test/admin", "a.test/admin/users"):
        assert "in use outside the stack shop" in await put(world, service("shop_adm", path), "operator")
    assert (await closed(world), await closed(world, "operator")) == (["a.test/admin"], [])


async def test_a_stack_has_a_limited_number_of_closed_paths(world: StackWorld) -> None:
    async def move(number: int) -> str:
        paths = ",".join(f"a.test/{number}/{each}" for each in range(100))
        return await put(world, with_options("shop_adm", paths, allow="192.0.2.1"))

    assert ["may have 200 closed paths" in await move(number) for number in range(4)] == [False] * 3 + [True]


async def test_grants_are_names_for_limited_users(world: StackWorld, tmp_path: Path) -> None:
    for options, error in (
        (("--domain", "a.test/api"), "grant NAME or *.NAME, without a path"),
        (("--domain", "a*.test"), "grant NAME or *.NAME, without a path"),
        (("--domain", "*."), "each part of a name"),
        (("--domain", "a.test", "--stack", ""), "give --stack, or --domain ''"),
    ):
        assert error in (await world.api.pyswarm("user", "update", "ann", *options))[2]
    await world.api.new_user("bob", "operator", "--stack", "blog", "--domain", "Blog.test")
    assert [user.domains for user in world.store.view.cluster.access.users] == [(), ("blog.test",)]


async def test_a_stack_is_checked_with_certificates_that_it_has_yet_to_bring(world: StackWorld) -> None:
    async def refusal(*services: dict[str, Any]) -> str:
        brought = [
            file_spec(name, "shop", own_certificate("a.test").decode()) for name in ("shop_new", "shop_tls")
        ]
        checked = await world.admin("POST", "/pyswarm/stacks/check", {"Services": services, "Secrets": brought})
        return (checked.json or {}).get("Message", "")

    await add_secret(world, "shop_tls", own_certificate("old.test"))
    await add_secret(world, "edge_tls", own_certificate("old.test"))
    assert await refusal(service("shop_a", "a.test", "shop_new"), service("shop_b", "a.test/b", "shop_new")) == ""
    assert await refusal(service("shop_a", "a.test", "shop_tls")) == ""
    assert "not for a.test" in await refusal(service("shop_a", "a.test", "edge_tls"))
    assert "in use by service shop_a" in await refusal(service("shop_a", "a.test"), service("shop_b", "a.test"))


async def test_https_settings_change_one_by_one_and_outlast_a_stock_update(
    world: StackWorld, tmp_path: Path
) -> None:
    async def update(*options: str) -> str:
        return (await world.api.pyswarm("swarm", "update", *options))[2]

    directory, root = "https://127.0.0.1:1/dir", certificate_pem(new_key()).decode()
    (tmp_path / "ca.pem").write_text(f"# Főtanúsítvány\n{root}", encoding="utf-16", newline="\r\n")
    policy = world.store.view.cluster.spec.pyswarm.policy
    assert "until --acme-email" in await update("--acme-directory", directory, f"--acme-ca={tmp_path}/ca.pem")
    assert await update("--acme-email=a@example.org", "--access-log", "--trusted-proxy=192.0.2.0/24, ::1") == ""
    assert "invalid --trusted-proxy" in await update("--trusted-proxy=lb")
    for extras in ({}, {"Pyswarm": {"Encrypted": False}}):
        swarm = (await world.admin("GET", "/swarm")).json
        del swarm["Spec"]["Pyswarm"]
        path = f"/swarm/update?version={swarm['Version']['Index']}"
        assert (await world.admin("POST", path, swarm["Spec"] | extras)).status == 200
    wanted = HttpsSettings("a@example.org", directory, root, ("192.0.2.0/24", "::1"), access_log=True)
    assert world.store.view.cluster.spec.pyswarm.https == wanted
    cleared = ("--acme-email=", "--acme-directory=", "--acme-ca=", "--trusted-proxy=", "--access-log=false")
    assert await update(*cleared) == ""
    extras = world.store.view.cluster.spec.pyswarm
    assert (extras.https, extras.policy) == (HttpsSettings(), policy)


@pytest.mark.parametrize(
    ("given", "named"), [("0.0.0.0/0", "0.0.0.0/0"), ("192.0.2.0/24,::/0", "::/0"), ("0::0/0,0.0.0.0/0", "0::0/0")]
)
async def test_trusting_every_address_works_with_one_warning(world: StackWorld, given: str, named: str) -> None:
    status, _, errors = await world.api.pyswarm("swarm", "update", "--trusted-proxy", given)
    assert (status, errors) == (
        0,
        f"WARNING: --trusted-proxy {named} lets every client choose its own address: "
        "give only the addresses of your load balancers\n",
    )
    assert (await world.api.pyswarm("swarm", "update", "--access-log"))[2] == ""
    assert world.store.view.cluster.spec.pyswarm.https.trusted_proxies == tuple(given.split(","))
