"""Notifications reach a real ntfy server."""

from pathlib import Path

import pytest
from support.notification_services import problems, send_order
from support.notified_admin import notified_admin
from support.ntfy import Ntfy

from pyswarm.manager.monitoring.notify.child import carry_out
from pyswarm.manager.monitoring.notify.delivery import deliver
from pyswarm.manager.monitoring.notify.protocol import DeliveryOutcome, Result

CREATE_UNPLACEABLE = "service create --detach --no-resolve-image --constraint node.labels.disk==ssd"


@pytest.mark.long
def test_an_hours_backlog_of_100_problems_is_one_summary_and_the_next_problem_follows(tmp_path: Path) -> None:
    ntfy = Ntfy()
    with notified_admin(tmp_path) as admin:
        user, world = admin.user, admin.world
        admin.carry_out = carry_out
        user.run(f"notify add ops {ntfy.url()}")
        for number in range(100):
            user.run(f"{CREATE_UNPLACEABLE} --name web{number} db")
        world.wait(3600)
        assert "the server refused the connection" in user.run("notify ls")

        with ntfy.running():
            world.wait(310)
            (summary,) = ntfy.messages()
            user.run(f"{CREATE_UNPLACEABLE} --name late db")
            world.wait(90)
            _, following = ntfy.messages()

        assert summary["title"].endswith("has no node to run on (and 99 more)")
        assert summary["message"].endswith("Run 'pyswarm status' for the rest.")
        assert user.refused("status").count("has no node to run on") == 101
        assert following["title"] == "[pyswarm] ERROR: Service late has no node to run on"
        assert "refused" not in user.run("notify ls")


@pytest.mark.parametrize("name", ["app", "заказ", "注文", "🐳" * 100], ids=["ascii", "cyrillic", "cjk", "emoji"])
def test_a_summary_fits_at_the_first_attempt_in_any_script(name: str) -> None:
    ntfy = Ntfy()
    # The server's quota leaves no request for a second attempt, but for the subscriber's.
    with ntfy.running("--visitor-request-limit-burst", "2", "--visitor-request-limit-replenish", "1h"):
        assert carry_out(send_order(ntfy.url(), problems(200, name))) == DeliveryOutcome()
        (message,) = ntfy.messages()

    assert message["message"].startswith(f"ERROR: Service {name}0 keeps failing\nSince")


async def test_a_server_with_a_lower_limit_gets_a_shorter_message() -> None:
    ntfy = Ntfy()
    with ntfy.running("--message-size-limit", "1K"):
        assert await deliver(send_order(ntfy.url(), problems(100))) == DeliveryOutcome()
        (message,) = ntfy.messages()

    assert "$ pyswarm service logs app0" in message["message"]


def test_a_message_beyond_the_servers_quota_is_kept_for_later() -> None:
    ntfy = Ntfy()
    with ntfy.running("--visitor-message-daily-limit", "1"):
        outcomes = [carry_out(send_order(ntfy.url(), problems(1))) for _ in range(2)]

    assert outcomes == [
        DeliveryOutcome(),
        DeliveryOutcome(Result.FAILED, "the server answered with HTTP status 429"),
    ]
