"""What services with limits get: mocks of hosted ones, and a user's webhook."""

import socket

import pytest
from apprise import Apprise
from msgspec.structs import replace
from support.notification_services import APIS, KEY, WEBHOOK, mocked, problems, send_order

from pyswarm.manager.monitoring.notify.apprise_services import PAGERS
from pyswarm.manager.monitoring.notify.child import carry_out
from pyswarm.manager.monitoring.notify.protocol import DeliveryOutcome, OutOfTime, Result

FIRST, SECOND = problems(2)
RESOLVED = replace(FIRST, event="resolved")
TEST = replace(FIRST, event="test", id="test", title="Notifications to ops work")


@pytest.mark.parametrize("service_name", ["app", "注文_*<&>"])
@pytest.mark.parametrize("api", APIS)
def test_many_problems_are_one_message_that_fits(api: str, service_name: str) -> None:
    with mocked(APIS[api]) as service:
        assert carry_out(send_order(service.api.url, problems(200, service_name))) == DeliveryOutcome()

    assert service.statuses == [service.api.accepted_status]
    (text,) = service.texts
    assert "Remedy" in text
    assert "for the rest" in text.replace("&nbsp;", " ")


@pytest.mark.parametrize("api", APIS)
def test_a_test_succeeds_only_with_the_right_key(api: str) -> None:
    with mocked(APIS[api]) as service:
        assert carry_out(send_order(service.api.url, [TEST])) == DeliveryOutcome()
        refused = carry_out(send_order(service.api.url.replace(KEY, "w" * len(KEY)), [TEST]))

    assert len(service.accepted) == 1
    assert refused.error == f"the server answered with HTTP status {service.api.wrong_key_status}"


def test_a_url_for_which_apprise_makes_no_request_fails() -> None:
    with mocked(APIS["opsgenie"]) as service:
        outcome = carry_out(send_order(f"{service.api.url}?action=note", [TEST]))

    assert (outcome.result, service.statuses) == (Result.FAILED, [])
    assert "makes no request" in outcome.error


def test_a_log_gets_messages_but_cannot_confirm_a_test() -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as log:
        log.bind(("127.0.0.1", 0))
        log.settimeout(30)
        url = f"rsyslog://127.0.0.1:{log.getsockname()[1]}"

        assert carry_out(send_order(url, [FIRST])) == DeliveryOutcome()
        assert FIRST.title.encode() in log.recv(4096)
        assert "gives no answer" in carry_out(send_order(url, [TEST])).error


@pytest.mark.parametrize("api", ["pagerduty", "opsgenie", "jira"])
def test_a_pager_gets_only_what_is_still_a_problem(api: str) -> None:
    with mocked(APIS[api]) as service:
        assert carry_out(send_order(service.api.url, [RESOLVED])) == DeliveryOutcome(Result.SKIPPED)
        assert carry_out(send_order(service.api.url, [FIRST, SECOND, RESOLVED])) == DeliveryOutcome()

    (text,) = service.texts
    assert SECOND.title in text
    assert FIRST.title not in text


def test_apprise_knows_the_scheme_of_every_pager() -> None:
    schemes: set[str] = set()
    for schema in Apprise().details()["schemas"]:
        schemes.update(schema["protocols"] or (), schema["secure_protocols"] or ())

    assert schemes >= PAGERS


def test_a_message_beyond_the_quota_is_kept_for_later() -> None:
    with mocked(APIS["pagerduty"]) as service:
        service.quota_left = 0
        outcome = carry_out(send_order(service.api.url, problems(20)))

    assert (outcome.result, service.statuses) == (Result.FAILED, [429])


def test_a_refused_message_is_shortened_until_it_quotes_no_name_and_then_given_up() -> None:
    with mocked(APIS["discord"]) as service:
        service.objects_to = lambda body: b"app0" in body
        assert carry_out(send_order(service.api.url, problems(20))) == DeliveryOutcome()
        service.objects_to = lambda _body: True
        outcome = carry_out(send_order(service.api.url, problems(20)))

    assert service.statuses == [400, 400, 204, 400, 400, 400]
    assert "ERROR: 20" in service.texts[0]
    assert outcome == DeliveryOutcome(Result.GIVEN_UP, "the server answered with HTTP status 400")


def test_a_shortened_message_goes_only_to_the_recipient_that_has_refused_the_long_one() -> None:
    with mocked(APIS["telegram"]) as service:
        service.objects_to = lambda body: b"-1002" in body and len(body) > 1000
        assert carry_out(send_order(f"{service.api.url}/-1002", problems(20))) == DeliveryOutcome()

    assert [body["chat_id"] for body in service.accepted] == [-1001, -1002]


def test_a_delivery_that_runs_out_of_time_after_one_recipient_is_not_repeated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with mocked(APIS["telegram"]) as service:

        def wait_for_turn(*_arguments: object, **_options: object) -> None:
            if service.accepted:
                raise OutOfTime("timed out")

        monkeypatch.setattr("apprise.URLBase.throttle", wait_for_turn)
        outcome = carry_out(send_order(f"{service.api.url}/-1002", [FIRST]))

    assert outcome.result is Result.GIVEN_UP
    assert outcome.error == "only some recipients have got it, as the server did not answer in time"


@pytest.mark.parametrize(("limit_bytes", "statuses"), [(1 << 20, [200]), (25_000, [413, 200])])
def test_a_webhook_gets_every_entry_with_its_id(limit_bytes: int, statuses: list[int]) -> None:
    sent = [*problems(100), RESOLVED]
    with mocked(WEBHOOK) as service:
        service.objects_to = lambda body: len(body) > limit_bytes
        assert carry_out(send_order(f"http://{service.addr}/{KEY}", sent)) == DeliveryOutcome()

    assert service.statuses == statuses
    entries = service.accepted[0]["Notifications"]
    assert [(entry["Event"], entry["ID"]) for entry in entries] == [(entry.event, entry.id) for entry in sent]
