"""The labels with a domain's options, and secrets in htpasswd format."""

import re
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.encodings import is_encoded_as
from support.htpasswd import BCRYPT, MD5, SHA256, SHA512

from pyswarm.common.docker.labels import DOMAIN_LABELS
from pyswarm.common.domains.labels import DomainLabels, read_labels
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.htpasswd import read_htpasswd
from pyswarm.common.services.known_labels import label_warnings
from pyswarm.common.types import Domain, DomainOptions, DomainTarget, Endpoint, Service, Task
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state" / "domain_options_v4.hex"
OPTIONS = DomainOptions(
    redirects=("www.test",), auth="users", allow=("192.0.2.0/24", "2001:db8::1/128"), sticky=True, timeout_s=90
)
TARGET = DomainTarget(ports={"a.test": 9000, "b.test/x": 9001}, is_h2c=True)


def read(domain: str = "a.test", **options: str) -> DomainLabels:
    return read_labels(
        {"pyswarm.domain": domain} | {f"pyswarm.domain.{key}": text for key, text in options.items()}
    )


def test_all_options_are_normalized() -> None:
    assert read(
        "a.test:9000, b.test:9001/x",
        redirect="WWW.test., www.test",
        auth=" users\n",
        allow="192.0.2.0/24,\n 2001:DB8:0::1",
        sticky="True",
        timeout="1m30s",
        protocol="H2C",
    ) == DomainLabels((Domain("a.test"), Domain("b.test", "/x"), Domain("www.test")), 9000, "", OPTIONS, TARGET)
    assert read(sticky="false", protocol="http") == read()


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"domain": "a.test:1, a.test:2"}, "another port as well"),
        ({"redirect": "b.test/x"}, "without port and path"),
        ({"domain": "a.test/x", "redirect": "a.test"}, "both a domain and a redirect"),
        ({"auth": "users@2"}, "without a version"),
        ({"auth": f"ann:{BCRYPT}"}, "^invalid domain auth: give the name of a secret, not its content$"),
        ({"allow": "office.example.org"}, "give an IP address"),
        ({"allow": "fe80::1%eth0"}, "give an IP address"),
        ({"allow": "::ffff:192.0.2.1"}, "without ::ffff:"),
        ({"sticky": "cookie"}, "true or false"),
        *(({"timeout": text}, "from 1s to 24h") for text in ("30", "0s", "-1m", "25h", "9" * 400 + "h")),
    ],
)
def test_a_wrong_value_is_refused_with_its_reason(options: dict[str, str], reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        read(**options)


@given(st.text("01f.:/, \n%#\"'\\${\uff11", max_size=10))
def test_an_accepted_network_is_plain_text(text: str) -> None:
    with suppress(InvalidArgument):
        assert all(re.fullmatch(r"[0-9a-f.:]+/\d+", each) for each in read(allow=text).options.allow)


@pytest.mark.parametrize(
    ("meant", "keys"),
    [
        (
            ".auth",
            "pyswarm.domain.auht pyswarm.domain.basic-auth pyswarm.domain.auth.secret pyswarm.domain.htpasswd",
        ),
        (
            ".auth",
            "pyswarm.domains.auth pyswarm.domian.auth pyswarm.domain_auth Pyswarm.Domain.Auth pyswam.domain.auth",
        ),
        (".allow", "pyswarm.domain.alow pyswarm.domain.allowed pyswarm.domain.ipwhitelist pyswarm.allow"),
        (".timeout", "pyswarm.domain.timout pyswarm.domain.time-out"),
        (".redirect", "pyswarm.domain.redirects"),
        ("", "pyswarm.domains"),
    ],
)
def test_a_misspelt_label_gets_the_nearest_name(meant: str, keys: str) -> None:
    assert label_warnings(keys.split(), "service") == [
        f"the label {key} has no effect: did you mean pyswarm.domain{meant}?" for key in keys.split()
    ]


def test_other_labels_are_not_taken_for_mistakes() -> None:
    others = (
        "swarm.domain.auth",
        "traefik.http.middlewares.a.basicauth",
        "",
        ".",
    )
    assert not label_warnings((*DOMAIN_LABELS, *others), "service")


def test_the_stored_encoding_has_not_changed() -> None:
    service = Service(id="s", endpoint=Endpoint(domain_options=OPTIONS, domain_target=TARGET))
    for obj, golden in zip((service, Task(id="t", domain_target=TARGET)), GOLDEN.read_text().split(), strict=True):
        assert is_encoded_as(entry.encode_object(obj), golden)
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(golden))) == obj


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_users_are_read_as_editors_save_them(encoding: str) -> None:
    text = f"ann:{BCRYPT}\r\n\r\n# staff\r\n bob b:{SHA256}:since May \nzoë:{SHA512}"
    assert read_htpasswd(text.encode(encoding)) == {"ann": BCRYPT, "bob b": SHA256, "zoë": SHA512}


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("# nobody\n", "has no user: "),
        *((f"ann:{each}", "no USER:HASH .* line 1") for each in ("hunter2", "", MD5, BCRYPT[:-1], SHA512[:-1])),
        ("ann:" + BCRYPT.replace("$", "$$"), "write each . once"),
        (f"ann:{BCRYPT}\nann:{SHA256}", "the same user again in line 2"),
        ("ann:" + BCRYPT.replace("$05$", "$15$"), "at most 14"),
        ("ann:" + SHA256.replace("=2000", "=1000001"), "at most 1000000"),
        ("\n".join(f"{n}:{BCRYPT}" for n in range(1001)), "at most 1000 are"),
    ],
    ids=lambda text: text[:20],
)
def test_wrong_users_are_refused_without_repeating_them(text: str, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason) as caught:
        read_htpasswd(text.encode())
    assert not re.search("ann|hunter2", str(caught.value))
