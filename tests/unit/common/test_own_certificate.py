"""Which secrets can serve as the certificate of a domain."""

import ssl
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat
from support.env import require_binary
from support.own_certificates import Key, certificate_pem, key_pem, new_key, own_certificate

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.own_certificate import MAX_CHAIN_BYTES, read_own_certificate
from pyswarm.common.types import Secret, SecretSpec
from pyswarm.common.types.domain_certificate import DomainCertificate
from pyswarm.manager.resources.domains.loop import with_secret

KEY, CA_KEY = new_key(), new_key()
LEAF = certificate_pem(KEY, "a.test", "*.Shop.test", issuer=("ca", CA_KEY))
CA = certificate_pem(CA_KEY, subject="ca", issuer=("root", new_key()))
BUNDLE = LEAF + CA + key_pem(KEY)
RSA_1024 = rsa.generate_private_key(65537, 1024)  # noqa: S505 - to be refused


def with_intermediate(key: Key) -> bytes:
    return BUNDLE + certificate_pem(key, subject="old", issuer=("ca", CA_KEY))


@pytest.mark.parametrize(
    "spelled",
    [
        lambda: key_pem(KEY) + CA + LEAF + CA,
        lambda: "Bag Attributes: é\n".encode() + BUNDLE.replace(b"\n", b"\r\n"),
        lambda: BUNDLE.decode().encode("utf-16"),
        lambda: BUNDLE.decode().encode("utf-16") + b"\n",
        lambda: BUNDLE.decode().encode("utf-16-le"),
        lambda: (LEAF + CA).decode().encode("utf-16") + key_pem(KEY),
        lambda: LEAF + CA + key_pem(KEY).decode().encode("utf-16"),
        lambda: BUNDLE.replace(b"\n", b" "),
    ],
)
def test_order_comments_and_encoding_make_no_difference(spelled: Callable[[], bytes]) -> None:
    found = read_own_certificate(spelled(), ["a.test", "www.shop.test"])
    assert found == read_own_certificate(BUNDLE, ())
    assert [certificate.public_bytes(Encoding.PEM) for certificate in found.chain] == [LEAF, CA]


@pytest.mark.parametrize("name", ["shop.test", "a.b.shop.test", "www.a.test", "b.test"])
def test_a_wildcard_covers_one_level(name: str) -> None:
    with pytest.raises(InvalidArgument, match=f"not for {name}$"):
        read_own_certificate(BUNDLE, ["a.test", name])


WRONG = {
    "has no private keys": LEAF,
    "has 2 private keys": BUNDLE + key_pem(CA_KEY),
    "has no certificate: give": key_pem(KEY),
    "no certificate that belongs to its private key": CA + key_pem(KEY),
    "has an encrypted key": KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"pw")),
    "private key that cannot be read": LEAF + key_pem(KEY).replace(b"\nM", b"\nA", 1),
    "has an unsupported key": certificate_pem(RSA_1024, "a.test") + key_pem(RSA_1024),
    "no DNS name": own_certificate(),
    f"at most {MAX_CHAIN_BYTES} are allowed": own_certificate(*(f"{'n' * 50}{n}.test" for n in range(300))),
    'only 1024 bits, "CN=old"': with_intermediate(RSA_1024),
    'only 192 bits, "CN=old"': with_intermediate(ec.generate_private_key(ec.SECP192R1())),
}


@pytest.mark.parametrize("reason", WRONG)
def test_what_cannot_be_served_is_refused_with_its_reason(reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        read_own_certificate(WRONG[reason], ["a.test"])


def test_only_a_root_may_be_signed_with_sha_1(tmp_path: Path) -> None:
    require_binary("openssl")  # the library no longer signs with SHA-1
    for name, issuer in (("root", ()), ("old", ("-CA", "root", "-CAkey", "root.key"))):
        (tmp_path / f"{name}.key").write_bytes(key_pem(new_key()))
        sign = ["openssl", "req", "-x509", "-sha1", "-subj", f"/CN={name}", "-key", f"{name}.key", "-out", name]
        subprocess.run([*sign, *issuer], cwd=tmp_path, check=True)
    root, intermediate = (tmp_path / "root").read_bytes(), (tmp_path / "old").read_bytes()
    assert len(read_own_certificate(BUNDLE + root, ["a.test"]).chain) == 3
    with pytest.raises(InvalidArgument, match='signed with SHA1, "CN=old"'):
        read_own_certificate(BUNDLE + intermediate, ["a.test"])


@pytest.mark.filterwarnings("ignore")  # about the damaged fields
def test_no_damaged_certificate_raises_in_the_loop_that_all_names_share() -> None:
    der, record = ssl.PEM_cert_to_DER_cert(LEAF.decode()), DomainCertificate(id="a.test", name="a.test")
    errors = set()
    for at in range(len(der)):
        for byte in (b"\x03", b"\xff"):
            data = ssl.DER_cert_to_PEM_cert(der[:at] + byte + der[at + 1 :]).encode() + key_pem(KEY)
            changed = with_secret(record, Secret(id="s", spec=SecretSpec(name="tls", data=data)))
            errors.add(changed.own_error.message if changed.own_error else "")
    assert "secret tls has a certificate that cannot be read" in errors
