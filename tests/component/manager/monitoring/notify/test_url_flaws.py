"""URLs whose recipient Apprise would guess, or whose token it would have to store."""

import asyncio
import re
from pathlib import Path

import apprise.plugins
import pytest
from msgspec.structs import replace
from support.notified_admin import notified_admin

from pyswarm.common.types.notify import NotifyTarget
from pyswarm.manager.monitoring.notify.child import carry_out
from pyswarm.manager.monitoring.notify.loop import update_notifications
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder, DeliveryOutcome, Result

KEY = "s3cret" * 6
UUID = "ab-cd-ef-gh"
BOT = f"tgram://123456789:{KEY}"
#: Apprise's plugins that store, renew or detect something, by what becomes of it without storage.
REVIEWED = {
    "refused in url_flaws.py, where it matters": {"kakaotalk", "matrix", "office365", "telegram"},
    "logs in again with the URL's lasting credentials": {
        "bluesky", "fcm", "reddit", "ringcentral", "sendpulse", "teltonika", "wechat",
    },
    "looks up the URL's recipients again": {"mattermost", "nextcloud", "nostr", "vikunja"},
    "would close an incident, which the swarm never does": {"jira", "opsgenie"},
    "tries an expired subscription again": {"vapid"},
    "concerns only attachments, which the swarm never sends": {"unlimitedmessaging"},
    "generates no PGP key": {"email"},
    "is the class of all plugins": {"base"},
}  # fmt: skip


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        (BOT, "tgram://BOT_TOKEN/CHAT_ID"),
        (f"{BOT}/?detect=no", "tgram://BOT_TOKEN/CHAT_ID"),
        (f"{BOT}/%20%24", "tgram://BOT_TOKEN/CHAT_ID"),
        (f"matrixs://ann:{KEY}@chat.test", "/#ROOM"),
        (f"matrixs://ann:{KEY}@chat.test/#ops?autoverify=yes", "remove the option"),
        (f"o365://ann@outlook.com/{UUID}/{KEY}", "azure://SENDER/TENANT"),
        (f"kakao://{'a' * 32}/{KEY}", "mailtos://"),
    ],
)
def test_a_url_that_would_stop_working_is_refused_with_what_to_write(url: str, advice: str) -> None:
    outcome = carry_out(DeliveryOrder("check", url))
    assert outcome.result is Result.FLAWED
    assert advice in outcome.error
    assert "s3cret" not in outcome.error


@pytest.mark.parametrize(
    "url",
    [
        f"{BOT}/-1001",
        f"{BOT}?to=1111",
        f"matrixs://ann:{KEY}@chat.test/#ops",
        f"matrixs://ann:{KEY}@chat.test/@bob",
        f"matrixs://{KEY}@chat.test?mode=slack",
        f"azure://ann@example.org/{UUID}/{UUID}/{KEY}",
    ],
)
def test_the_advised_urls_are_accepted(url: str) -> None:
    assert carry_out(DeliveryOrder("check", url)) == DeliveryOutcome()


def test_every_plugin_that_stores_or_detects_something_was_reviewed() -> None:
    """After an upgrade of Apprise, read each plugin that this names, and give it a rule or a reason."""
    signs = re.compile(r"\.store\b|refresh_token|def _?(detect|discover|guess|joined)")
    folder = Path(apprise.plugins.__file__).parent
    paths = (path for path in folder.rglob("*.py") if signs.search(path.read_text()))

    assert {path.relative_to(folder).parts[0].removesuffix(".py") for path in paths} == set().union(
        *REVIEWED.values()
    )


def test_the_status_names_such_a_url_of_an_earlier_release_until_it_is_replaced(tmp_path: Path) -> None:
    with notified_admin(tmp_path) as admin:
        user, world = admin.user, admin.world
        admin.carry_out = lambda order: carry_out(order) if order.action == "check" else DeliveryOutcome()
        assert "CHAT_ID" in user.refused(f"notify add chat {BOT}")

        earlier = (NotifyTarget(name="chat", url=BOT),)
        world.run(update_notifications(world.store, lambda stored: replace(stored, targets=earlier)))
        world.wait(100)
        shown = user.run("status")
        assert "Notifications to chat may not arrive" in shown
        assert ("CHAT_ID" in shown, "s3cret" in shown) == (True, False)

        user.run(f"notify add chat {BOT}/1111")
        world.wait(10)
        assert "chat" not in user.run("status")


def test_a_check_that_gets_no_result_keeps_the_flaw_and_is_repeated(tmp_path: Path) -> None:
    with notified_admin(tmp_path) as admin:
        admin.carry_out = lambda _order: DeliveryOutcome(Result.FAILED, "the child has not answered")
        earlier = (NotifyTarget(name="chat", url=BOT, flaw="no chat"),)
        admin.world.run(update_notifications(admin.world.store, lambda stored: replace(stored, targets=earlier)))
        admin.world.wait(20)
        assert "No chat" in admin.user.run("status")

        admin.carry_out = lambda order: carry_out(order) if order.action == "check" else DeliveryOutcome()
        admin.world.wait(600)
        assert "CHAT_ID" in admin.user.run("status")


def test_a_slow_check_holds_up_no_message(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with notified_admin(tmp_path) as admin:
        deliver = admin.deliver

        async def with_endless_checks(order: DeliveryOrder) -> DeliveryOutcome:
            if order.action == "check":
                await asyncio.Event().wait()
            return await deliver(order)

        monkeypatch.setattr(admin, "deliver", with_endless_checks)
        admin.world.run(admin.start())
        admin.user.cut_off(admin.world.host("h1"), 0)
        assert admin.titles(90) == ["ERROR: Node h1 is down"]
