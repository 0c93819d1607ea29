"""The settings and certificates of the HTTPS proxy on their way from the leader's messages to the overlay."""

from pathlib import Path

from support.agents import RememberingOverlay, a_task
from support.readable import content_of
from support.worker_bench import NODE, bench

from pyswarm.agent.leader.session import decoded
from pyswarm.agent.tasks.assignments import Assignment
from pyswarm.common.types.proxy import CERTIFICATE_KIND, SETTINGS_KIND, ProxyCertificate, ProxySettings
from pyswarm.manager.tasks.dispatcher.changes import AssignmentChange
from pyswarm.manager.tasks.dispatcher.wire import encode_change

SETTINGS = ProxySettings(access_log=True)


def received(change: AssignmentChange) -> Assignment:
    item = decoded(encode_change(change))
    assert item is not None
    return item


def settings(new: ProxySettings | None) -> Assignment:
    return received(AssignmentChange(SETTINGS_KIND, "", new))


def certificate(name: str, pem: str = "") -> Assignment:
    return received(
        AssignmentChange(CERTIFICATE_KIND, name, ProxyCertificate(name=name, pem=pem) if pem else None)
    )


async def test_the_proxy_gets_each_set_as_a_whole_and_no_key_reaches_the_disk(tmp_path: Path) -> None:
    overlay = RememberingOverlay()
    async with bench(tmp_path, overlay=overlay) as b:
        assert overlay.proxy_configurations == [], "without a leader, a proxy that runs is left alone"
        await b.worker.complete(
            [settings(SETTINGS), certificate("a.test", "key-a"), certificate("b.test", "key-b")]
        )
        await b.worker.incremental([a_task(NODE)])
        await b.worker.incremental([certificate("a.test"), certificate("c.test", "key-c")])
        await b.worker.complete([settings(SETTINGS), certificate("c.test", "key-c")])
        await b.worker.incremental([settings(None), certificate("c.test")])
        assert b"key-c" not in content_of(tmp_path)
    assert overlay.proxy_configurations == [
        (SETTINGS, {"a.test": "key-a", "b.test": "key-b"}),
        (SETTINGS, {"b.test": "key-b", "c.test": "key-c"}),
        (SETTINGS, {"c.test": "key-c"}),
        (None, {}),
    ]


async def test_a_first_full_set_without_settings_ends_the_proxy_of_an_earlier_daemon(tmp_path: Path) -> None:
    overlay = RememberingOverlay()
    async with bench(tmp_path, overlay=overlay, assigned=[]):
        assert overlay.proxy_configurations == [(None, {})]
