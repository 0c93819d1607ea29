"""What an admin gives for a zone, and how a zone is stored."""

from pathlib import Path

import msgspec
import pytest
from support.bind import KEY, SECRET

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Secret, SecretSpec, timestamp
from pyswarm.common.types.domain_certificate import AcmeOrder, DomainCertificate
from pyswarm.common.types.zone import Withdrawal, Zone, ZoneSpec
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.zones.credentials import read_credentials
from pyswarm.manager.resources.zones.protocol import ProviderCredentials, ZoneRequest
from pyswarm.manager.resources.zones.settings import request_for

NOW = timestamp(1_700_000_000)
ZONE = Zone(
    id="example.org",
    name="example.org",
    spec=ZoneSpec("rfc2136", "key1", "192.0.2.53"),
    addrs={"example.org": ("192.0.2.1",)},
    challenges={"_acme-challenge.example.org": ("abc",)},
    conflicts={"blog.example.org": "CNAME example.net"},
    withdrawals=(Withdrawal("192.0.2.2", NOW, NOW),),
    cached_until=NOW,
    nameservers=(("192.0.2.53", 53),),
    checked_at=NOW,
    error="refused",
)

ORDERING = DomainCertificate(id="*.example.org", name="*.example.org", order=AcmeOrder(txt_value="abc"))


def read(provider: str, server: str, content: str) -> ZoneRequest:
    secret = Secret(id="s", spec=SecretSpec(name="dns", data=content.encode()))
    return request_for("example.org", ZoneSpec(provider, "s", server), secret)


@pytest.mark.parametrize(
    ("server", "host", "port"),
    [("ns.example.org", "ns.example.org", 53), ("2001:db8::1", "2001:db8::1", 53), ("[::1]:5353", "::1", 5353)],
)
def test_a_primary_server_may_have_a_port(server: str, host: str, port: int) -> None:
    request = read("rfc2136", server, KEY)
    assert (request.server, request.port, request.credentials.secret) == (host, port, SECRET)
    assert SECRET not in repr(request)


@pytest.mark.parametrize(
    ("provider", "server", "content", "said"),
    [
        ("route53", "", "token-0123456789", "unknown provider"),
        ("cloudflare", "", "token-0123456789\nmore", "API token, and nothing else"),
        ("cloudflare", "", "CLOUDFLARE_DNS=", "API token, and nothing else"),
        ("cloudflare", "", '"TOKEN=token-0123456789"', "API token, and nothing else"),
        ("cloudflare", "", "TOKEN=<token-0123456789>", "API token, and nothing else"),
        ("cloudflare", "", "TOKEN:token-0123456789", "API token, and nothing else"),
        ("cloudflare", "", "CLOUDFLARE_DNS=short", "API token, and nothing else"),
        ("cloudflare", "", "TOKEN=${OTHER_TOKEN}", "API token, and nothing else"),
        ("cloudflare", "", 'TOKEN="token-0123456789', "API token, and nothing else"),
        ("cloudflare", "http://api.example.org", "token-0123456789", "https://"),
        ("hetzner", "https://ann:pw@api.example.org", "token-0123456789", "https://"),
        ("rfc2136", "ns.example.org:99999", KEY, "HOST"),
        ("rfc2136", "ns.example.org", KEY.replace("sha256", "md5"), "algorithm .* is not supported"),
    ],
)
def test_wrong_settings_are_refused(provider: str, server: str, content: str, said: str) -> None:
    with pytest.raises(InvalidArgument, match=said):
        read(provider, server, content)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("provider", "content"),
    [
        ("cloudflare", f"{SECRET}\r\n"),
        ("cloudflare", f"# für den Schwarm\r\nexport CF_API_TOKEN='{SECRET}'\r\n"),
        ("cloudflare", f"dns_cloudflare_api_token = {SECRET}"),
        ("cloudflare", f"CLOUDFLARE_DNS={SECRET}"),
        ("cloudflare", f"CF_API_TOKEN={SECRET} # expires in May"),
        ("hetzner", f'export HCLOUD_TOKEN_PROD="{SECRET}"  # the project\'s token'),
        ("hetzner", f"dns.secret = '{SECRET}'#old"),
        ("hetzner", f"{SECRET} # mine"),
        ("rfc2136", f'TSIG="hmac-sha256:swarm:{SECRET}" # for BIND'),
        ("hetzner", f'"{SECRET}" \r\n'),
        ("hetzner", f"Bearer {SECRET}"),
        ("rfc2136", KEY.replace("\n", "\r\n")),
        ("rfc2136", f"HMAC-SHA256:swarm:{SECRET}\r\n"),
        ("rfc2136", f"/* {KEY.replace('swarm', 'old')} */ {KEY}"),
        ("rfc2136", f'key swarm {{ // ours\r secret "{SECRET}"; # new\r algorithm HMAC-SHA256; }};'),
    ],
)
def test_a_token_or_key_is_read_however_it_was_saved(provider: str, content: str, encoding: str) -> None:
    expected = (
        ProviderCredentials(SECRET, "swarm", "hmac-sha256")
        if provider == "rfc2136"
        else ProviderCredentials(SECRET)
    )
    assert read_credentials(provider, "dns", content.encode(encoding)) == expected


def test_two_slashes_in_a_key_begin_no_comment() -> None:
    assert read("rfc2136", "ns", KEY.replace(SECRET, f"AA//{SECRET}")).credentials.secret == f"AA//{SECRET}"


def test_broken_utf_16_is_named() -> None:
    with pytest.raises(InvalidArgument, match="not valid UTF-16"):
        read_credentials("hetzner", "dns", SECRET.encode("utf-16") + b"\n")


def test_the_encoding_of_the_findings_about_names_has_not_changed() -> None:
    failures, bypassed = {"new.example.org": "refused"}, {"app.example.org": "*.example.org"}
    zone = msgspec.structs.replace(ZONE, failures=failures, bypassed_wildcards=bypassed)
    golden = Path(__file__).parents[4] / "golden" / "state" / "zone_v6.hex"
    assert entry.decode_object("zone", msgspec.Raw(bytes.fromhex(golden.read_text()))) == zone


def test_the_encoding_of_the_ended_wildcards_has_not_changed() -> None:
    zone = msgspec.structs.replace(ZONE, ended_wildcards={"blog.example.org": "*.example.org"})
    golden = Path(__file__).parents[4] / "golden" / "state" / "zone_v7.hex"
    assert entry.decode_object("zone", msgspec.Raw(bytes.fromhex(golden.read_text()))) == zone


def test_the_encoding_has_not_changed() -> None:
    golden = Path(__file__).parents[4] / "golden" / "state" / "zone_v5.hex"
    for obj, encoded in zip((ZONE, ORDERING), golden.read_text().split(), strict=True):
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(encoded))) == obj
