"""Reading domains from labels, and checking the swarm's settings for HTTPS."""

import re
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from support.own_certificates import certificate_pem, new_key, own_certificate

from pyswarm.common.domains.labels import (
    DomainLabels,
    format_domain,
    parse_domain,
    parse_domains,
    read_labels,
    read_spec,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.https_settings import check_https
from pyswarm.common.types import ContainerSpec, Domain, HttpsSettings, ServiceSpec, TaskSpec


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        (" Shop.Example.ORG. ", "shop.example.org"),
        ("shop.example.org/", "shop.example.org"),
        ("shop.example.org./Api/v1/", "shop.example.org/Api/v1"),
        ("example.org/.well-known/matrix", "example.org/.well-known/matrix"),
        ("localhost", "localhost"),
        ("S3.test.:09000/api/", "s3.test:9000/api"),
        ("BÜCHER.example.", "xn--bcher-kva.example"),
        ("bu\u0308cher.example", "xn--bcher-kva.example"),
        ("XN--bcher-kva.example", "xn--bcher-kva.example"),
        ("straße.example", "xn--strae-oqa.example"),
        ("例え\u3002テスト", "xn--r8jz45g.xn--zckzah"),
    ],
)
def test_spellings_of_a_domain_are_one(text: str, normal: str) -> None:
    assert format_domain(*parse_domain(text)) == normal


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("https://shop.test", "without a scheme"),
        *(
            (name, "a wildcard is")
            for name in ("*", "*.test", "*.test.", "a.*.shop.test", "*.*.shop.test", "*a.b.c")
        ),
        ("shop.test:http", "from 1 to 65535"),
        ("shop.test/api:8000", "the port comes before the path"),
        ("192.0.2.1", "not an IP address"),
        ("/api", "each part of a name"),
        ("a..test", "each part of a name"),
        ("a_b.test", "each part of a name"),
        ("a.test b.test", "put commas between them"),
        ("[2001:db8::1]", "not an IP address"),
        ("a.test\nb", "give one name"),
        ("a" * 64 + ".test", "each part of a name"),
        ("a." * 127 + "test", "at most 253"),
        ("\u2603.test", "not an internationalized domain name"),
        ("a.test/x/../y", "each segment of a path"),
        ("a.test//", "each segment of a path"),
        ("a.test/a%2Fb", "each segment of a path"),
        ("a.test/a;b", "each segment of a path"),
        ("a.test/" + "x" * 255, "at most 255"),
    ],
)
def test_a_wrong_domain_is_refused_with_its_reason(text: str, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason) as caught:
        parse_domain(text)
    assert "\n" not in str(caught.value)


@given(st.text("aZ9.-/: \n\t;#\"'\\$%{}<ü\u3002\uff0f\u00ad\u212a\ud800", max_size=12))
@example("a\u00ad.b/c")
def test_what_is_accepted_is_plain_text_and_stays_as_it_is(text: str) -> None:
    with suppress(InvalidArgument):
        domain, port = parse_domain(text)
        assert re.fullmatch(r"[a-z0-9][a-z0-9.-]*(/[A-Za-z0-9._~-]+)*", str(domain))
        assert parse_domain(format_domain(domain, port)) == (domain, port)


def test_each_label_of_the_service_wins_over_that_of_its_containers() -> None:
    container = ContainerSpec(labels={"pyswarm.domain": "old.test", "pyswarm.domain.port": "8000"})
    labels = {"pyswarm.domain": "a.test, A.test./,\n a.test/api,", "pyswarm.domain.certificate": "tls"}
    spec = ServiceSpec(labels=labels, task_template=TaskSpec(container_spec=container))
    assert read_spec(spec) == DomainLabels((Domain("a.test"), Domain("a.test", "/api")), 8000, "tls")
    assert read_labels({**labels, "pyswarm.domain": ""}) == DomainLabels()


@pytest.mark.parametrize("port", ["0", "65536", "80/tcp", "-1", "\uff18\uff10", "9" * 5000])
def test_a_wrong_port_is_refused(port: str) -> None:
    with pytest.raises(InvalidArgument, match="from 1 to 65535"):
        read_labels({"pyswarm.domain": "a.test", "pyswarm.domain.port": port})


def test_the_number_of_domains_is_limited() -> None:
    assert len(parse_domains(",".join(f"n{n}.test" for n in range(100)))) == 100
    with pytest.raises(InvalidArgument, match="101 domains are given, at most 100"):
        parse_domains(",".join(f"n{n}.test" for n in range(101)))


DIRECTORY = "https://127.0.0.1:14000/dir"


def test_usual_https_settings_are_accepted() -> None:
    roots = certificate_pem(new_key()).decode()
    proxies = ("192.0.2.1", "198.51.100.0/24", "2001:db8::/32")
    check_https(HttpsSettings("o'neil+acme@example.org", DIRECTORY, roots, proxies))


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"acme_email": "admin"}, "invalid --acme-email"),
        ({"acme_email": "a@example.org,b@example.org"}, "invalid --acme-email"),
        ({"acme_email": "a@example.org\n"}, "invalid --acme-email"),
        ({"acme_directory": "http://127.0.0.1/dir"}, "give an https:// URL"),
        ({"acme_directory": "https://a:b@127.0.0.1/dir"}, '"https://...@127.0.0.1/dir": .* without a password'),
        ({"acme_directory": "https://127.0.0.1:x/dir"}, "give an https:// URL"),
        ({"acme_directory": "https://127.0.0.1/a\nb"}, "give an https:// URL"),
        ({"acme_ca": "x"}, "needs --acme-directory"),
        ({"acme_directory": DIRECTORY, "acme_ca": "ü"}, "cannot be read"),
        ({"acme_directory": DIRECTORY, "acme_ca": own_certificate().decode()}, "has a private key"),
        ({"acme_directory": DIRECTORY, "acme_ca": "x" * 300_000}, "at most 262144"),
        ({"trusted_proxies": ("lb.test",)}, "invalid --trusted-proxy"),
        ({"trusted_proxies": ("192.0.2.1/8",)}, "give the address alone, or the network 192.0.0.0/8"),
        ({"trusted_proxies": ("fe80::1%a\nb",)}, "invalid --trusted-proxy"),
        ({"trusted_proxies": ("192.0.2.1",) * 1001}, "at most 1000"),
    ],
)
def test_wrong_https_settings_are_refused(fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        check_https(HttpsSettings(**fields))
