"""``compose up`` prints a notice when it is news, and ends with what it has done."""

from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from support.compose_swarm import compose_swarm
from support.encodings import is_encoded_as
from support.pages import ROOT
from support.translated import translated

from pyswarm.agent.engine.support import lacking_options
from pyswarm.cli.composefile.cluster.differences import NoticeKind
from pyswarm.cli.composefile.cluster.notices import ProjectNotice
from pyswarm.cli.deploy.reporting.news import News, for_these_hosts
from pyswarm.common.nodes.engine_support import with_lacking
from pyswarm.common.types import NodeDescription
from pyswarm.common.types.deployment import Deployment
from pyswarm.manager.consensus.state import entry

ALIAS = "container_name becomes a network alias"
BYPASS = "WARNING: vpn: has no healthcheck"


def service(**keys: Any) -> dict[str, Any]:
    return {"image": "web", "restart": "always", "deploy": {"update_config": {"monitor": "50ms"}}, **keys}


async def test_a_notice_is_printed_once_and_a_warning_always(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:

        async def up(*options: str) -> str:
            swarm.write(services)
            said = await swarm.compose("up", "--pull=never", *options)
            assert said.count(BYPASS) == 1
            return said

        services = {
            "web": service(container_name="www", environment=["URL=http://web/"]),
            "vpn": service(scale=0),
            "client": service(network_mode="service:vpn", scale=0),
        }
        said = await up()
        assert f"web: {ALIAS}" in said
        assert "as its hostname" not in said

        services["db"] = service(container_name="sql")
        said = await up()
        assert said.startswith(f"db: {ALIAS}")
        assert "app_web" not in said
        assert said.endswith("Project app is up: created db\n")

        # This notice comes without a change in the swarm.
        services["db"]["pull_policy"] = "never"
        assert "db: pull_policy" in await up()
        said = await up()
        assert "db:" not in said
        assert "earlier notices still apply" in said

        said = await up("--verbose")
        assert f"db, web: {ALIAS}" in said
        assert "as its hostname" in said


@pytest.mark.parametrize(
    ("second_host", "is_printed"),
    [({"SecurityOptions": []}, False), ({"SecurityOptions": ["name=selinux"]}, True), ({}, True)],
)
def test_selinux_gets_one_line_unless_all_hosts_lack_it(
    second_host: dict[str, Any], is_printed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    nodes = []
    for info in ({"SecurityOptions": []}, second_host):
        description = with_lacking(NodeDescription(), lacking_options(info))
        nodes.append({"Description": {"Engine": {}} | msgspec.to_builtins(description)})
    translation = translated("services: {db: {image: x, restart: always, volumes: ['/a:/a:z', '/b:/b:Z']}}")
    line = "db (/a, /b): PATH is not relabelled: with SELinux, run chcon -Rt container_file_t on it"
    assert for_these_hosts(Mock(listed=lambda _kind: nodes), translation).notices == ([line] if is_printed else [])


def test_many_services_are_counted_except_in_a_warning(capsys: pytest.CaptureFixture[str]) -> None:
    notices = [ProjectNotice(f"s{n}", "{path} is sent", (("path", f"./{n % 2}"),)) for n in range(49)]
    News(set()).show(notices)
    assert capsys.readouterr().err == "49 services (./0, ./1): PATH is sent ('up --verbose' names them)\n"
    News(set(), is_verbose=True).show(notices)
    News(set()).show(notice._replace(kind=NoticeKind.WARNING) for notice in notices)
    assert capsys.readouterr().err.count("s48 (./0)") == 2


def test_shown_notices_are_stored_as_in_format_8() -> None:
    deployment = Deployment(id="d", number=1, shown_notices=("0123456789",))
    golden = (ROOT / "tests/golden/state/shown_notices_v8.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(deployment), golden)
