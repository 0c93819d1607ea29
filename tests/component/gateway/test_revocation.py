"""Revoking users: their refused requests are audited, their streams end, and their CA can be replaced."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from support.user_api import UserApi, serving_users

from pyswarm.gateway.auth import revocation

#: The fake engine's events are a stream that never ends by itself.
STREAM = "/events?filters=%7B%22scope%22%3A%5B%22local%22%5D%7D"


@pytest.fixture
async def api(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[UserApi]:
    monkeypatch.setattr(revocation, "CHECK_INTERVAL_S", 0.05)
    monkeypatch.setattr(revocation, "GRACE_S", 0.05)
    async with serving_users(tmp_path) as running:
        yield running


@asynccontextmanager
async def answer_to(api: UserApi, folder: Path, request: str) -> AsyncIterator[aiohttp.ClientResponse]:
    """Sends a request such as ``GET /services`` with the certificate in a folder."""
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    method, path = request.split()
    url = f"https://127.0.0.1:{api.port}{path}"
    async with aiohttp.ClientSession() as session, session.request(method, url, ssl=context) as answer:
        yield answer


async def status_of(api: UserApi, folder: Path, request: str) -> int:
    async with answer_to(api, folder, request) as answer:
        return answer.status


async def assert_is_cut_off(stream: aiohttp.ClientResponse) -> None:
    with pytest.raises(aiohttp.ClientPayloadError):
        await asyncio.wait_for(stream.read(), 20)


async def test_refusals_by_role_and_requests_of_removed_users_are_audited_once(api: UserApi) -> None:
    vic, ann = await api.new_user("vic", "viewer"), await api.new_user("ann", "operator")
    assert await status_of(api, vic, "POST /v1.41/services/create") == 403
    assert await status_of(api, ann, "POST /nodes/m1/update?version=3") == 403
    assert await status_of(api, ann, "POST /images/create") == 403
    assert await status_of(api, ann, "GET /services") == 200
    assert (await api.pyswarm("user", "rm", "ann", "vic"))[0] == 0
    assert await status_of(api, ann, "DELETE /secrets/key") == 403

    events = await api.cluster.client().read_audit({"result": ["permission_denied"]})
    assert [(e.attributes["who"], e.type, e.action, e.attributes.get("name")) for e in events] == [
        ("user vic", "service", "create", None),
        ("user ann", "node", "update", "m1"),
        ("user ann", "image", "create", None),
        ("user ann", "secret", "remove", "key"),
    ]
    assert events[0].attributes == {
        "request": "POST /services/create",
        "who": "user vic",
        "from": "127.0.0.1",
        "manager": "m1",
        "result": "permission_denied",
    }


@pytest.mark.parametrize("command", ["rm ann", "update ann --renew -o {}", "update ann --role operator"])
async def test_the_streams_of_a_revoked_user_end_and_those_of_others_go_on(
    api: UserApi, tmp_path: Path, command: str
) -> None:
    ann, bob = await api.new_user("ann", "admin"), await api.new_user("bob", "admin")
    async with answer_to(api, bob, f"GET {STREAM}") as other, answer_to(api, ann, f"GET {STREAM}") as stream:
        assert (await api.pyswarm("user", *command.format(tmp_path / "new").split()))[0] == 0
        await assert_is_cut_off(stream)
        # The fake engine gives each event to one of its watchers.
        for _ in range(2):
            api.rig.engine.coming_events.put_nowait({"Type": "container", "timeNano": 1})
        assert b"container" in await other.content.readline()


async def test_a_new_ca_revokes_all_certificates_and_renewed_ones_work_at_once(api: UserApi) -> None:
    assert "the swarm has no users" in (await api.pyswarm("user", "ca", "--rotate"))[2]
    ann = await api.new_user("ann", "admin")
    old_ca = (ann / "ca.pem").read_text()
    assert await api.pyswarm("user", "ca") == (0, old_ca, "")
    async with answer_to(api, ann, "POST /pyswarm/users/ca/rotate") as answer:
        assert (answer.status, "would revoke your own certificate" in await answer.text()) == (400, True)

    async with answer_to(api, ann, f"GET {STREAM}") as stream:
        code, out, _ = await api.pyswarm("user", "ca", "--rotate")
        assert (code, out.splitlines()[-1].strip()) == (0, "pyswarm user update ann --renew")
        await assert_is_cut_off(stream)
    with pytest.raises(aiohttp.ClientConnectorCertificateError):
        await status_of(api, ann, "GET /services")
    assert (await api.pyswarm("user", "ls", "--format", "{{.Role}} {{.ExpiresAt}}"))[1] == "admin revoked\n"

    assert (await api.pyswarm("user", "update", "ann", "--renew", "-o", str(ann)))[0] == 0
    assert (ann / "ca.pem").read_text() != old_ca
    assert await status_of(api, ann, "GET /swarm") == 200
    rotations = await api.cluster.client().read_audit({"type": ["user-ca"], "result": ["ok"]})
    assert [event.action for event in rotations] == ["rotate"]
