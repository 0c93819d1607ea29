"""Domains from the command line and from a Compose file, against a real manager."""

import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.htpasswd import BCRYPT

from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.types import DomainOptions, DomainTarget
from pyswarm.common.types.domain_status import ListeningPort
from pyswarm.manager.nodes.queries import QueryBroker

pytestmark = pytest.mark.slow

CREATE = ("service", "create", "--name=app_web", "--no-resolve-image", "--update-monitor=1ms")
UPDATE = ("service", "update", "app_web")


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    monkeypatch.setattr("pyswarm.cli.tasks.progress.convergence._POLL_S", 0.02)
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        yield swarm


def routed(swarm: ComposeSwarm) -> tuple[list[str], int]:
    endpoint = swarm.service("web").endpoint
    return sorted(map(str, endpoint.domains)), endpoint.domain_port


def web(**labels: str) -> dict[str, Any]:
    return {
        "web": {
            "image": "web",
            "pull_policy": "never",
            "labels": labels,
            "deploy": {"update_config": {"monitor": "50ms"}},
        }
    }


async def test_domains_are_added_shown_and_removed(swarm: ComposeSwarm) -> None:
    output = await swarm.pyswarm(
        *CREATE, "--domain=Shop.Test.", "--domain=bücher.test/api/", "--domain-port=8000", "web"
    )
    assert "\nServing https://shop.test " in output
    assert routed(swarm) == (["shop.test", "xn--bcher-kva.test/api"], 8000)
    assert re.search(
        r"PORTS +DOMAINS\n.* shop.test, xn--bcher-kva.test/api\n", await swarm.pyswarm("service", "ls")
    )
    pretty = await swarm.pyswarm("service", "inspect", "--pretty", "app_web")
    assert "Domains:\n https://shop.test\n https://xn--bcher-kva.test/api\n TargetPort = 8000\n" in pretty

    tasks = swarm.running()
    output = await swarm.pyswarm(
        *UPDATE, "--domain-rm=BÜCHER.test/api", "--domain-rm=a.test", "--domain-add=b.test"
    )
    assert "WARNING: app_web has no domain a.test, so it was not removed" in output
    assert "\nServing https://b.test " in output
    assert (routed(swarm), swarm.running()) == ((["b.test", "shop.test"], 8000), tasks)

    await swarm.pyswarm(*UPDATE, "--detach", "--domain-port=0")
    assert routed(swarm) == (["b.test", "shop.test"], 0)
    await swarm.pyswarm(*UPDATE, "--detach", "--domain-port=81")
    await swarm.pyswarm(*UPDATE, "--detach", "--domain-rm=b.test", "--domain-rm=shop.test")
    assert swarm.service("web").spec.labels == {}
    assert "DOMAINS" not in await swarm.pyswarm("service", "ls")


@pytest.fixture
def listens_on_8000(monkeypatch: pytest.MonkeyPatch) -> None:
    async def send(_broker: QueryBroker, _node_id: str, kind: str, *_more: Any, **_options: Any) -> bytes:
        if kind == "volume.list":
            return msgspec.msgpack.encode([])
        assert kind == "container.listeners"
        return msgspec.msgpack.encode([ListeningPort(8000, is_loopback=False)])

    monkeypatch.setattr(QueryBroker, "_send", send)


@pytest.mark.usefixtures("listens_on_8000")
async def test_a_port_on_which_no_task_listens_is_reported(swarm: ComposeSwarm) -> None:
    output = await swarm.pyswarm(*CREATE, "--domain=shop.test", "--domain-port=81", "web")
    assert "Serving" not in output
    assert (
        "WARNING: https://shop.test is unavailable: requests go to port 81, on which task app_web.1 does not "
        "listen; it listens on 8000: 'pyswarm service update --domain-port 8000 app_web'\n"
    ) in output
    assert "WARNING" not in await swarm.pyswarm(*UPDATE, "--domain-port=8000")
    assert "requests go to port 81" in await swarm.pyswarm("service", "rollback", "--quiet", "app_web")
    assert "WARNING" not in await swarm.pyswarm("service", "scale", "app_web=0")


