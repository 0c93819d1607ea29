"""What admins give for outside services: the credentials and servers of DNS zones, and notification URLs.

No target sends a request.
"""

from support.bind import KEY, SECRET

from fuzz.target import Target, texts
from pyswarm.common.domains.dns_providers import DNS_PROVIDERS
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Secret, SecretSpec
from pyswarm.common.types.notify import check_url
from pyswarm.common.types.zone import ZoneSpec
from pyswarm.manager.monitoring.notify.child import carry_out
from pyswarm.manager.monitoring.notify.protocol import DeliveryOrder
from pyswarm.manager.resources.zones.credentials import read_credentials
from pyswarm.manager.resources.zones.settings import request_for

KEY_LINE = f"hmac-sha256:swarm:{SECRET}"
#: Every URL has this password, which no error may repeat.
PASSWORD = "hunter2hunter2"
URLS = (
    f"https://ann:{PASSWORD}@example.org:8443/hook?a=b",
    f"ntfys://ann:{PASSWORD}@ntfy.example.org/ops?priority=high",
    f"mailtos://ann:{PASSWORD}@example.org?smtp=mail.example.org&to=ops@example.org",
    f"slack://T1JJ3T3L2/A1BRTD4JD/{PASSWORD}/#ops",
    f"tgram://123456789:{PASSWORD}/-1001",
    f"pagerduty://{PASSWORD}@key/source",
    f"json://ann:{PASSWORD}@example.org/hook?+X-Header=a",
)


def read_dns_credentials(data: bytes) -> None:
    """Reads a secret's content as the credentials of each provider."""
    for provider in DNS_PROVIDERS:
        try:
            credentials = read_credentials(provider, "dns-token", data)
        except InvalidArgument as exc:
            assert SECRET not in str(exc)  # noqa: PT017 - a refusal is allowed, and not required
        else:
            # A token becomes an HTTP header.
            assert credentials.secret.isascii()
            assert credentials.secret.isprintable()


def read_dns_server(data: bytes) -> None:
    """Reads the value of ``--server`` for each provider."""
    secret = Secret(id="s", spec=SecretSpec(name="dns-key", data=KEY_LINE.encode()))
    for provider in DNS_PROVIDERS:
        try:
            request = request_for("example.org", ZoneSpec(provider, "s", data.decode(errors="replace")), secret)
        except InvalidArgument:
            continue
        assert request.server.isprintable()


def check_notification_url(data: bytes) -> None:
    """Checks a URL as ``notify add`` does."""
    url = data.decode(errors="replace")
    check_url("ops", url)
    assert PASSWORD not in carry_out(DeliveryOrder("check", url)).error


TARGETS: dict[str, Target] = {
    "dns-credentials": Target(read_dns_credentials, texts(KEY, KEY_LINE, f"{SECRET}\n"), (), share=2),
    "dns-server": Target(
        read_dns_server,
        texts("ns1.example.org:5353", "[2001:db8::53]:53", "192.0.2.53", "https://api.example.org/v1/"),
        (),
        share=2,
    ),
    "notification-url": Target(check_notification_url, texts(*URLS), share=2),
}
