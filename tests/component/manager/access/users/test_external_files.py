"""What an operator who is limited to a stack may do with an admin's external secrets and configs."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.compose_swarm import ComposeSwarm, compose_swarm
from support.env import require_binary
from support.programs import run

pytestmark = pytest.mark.slow

DEPLOY = ("stack", "deploy", "--resolve-image", "never", "-c", "compose.yaml", "app")
EXTERNAL = {"secrets": {"key": {"external": True}}, "configs": {"conf": {"external": True}}}
TLS = ("--tlsverify", "--tlscacert", "ann/ca.pem", "--tlscert", "ann/cert.pem", "--tlskey", "ann/key.pem")
WEB = {"image": "web:1", "secrets": ["key"], "configs": ["conf"], "deploy": {"replicas": 0}}


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    """Yields a swarm in which an admin has deployed the stack ``app``, to which the operator ann is limited."""
    async with compose_swarm(tmp_path, monkeypatch) as made:
        Path("content").write_text("hidden")
        for kind, name in (("secret", "key"), ("config", "conf"), ("secret", "unrelated")):
            await made.pyswarm(kind, "create", "--label", "owner=root", name, "content")
        made.write({"web": WEB, "plain": {"image": "web:1"}}, **EXTERNAL)
        await made.pyswarm(*DEPLOY)
        await made.pyswarm("user", "create", "ann", "--role", "operator", "--stack", "app", "-o", "ann")
        yield made


async def ann(swarm: ComposeSwarm, *argv: str, code: int = 0) -> str:
    return await swarm.pyswarm("-H", f"tcp://127.0.0.1:{swarm.api.port}", *TLS, *argv, code=code)


async def test_a_service_with_an_external_secret_changes_only_after_a_grant(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm("user", "update", "ann", "--secret", "earlier")
    swarm.write({"web": WEB, "plain": {"image": "web:2"}}, **EXTERNAL)
    await ann(swarm, *DEPLOY)
    assert swarm.service("plain").spec.image == "web:2"

    grant = "pyswarm user update ann --secret earlier --secret key --config conf"
    for services in ({"web": {**WEB, "image": "web:2"}}, {"web": WEB, "second": WEB}):
        swarm.write(services, **EXTERNAL)
        assert f"'{grant}' by an admin allows it" in await ann(swarm, *DEPLOY, code=1)
    await swarm.pyswarm(*grant.split()[1:])
    swarm.write({"web": {**WEB, "image": "web:2"}, "second": WEB}, **EXTERNAL)
    await ann(swarm, *DEPLOY)
    assert (swarm.service("web").spec.image, swarm.service("second").spec.image) == ("web:2", "web:1")
    assert "earlier,key" in await swarm.pyswarm("user", "ls")


@pytest.mark.parametrize("first", ["pyswarm", "docker"])
async def test_either_client_deploys_the_unchanged_file_without_a_grant(swarm: ComposeSwarm, first: str) -> None:
    require_binary("docker")
    web = {**WEB, "environment": {"B": "1", "A": "2"}, "volumes": ["data:/data"], "ports": ["80:80"]}
    swarm.write({"web": web}, version="3.9", volumes={"data": {}}, **EXTERNAL)
    if first == "docker":
        assert (await run("docker", "-H", swarm.api.rig.host, *DEPLOY, DOCKER_CONFIG="/nonexistent"))[0] == 0
    else:
        await swarm.pyswarm(*DEPLOY)
    docker = ("docker", "-H", f"tcp://127.0.0.1:{swarm.api.port}", *TLS, *DEPLOY)
    done = await run(*docker, DOCKER_CONFIG="/nonexistent")
    assert done[0] == 0, done
    await ann(swarm, *DEPLOY)

    swarm.write({"web": {**web, "image": "web:2"}}, version="3.9", volumes={"data": {}}, **EXTERNAL)
    code, _, errors = await run(*docker, DOCKER_CONFIG="/nonexistent")
    assert (code, "'pyswarm user update ann --secret key --config conf' by an admin" in errors) == (1, True)


async def test_a_rollback_does_not_bring_an_external_secret_back(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm("service", "update", "-d", "--secret-rm", "key", "--config-rm", "conf", "app_web")
    await ann(swarm, "stack", "rollback", "app", "1", code=1)
    assert not swarm.service("web").spec.task_template.container_spec.secrets


async def test_a_diff_does_not_tell_whether_a_content_is_that_of_an_external_secret(swarm: ComposeSwarm) -> None:
    swarm.write({"web": WEB}, **{**EXTERNAL, "secrets": {"key": {"name": "key", "file": "content"}}})
    answers = []
    for content in ("hidden", "other"):
        Path("content").write_text(content)
        answers.append(await ann(swarm, "stack", "diff", *DEPLOY[2:], code=1))
    assert answers[0] == answers[1]


async def test_without_a_grant_only_the_name_of_a_used_file_is_shown(swarm: ComposeSwarm) -> None:
    (config,) = json.loads(await ann(swarm, "config", "inspect", "conf"))
    assert (config["Spec"].get("Data") or "", config["Spec"]["Labels"]) == ("", {})
    # Docker's client finds the IDs of a stack's secrets in a list.
    assert (await ann(swarm, "secret", "ls", "--format", "{{.Name}}")).split() == ["key"]
    assert await ann(swarm, "secret", "ls", "-q", "--filter", "label=owner=root") == ""


async def test_a_granted_secret_cannot_be_changed_or_removed(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm("user", "update", "ann", "--secret", "unrelated")
    before = swarm.store.view.secrets.find("unrelated")
    await ann(swarm, "secret", "rm", "unrelated", code=1)
    await ann(swarm, "secret", "update", "-l", "com.docker.stack.namespace=app", "unrelated", "content", code=1)
    assert swarm.store.view.secrets.find("unrelated") == before


async def test_a_grant_does_not_cover_the_secret_of_another_operator(swarm: ComposeSwarm) -> None:
    await swarm.pyswarm("user", "update", "ann", "--secret", "token")
    await swarm.pyswarm("user", "create", "bob", "--role", "operator", "--stack", "blog", "-o", "bob")
    await swarm.pyswarm("secret", "create", "--label", "com.docker.stack.namespace=blog", "token", "content")
    swarm.write({"web": {"image": "web:1", "secrets": ["token"]}}, secrets={"token": {"external": True}})
    assert "secret not found: token" in await ann(swarm, *DEPLOY, code=1)