@pytest.mark.usefixtures("listens_on_8000")
async def test_compose_up_reports_a_wrong_port(swarm: ComposeSwarm) -> None:
    swarm.write(web(**{"pyswarm.domain": "shop.test", "pyswarm.domain.port": "81"}))
    assert "WARNING: https://shop.test is unavailable: requests go to port 81" in await swarm.compose("up")


@pytest.mark.parametrize("options", [(), ("--detach",)])
async def test_compose_up_says_when_browsers_will_reject_a_certificate(
    swarm: ComposeSwarm, options: tuple[str]
) -> None:
    swarm.write(web(**{"pyswarm.domain": "shop.test, shop.example.org"}))
    said = "WARNING: browsers will reject the certificate of shop.example.org, which the swarm's own CA signs"
    assert said in await swarm.compose("up", *options)
    swarm.write(web(**{"pyswarm.domain": "shop.test"}))
    assert "browsers" not in await swarm.compose("up", *options)


@pytest.mark.parametrize("option", ["--quiet", "--detach"])
async def test_scripts_get_only_the_id(swarm: ComposeSwarm, option: str) -> None:
    output = await swarm.pyswarm(*CREATE, option, "--domain=shop.test", "web")
    assert output == f"{swarm.service('web').id}\n"


async def test_a_domain_in_the_labels_of_containers_is_changed_without_touching_them(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm(*CREATE, "--detach", "--container-label=pyswarm.domain=a.test", "web")
    template = swarm.service("web").spec.task_template
    await swarm.pyswarm(*UPDATE, "--detach", "--domain-add=b.test")
    assert routed(swarm) == (["a.test", "b.test"], 0)
    await swarm.pyswarm(*UPDATE, "--detach", "--domain-rm=a.test", "--domain-rm=b.test")
    assert (routed(swarm), swarm.service("web").spec.task_template) == (([], 0), template)


@pytest.mark.parametrize(
    ("option", "code", "error"),
    [
        ("--domain=shop.test:0", 2, "it must be a number from 1 to 65535"),
        ("--domain-allow=192.0.2.1/24", 2, "give the address alone, or the network 192.0.2.0/24"),
        ("--domain-allow=", 1, "--domain-allow is empty"),
        ("--domain-auth=", 1, "--domain-auth is empty"),
        ("--domain-protocol=grpc", 2, "it must be http, or h2c"),
        ("--domain-sticky", 1, "--domain-sticky needs a service with a domain"),
        ("--domain=", 2, 'for "--domain" flag: invalid domain'),
        ("--domain-port=http", 2, "it must be a number from 1 to 65535"),
        ("--domain-port=80", 1, "needs a service with a domain"),
    ],
)
def test_wrong_options_are_refused_before_a_daemon_is_asked(option: str, code: int, error: str) -> None:
    refused = CliRunner().invoke(root, ["--host=unix:///nonexistent", *CREATE, option, "web"]).exception
    assert isinstance(refused, CliError)
    assert (refused.exit_code, error in str(refused)) == (code, True), refused


async def test_compose_up_prints_the_address_and_a_new_domain_replaces_no_task(swarm: ComposeSwarm) -> None:
    swarm.write(web(**{"pyswarm.domain": "shop.test"}))
    assert re.search(r"\napp_web +https://shop.test\n", await swarm.compose("up"))
    assert "up to date" in await swarm.compose("diff", "--exit-code")
    tasks = swarm.running()
    swarm.write(web(**{"pyswarm.domain": "shop.test,www.shop.test"}))
    await swarm.compose("up")
    assert (routed(swarm), swarm.running()) == ((["shop.test", "www.shop.test"], 0), tasks)


async def add_users(swarm: ComposeSwarm) -> str:
    (swarm.directory / "users").write_text(f"ann:{BCRYPT}\n")
    return (await swarm.pyswarm("secret", "create", "users", str(swarm.directory / "users"))).strip()


async def test_options_are_set_shown_and_removed_without_replacing_a_task(swarm: ComposeSwarm) -> None:
    secret_id = await add_users(swarm)
    output = await swarm.pyswarm(
        *(
            *CREATE,
            "--domain=s3.test:9000",
            "--domain=console.test/ui",
            "--domain-port=81",
            "--domain-redirect=www.test",
        ),
        *("--domain-auth=users", "--domain-allow=192.0.2.0/24,::1", "--domain-allow=10.0.0.1", "--domain-sticky"),
        *("--domain-timeout=30m", "--domain-protocol=h2c", "web"),
    )
    assert "\nServing https://s3.test " in output
    assert (
        "Domains:\n https://s3.test (port 9000)\n https://console.test/ui\n"
        " https://www.test (redirects to https://s3.test)\n TargetPort = 81\n Protocol = h2c\n"
        " Auth = users of the secret users\n Allow = 192.0.2.0/24, ::1/128, 10.0.0.1/32\n Sticky = true\n"
        " Timeout = 30m0s\n"
    ) in await swarm.pyswarm("service", "inspect", "--pretty", "app_web")
    listed = await swarm.pyswarm("domain", "ls", "--format={{.Name}} {{.Port}}")
    assert listed == "console.test/ui 81\ns3.test 9000\nwww.test redirect\n"

    tasks = swarm.running()
    cleared = (
        "--domain-redirect=",
        "--domain-allow=",
        "--domain-sticky=false",
        "--domain-timeout=0",
        "--domain-protocol=",
    )
    await swarm.pyswarm(*UPDATE, "--domain-add=s3.test:9001", *cleared)
    endpoint = swarm.service("web").endpoint
    assert endpoint.domain_options == DomainOptions(auth=secret_id)
    assert (endpoint.domain_target, swarm.running()) == (DomainTarget(ports={"s3.test": 9001}), tasks)

    await swarm.pyswarm(*UPDATE, "--detach", "--domain-rm=s3.test", "--domain-rm=console.test/ui")
    await swarm.pyswarm(*UPDATE, "--detach", "--domain-add=new.test")
    assert swarm.service("web").spec.labels == {"pyswarm.domain": "new.test", "pyswarm.domain.auth": "users"}


@pytest.mark.usefixtures("listens_on_8000")
async def test_a_wrong_port_is_reported_for_its_domain_alone(swarm: ComposeSwarm) -> None:
    output = await swarm.pyswarm(*CREATE, "--domain=a.test:8000", "--domain=b.test:81/x", "web")
    assert ("https://a.test is unavailable" in output, "https://b.test/x is unavailable" in output) == (
        False,
        True,
    )
    assert "'pyswarm service update --domain-add b.test:8000/x app_web'" in output
    assert "WARNING" not in await swarm.pyswarm(*UPDATE, "--domain-add=b.test:8000/x")


async def test_no_rollback_removes_the_protection(swarm: ComposeSwarm) -> None:
    def image_and_allowed() -> tuple[str, tuple[str, ...]]:
        service = swarm.service("web")
        return service.spec.image.partition(":")[0], service.endpoint.domain_options.allow

    await swarm.pyswarm(
        *CREATE, "--domain=shop.test", "--update-failure-action=rollback", "--rollback-monitor=1ms", "web"
    )
    protect, protected = (*UPDATE, "--no-resolve-image", "--domain-allow=192.0.2.0/24"), ("web", ("192.0.2.0/24",))
    said = """never removes pyswarm.domain.allow: 'pyswarm service update --domain-allow="" app_web' does"""
    await swarm.pyswarm(*protect)
    assert said in await swarm.pyswarm("service", "rollback", "app_web", code=1)

    await swarm.pyswarm(*UPDATE, "--domain-allow=")
    await swarm.pyswarm(*protect, "--image=next")
    assert said in await swarm.pyswarm("service", "rollback", "app_web")
    assert image_and_allowed() == protected

    await swarm.pyswarm(*UPDATE, "--domain-allow=")
    assert "rolled back" in await swarm.pyswarm(*protect, "--image=missing", code=1)
    assert image_and_allowed() == protected

    await swarm.pyswarm(*UPDATE, "--domain-allow=0.0.0.0/0")
    assert "new restrictions in pyswarm.domain.allow" in await swarm.pyswarm(*protect, "--image=missing", code=1)
    assert image_and_allowed() == protected


async def test_compose_up_says_which_protection_its_rollback_keeps(swarm: ComposeSwarm) -> None:
    deploy = {
        "update_config": {"monitor": "50ms", "failure_action": "rollback"},
        "rollback_config": {"monitor": "1ms"},
    }
    labels = {"pyswarm.domain": "shop.test"}
    swarm.write({"web": {"image": "web", "deploy": {**deploy, "labels": labels}}})
    await swarm.compose("up")
    labels["pyswarm.domain.allow"] = "192.0.2.0/24"
    swarm.write({"web": {"image": "missing", "deploy": {**deploy, "labels": labels}}})
    error = (await swarm.compose("up", code=1)).partition("Error: ")[2]
    assert "; stays with the new restrictions in pyswarm.domain.allow" in error


@pytest.mark.parametrize("label", ["pyswarm.domain.allow", "pyswarm.ports.allow"])
async def test_a_restriction_that_a_label_of_the_service_would_hide_is_refused(
    swarm: ComposeSwarm, label: str
) -> None:
    labels = {"pyswarm.domain": "shop.test:3000", label: "10.1.0.0/16"}
    swarm.write({"web": {"image": "web", "ports": ["8080:80"], "deploy": {"labels": labels}}})
    await swarm.compose("up")
    restrict = ("service", "update", "-d", "--no-resolve-image", f"--container-label-add={label}=10.1.2.3")

    assert f"add --label-rm {label} to the command" in await swarm.pyswarm(*restrict, "app_web", code=1)
    await swarm.pyswarm(*restrict, "--label-rm", label, "app_web")

    assert labels_of(swarm.store.view.services.find("app_web").spec)[label] == "10.1.2.3"


async def test_a_restriction_that_another_option_would_hide_is_refused(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm(*CREATE, "--domain=shop.test", "web")
    restrict = ("service", "update", "-d", "--container-label-add=pyswarm.domain.allow=10.1.2.3")

    error = await swarm.pyswarm(*restrict, "--domain-allow=10.0.0.0/8", "app_web", code=1)
    assert "leave out any other option that sets the label" in error
    await swarm.pyswarm("service", "update", "-d", "--domain-allow=10.0.0.0/8", "app_web")
    await swarm.pyswarm(*restrict, "--domain-allow=10.1.2.3", "app_web")

    assert labels_of(swarm.store.view.services.find("app_web").spec)["pyswarm.domain.allow"] == "10.1.2.3"


async def test_the_status_says_where_options_are_not_applied(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm(*CREATE, "--domain=shop.test", "--domain-allow=192.0.2.1", "web")
    service = swarm.service("web")
    as_0_3_stored_it = replace(service, endpoint=replace(service.endpoint, domain_options=DomainOptions()))
    await swarm.store.update(lambda tx: tx.update(as_0_3_stored_it))
    assert "everybody is served" in await swarm.pyswarm("service", "why", "app_web")
    assert "Allow" not in await swarm.pyswarm("service", "inspect", "--pretty", "app_web")
    await swarm.pyswarm(*UPDATE)
    assert swarm.service("web").endpoint == service.endpoint


async def test_compose_up_takes_passwords_from_a_file_and_follows_it(swarm: ComposeSwarm) -> None:
    users = swarm.directory / "htpasswd"
    labels = {"pyswarm.domain": "shop.test", "pyswarm.domain.auth": "users", "pyswarm.domain.sticky": True}
    swarm.write(web(**labels), secrets={"users": {"file": "./htpasswd"}})
    users.write_text("ann:plain")
    assert "htpasswd has no USER:HASH" in await swarm.compose("up", code=1)
    assert not swarm.store.view.secrets.values()
    for user in ("ann", "bob"):
        users.write_text(f"{user}:{BCRYPT}")
        await swarm.compose("up")
        options = swarm.service("web").endpoint.domain_options
        assert options.sticky
        assert swarm.store.view.secrets.versions(options.auth)[-1].spec.data == users.read_bytes()
    assert "up to date" in await swarm.compose("diff", "--exit-code")
    await swarm.compose("down")
    assert not swarm.store.view.secrets.values()


@pytest.mark.parametrize(
    ("label", "value", "error"),
    [
        ("auth", "${UNSET_VARIABLE:-}", "is empty, which protects nothing"),
        ("basicauth", "users", "did you mean pyswarm.domain.auth?"),
        ("timeout", "30", "give a duration from 1s to 24h"),
        ("redirect", "shop.test", "both a domain and a redirect"),
    ],
)
async def test_compose_up_names_the_line_of_a_wrong_option(
    swarm: ComposeSwarm, label: str, value: str, error: str
) -> None:
    swarm.write(web(**{"pyswarm.domain": "shop.test", f"pyswarm.domain.{label}": value}))
    assert re.search(rf"compose.yaml:\d+.*{label}.*{re.escape(error)}", await swarm.compose("up", code=1))


EXPOSED = "requests for app.test/admin go to service app_web, which serves them without pyswarm.domain.allow\n"
CLOSED = "requests for app.test/admin get 403 until a service has that path again"


def with_admin(domain: str = "app.test/admin") -> dict[str, Any]:
    admin = web(**{"pyswarm.domain": domain, "pyswarm.domain.allow": "192.0.2.1"})["web"]
    return web(**{"pyswarm.domain": "app.test"}) | {"adm": admin}


async def test_a_protected_path_without_its_service_is_reported(swarm: ComposeSwarm) -> None:
    swarm.write(with_admin())
    for command in (("diff",), ("up", "-d"), ("up", "-d")):
        assert f"WARNING: app_adm is not deployed, so {EXPOSED}" in await swarm.compose(*command, "web")
    for removal in (("service", "rm", "app_adm"), ("compose", "down", "adm")):
        assert "requests for" not in await swarm.compose("up", "-d")
        assert "requests for" not in await swarm.compose("up", "-d", "web")
        assert CLOSED in await swarm.pyswarm(*removal)
        assert "requests for" not in await swarm.compose("up", "-d", "web")
        assert re.search(r"app.test/admin +app_adm .* closed ", await swarm.pyswarm("domain", "ls"))
    for services in (with_admin("admin.test"), web(**{"pyswarm.domain": "app.test"})):
        swarm.write(with_admin())
        await swarm.compose("up", "-d")
        swarm.write(services)
        for command in (("diff",), ("up", "-d")):
            assert (await swarm.compose(*command, "--remove-orphans")).count(CLOSED) == 1


async def test_a_protected_path_is_removed_after_the_other_services(swarm: ComposeSwarm) -> None:
    swarm.write(with_admin())
    await swarm.compose("up", "-d")
    assert "Removing service app_web\nRemoving service app_adm\n" in await swarm.compose("down")


async def test_an_update_that_drops_the_password_is_reported(swarm: ComposeSwarm) -> None:
    said = "WARNING: the update removes pyswarm.domain.auth from service app_web"
    await add_users(swarm)
    swarm.write(web(**{"pyswarm.domain": "shop.test"}))
    await swarm.compose("up", "-d")
    assert said not in await swarm.pyswarm(*UPDATE, "--detach", "--domain-auth=users")
    assert said not in await swarm.pyswarm("service", "scale", "--detach", "app_web=2")
    for command in (("diff",), ("up", "-d")):
        assert (await swarm.compose(*command)).count(said) == 1
    assert said not in await swarm.compose("up", "-d", "--force-recreate")


async def test_compose_checks_the_clients_of_ports_before_it_changes_anything(swarm: ComposeSwarm) -> None:
    def write(**labels: str) -> None:
        swarm.write({"web": {**web(**labels)["web"], "ports": ["8080:80"]}})

    for value, error in (("${UNSET_VARIABLE:-}", "is empty"), ("office", "invalid label")):
        write(**{"pyswarm.ports.allow": value})
        assert re.search(rf"compose.yaml:\d+.*{error}", await swarm.compose("up", code=1))
    write(**{"pyswarm.ports.allow": "192.0.2.7"})
    await swarm.compose("up", "-d")
    write()
    for command in (("diff",), ("up", "-d")):
        assert (await swarm.compose(*command)).count("the update removes pyswarm.ports.allow") == 1


async def test_new_passwords_name_the_hosts_that_keep_the_old_ones(swarm: ComposeSwarm) -> None:
    async def update(user: str) -> str:
        (swarm.directory / "users").write_text(f"{user}:{BCRYPT}\n")
        return await swarm.pyswarm("secret", "update", "users", "users")

    await add_users(swarm)
    assert "WARNING" not in await update("bob")
    await swarm.pyswarm(*CREATE, "--detach", "--domain=shop.test", "--domain-auth=users", "web")
    # The manager's own node is down.
    assert "cannot be reached: if the proxy still runs there, it accepts the old passwords" in await update("eve")
