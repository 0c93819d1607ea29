"""Makes the requests of an ACME order or revocation (RFC 8555) with the ``acme`` library. Every request blocks.

The library's own polling is not used: it would go on in its thread after this manager has stopped leading.
"""

import json
import re
import ssl
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from email.utils import mktime_tz, parsedate_tz
from functools import partial
from http import HTTPStatus
from typing import Any, cast

import requests
from acme import challenges, client, errors, jws, messages
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from josepy.b64 import b64encode
from josepy.interfaces import JSONDeSerializable
from josepy.json_util import field
from josepy.jwa import ES256
from josepy.jwk import JWK, JWKEC
from msgspec.structs import replace
from requests.adapters import HTTPAdapter

from pyswarm.common.runtime.limited_response import LimitedResponse
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.own_certificate import MAX_CHAIN_BYTES
from pyswarm.common.security.private_cas import accept_private_cas
from pyswarm.common.security.roots import extension_of
from pyswarm.common.types.domain_certificate import AcmeOrder, AcmeStep, CertifiedKey
from pyswarm.common.version import VERSION
from pyswarm.manager.resources.domains.backoff import NO_DIRECTORY, TXT_REFUSED, UNTRUSTED_SERVER, AcmeError
from pyswarm.manager.resources.domains.issuers import AcmeServer
from pyswarm.manager.resources.domains.pem import certified_key, load_key

log = get_logger("domains")

# Pebble, a CA for tests, reports both an unresolved name and a failed connection as "connection", without a record
# of the validation. Only its text says more.
_UNRESOLVED = "could not resolve"
_DIALED_ADDRESS = re.compile(r"dial tcp \[?([0-9a-f.:]+?)\]?:\d+: ")

#: The timeout that connecting to one address, the TLS handshake and the whole response each have. It does not
#: cover resolving the server's name.
REQUEST_TIMEOUT_S = 30
MAX_RESPONSE_BYTES = 1024**2
_MAX_URL_CHARS = 2048
#: Errors with a status of 4xx after which the same request may well succeed.
_PASSING_PROBLEMS = ("badNonce", "orderNotReady")
#: The errors for a key that has no account, and for a key whose account was closed.
_NO_ACCOUNT_PROBLEMS = ("accountDoesNotExist", "unauthorized")
#: The reason ``keyCompromise`` of RFC 5280, 5.3.1.
_KEY_COMPROMISE = 1


class _NewOrder(messages.NewOrder):
    """An ACME request for a new order, with the field ``replaces`` of RFC 9773, which the library's class
    lacks.
    """

    replaces: str | None = field("replaces", omitempty=True)


class _LimitedAdapter(HTTPAdapter):
    """An adapter for ``requests`` that limits the size and the total time of each response. By itself,
    ``requests`` reads a response of any size, and its timeout is for each read, so a server that trickles its
    response would never reach it.
    """

    def get_connection_with_tls_context(self, *args: Any, **kwargs: Any) -> Any:
        pool: Any = super().get_connection_with_tls_context(*args, **kwargs)
        response_class = partial(LimitedResponse, max_bytes=MAX_RESPONSE_BYTES)
        # The base class depends on the scheme, and on the proxy in the environment.
        pool.ConnectionCls = type(
            "Connection", (type(pool).ConnectionCls,), {"response_class": staticmethod(response_class)}
        )
        return pool


class AcmeClient:
    """A session with an ACME CA, in which the certificate of one domain name is ordered or revoked. Call
    ``connect`` first. The methods block, and raise AcmeError.

    ``signing_key`` is the account's key for an order, and the certificate's own key for a revocation.
    """

    _client: client.ClientV2

    def __init__(self, server: AcmeServer, signing_key: bytes, name: str) -> None:
        accept_private_cas()
        self._server = server
        self._name = name
        self._key = JWKEC(key=load_key(signing_key))
        self._net = client.ClientNetwork(
            self._key, alg=ES256, user_agent=f"pyswarm/{VERSION}", timeout=REQUEST_TIMEOUT_S
        )
        for prefix in ("http://", "https://"):
            self._net.session.mount(prefix, _LimitedAdapter())
        self._net.session.headers["Accept-Encoding"] = "identity"
        # The library's exception for an ACME error has neither the response's status nor its Retry-After.
        self._net.session.hooks["response"].append(self._remember)
        self._response: requests.Response | None = None
        self._has_answered = False
        self._resources = ExitStack()
        self._resources.callback(self._net.session.close)
        # The library passes this on as the ``verify`` of requests, which may be a path.
        self._net.verify_ssl = cast(bool, self._roots_path() or True)

    def _roots_path(self) -> str | None:
        if not self._server.roots:
            return ssl.get_default_verify_paths().cafile
        file = self._resources.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - closed with the session
        file.write(self._server.roots.encode())
        file.flush()
        return f"/proc/self/fd/{file.fileno()}"

    def close(self) -> None:
        """Ends the session."""
        self._resources.close()

    @property
    def retry_after_s(self) -> float:
        """The seconds that the ``Retry-After`` header of the CA's last response asks to wait, or 0 without a valid
        header.
        """
        # The library takes a date in this header for local time.
        text = self._response.headers.get("Retry-After", "").strip() if self._response is not None else ""
        if text.isdecimal():
            return float(text)
        try:
            return max(mktime_tz(date) - time.time(), 0) if (date := parsedate_tz(text)) else 0
        except (ValueError, OverflowError):
            return 0

    def connect(self) -> None:
        """Fetches the CA's ACME directory, which has the URLs for creating accounts and orders, among others."""
        with self._step(AcmeStep.DIRECTORY):
            directory = client.ClientV2.get_directory(self._server.directory, self._net)
            for resource in ("newNonce", "newAccount", "newOrder"):
                directory[resource]  # raises KeyError for other JSON
            self._client = client.ClientV2(directory, self._net)

    def log_in(self) -> None:
        """Creates the ACME account or finds it by its key. If the CA reports a contact address for an existing
        account, and that is not the configured one, the address is updated.
        """
        contact = (f"mailto:{self._server.email}",)
        self._net.account = None  # or the request would name an account that was looked up, and not the key
        with self._step(AcmeStep.ACCOUNT):
            try:
                registration = messages.NewRegistration(contact=contact, terms_of_service_agreed=True)
                created = self._client.new_account(registration)
                log.info("created an ACME account", url=created.uri)
            except errors.ConflictError as exists:
                known = messages.RegistrationResource(uri=exists.location, body=messages.Registration())
                account = self._client.query_registration(known)
                # Let's Encrypt keeps no contacts.
                if account.body.contact and tuple(account.body.contact) != contact:
                    self._client.update_registration(account, messages.Registration(contact=contact))

    def has_account(self) -> bool:
        """Returns whether the CA has an open account for the session's key. No account is created."""
        return self._find_account() is not None

    def replace_account_key(self, former_key: bytes) -> bool:
        """Makes the session's key the key of the account that ``former_key`` has (RFC 8555, 7.3.5). A CA that does
        not change keys is asked to close that account instead. Returns False if the key has no open account.
        """
        self._net.key = JWKEC(key=load_key(former_key))
        try:
            account = self._find_account()
            if account is not None and not self._change_key(account.uri, self._net.key):
                with self._step(AcmeStep.ACCOUNT):
                    self._client.deactivate_registration(account)
            return account is not None
        finally:
            self._net.key = self._key

    def _find_account(self) -> messages.RegistrationResource | None:
        try:
            with self._step(AcmeStep.ACCOUNT):
                return self._client.query_registration(messages.RegistrationResource(body=messages.Registration()))
        except AcmeError as error:
            if error.problem not in _NO_ACCOUNT_PROBLEMS:
                raise
            return None

    def _change_key(self, account_url: str, old_key: JWK) -> bool:
        """Asks the CA to replace an account's key with the session's key. Returns False if the CA will not."""
        url = self._client.directory.to_partial_json().get("keyChange")
        if url is None:
            return False
        change = json.dumps({"account": account_url, "oldKey": old_key.public_key().to_json()}).encode()
        try:
            with self._step(AcmeStep.ACCOUNT):
                self._post(url, jws.JWS.sign(change, key=self._key, alg=ES256, nonce=None, url=url))
        except AcmeError as error:
            is_unsupported = (
                self._response is not None and self._response.status_code == HTTPStatus.NOT_IMPLEMENTED
            )
            # A refusal without a type may come from a gateway in front of the CA.
            if is_unsupported or (error.is_refusal and error.problem not in ("", "rateLimited")):
                return False
            raise
        return True

    def new_order(self, current: CertifiedKey | None) -> str:
        """Creates an order for the name's certificate, and returns the order's URL. If the ``current`` certificate
        is from this CA and the CA allows it, the order names that certificate as the one that it replaces, which
        may exempt a renewal from the CA's rate limits (RFC 9773).
        """
        is_supported = "renewalInfo" in self._client.directory.to_partial_json()
        if is_supported and current is not None and current.directory == self._server.directory:
            try:
                return self._new_order(_certificate_id(current.chain))
            except AcmeError as error:
                # The certificate may be replaced already, belong to another account, or be unknown to the CA. The
                # RFC names an error only for the first case, and no renewal should fail for an optional field.
                if not (error.is_refusal or error.problem == "serverInternal") or error.problem == "rateLimited":
                    raise
        return self._new_order(None)

    def _new_order(self, replaces: str | None) -> str:
        identifier = messages.Identifier(typ=messages.IDENTIFIER_FQDN, value=self._name)
        with self._step(AcmeStep.ORDER):
            order = _NewOrder(identifiers=[identifier], replaces=replaces)
            response = self._post(self._client.directory["newOrder"], order)
            url = response.headers["Location"]
            if len(url) > _MAX_URL_CHARS:
                raise ValueError("the order's URL is too long")
            return url

    def txt_value(self, order: AcmeOrder) -> str:
        """Returns the value of the TXT record that answers the order's DNS-01 challenge. Returns an empty string
        if the CA needs or offers no such challenge, or if its validation has begun or ended already.
        """
        with self._step(AcmeStep.ORDER, refusal_ends_order=True):
            (url,) = messages.Order.from_json(self._post(order.url).json()).authorizations
        with self._step(AcmeStep.VALIDATION):
            authorization = messages.Authorization.from_json(self._post(url).json())
            if any(
                resource.status != messages.STATUS_PENDING
                for resource in (authorization, *authorization.challenges)
            ):
                return ""
            offered = (c.chall for c in authorization.challenges if isinstance(c.chall, challenges.DNS01))
            return next((challenge.validation(self._key) for challenge in offered), "")

    def advance(self, order: AcmeOrder) -> CertifiedKey | AcmeStep:
        """Fetches the order's state and takes the next step: answers its challenge, finalizes it, or downloads the
        certificate. Returns the certificate, or else the step that the CA has yet to complete.
        """
        with self._step(AcmeStep.ORDER, refusal_ends_order=True):
            body = messages.Order.from_json(self._post(order.url).json())
        if body.status == messages.STATUS_VALID:
            return self._download(body.certificate, order)
        if body.status in (messages.STATUS_PENDING, messages.STATUS_INVALID):
            with self._step(AcmeStep.VALIDATION):
                for url in body.authorizations:
                    self._authorize(url, by_dns=bool(order.txt_value))
            if body.status == messages.STATUS_INVALID:
                raise _refusal(AcmeStep.FINALIZATION, body.error, "the CA gave the order up")
            return AcmeStep.VALIDATION
        if body.status == messages.STATUS_READY:
            with self._step(AcmeStep.FINALIZATION):
                self._client.begin_finalization(messages.OrderResource(body=body, csr_pem=self._csr(order.key)))
        return AcmeStep.FINALIZATION

    def renewal_time(self, chain: bytes) -> datetime | None:
        """Asks the CA in which period a certificate should be renewed (RFC 9773), and returns a random time in
        that period. Returns None if the CA's directory offers no such information.

        For a certificate that has expired by this host's clock, the ``acme`` library returns the time of expiry
        instead, without asking the CA.
        """
        with self._step(AcmeStep.DIRECTORY):
            return self._client.renewal_time(chain)[0]

    def revoke(self, chain: bytes) -> None:
        """Has the CA revoke a chain's leaf certificate, because its key is compromised. A certificate that is
        revoked already is no error. Do not call ``log_in`` before.
        """
        try:
            with self._step(AcmeStep.REVOCATION):
                self._client.revoke(x509.load_pem_x509_certificate(chain), _KEY_COMPROMISE)
        except AcmeError as error:
            if error.problem != "alreadyRevoked":
                raise

    def _authorize(self, url: str, *, by_dns: bool) -> None:
        """Tells the CA to validate the DNS-01 or HTTP-01 challenge of an authorization, unless that was done.
        Raises AcmeError if the validation has failed.
        """
        document = self._post(url).json()
        authorization = messages.Authorization.from_json(document)
        if authorization.status == messages.STATUS_VALID:
            return
        kind = challenges.DNS01 if by_dns else challenges.HTTP01
        challenge = next((c for c in authorization.challenges if isinstance(c.chall, kind)), None)
        if challenge is None:
            raise _refusal(AcmeStep.VALIDATION, None, f"the CA offers no {kind.typ.upper()} challenge")
        if authorization.status != messages.STATUS_PENDING:
            fallback = f"the authorization is {authorization.status.name}"
            refusal = _refusal(AcmeStep.VALIDATION, challenge.error, fallback, _address_used(document))
            if by_dns and refusal.problem != "caa":
                refusal.problem = TXT_REFUSED
            raise refusal
        if challenge.status == messages.STATUS_PENDING and not self._has_answered:
            self._client.answer_challenge(challenge, challenge.chall.response(self._key))
            self._has_answered = True

    def _csr(self, key: bytes) -> bytes:
        names = x509.SubjectAlternativeName([x509.DNSName(self._name)])
        builder = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(names, critical=False)
        return builder.sign(load_key(key), hashes.SHA256()).public_bytes(Encoding.PEM)

    def _download(self, url: str, order: AcmeOrder) -> CertifiedKey:
        with self._step(AcmeStep.DOWNLOAD):
            chain = x509.load_pem_x509_certificates(self._post(url).content)
            issued = certified_key(chain, order.key)
            names = chain[0].extensions.get_extension_for_class(x509.SubjectAlternativeName).value
            is_ours = chain[0].public_key() == load_key(order.key).public_key()
        if not is_ours or x509.DNSName(self._name) not in names:
            raise _refusal(AcmeStep.DOWNLOAD, None, "the CA sent a certificate for another key or name")
        if len(issued.chain) > MAX_CHAIN_BYTES:
            raise _refusal(AcmeStep.DOWNLOAD, None, f"the CA's chain has more than {MAX_CHAIN_BYTES} bytes")
        return replace(issued, directory=order.directory)

    def _post(self, url: str, payload: JSONDeSerializable | None = None) -> requests.Response:
        return self._net.post(url, payload, new_nonce_url=self._client.directory["newNonce"])

    def _remember(self, response: requests.Response, **_options: Any) -> None:
        self._response = response

    @contextmanager
    def _step(self, step: AcmeStep, *, refusal_ends_order: bool = False) -> Iterator[None]:
        """Turns any exception of the block into an AcmeError for this step of the order. With
        ``refusal_ends_order``, a refusal by the CA, other than status 429, means that a new order is needed.
        """
        try:
            yield
        except AcmeError:
            raise
        except (requests.ConnectionError, requests.Timeout) as exc:
            raise _connection_error(step, self._server.directory, exc) from exc
        except Exception as exc:  # for a malformed response the library raises nearly anything
            status = self._response.status_code if self._response is not None else 0
            problem = _request_problem(step, exc, status)
            is_refusal = 400 <= status < 500 and problem not in _PASSING_PROBLEMS
            raise AcmeError(
                # For a challenge, "unauthorized" means a wrong answer. For a request, it is about the account.
                AcmeStep.ACCOUNT if (step, problem) == (AcmeStep.VALIDATION, "unauthorized") else step,
                _detail(exc, status),
                problem=problem,
                retry_after_s=self.retry_after_s if status >= 400 else 0,
                is_refusal=is_refusal,
                ends_order=refusal_ends_order and is_refusal and status != 429,
            ) from exc


def _certificate_id(chain: bytes) -> str | None:
    """Returns the identifier of a chain's leaf certificate as in RFC 9773, 4.1, or None if the leaf does not name
    its issuer's key.
    """
    leaf = x509.load_pem_x509_certificate(chain)
    authority = extension_of(leaf, x509.AuthorityKeyIdentifier)
    if authority is None or not authority.key_identifier:
        return None
    # The serial number is encoded as in DER, with room for the sign.
    serial = leaf.serial_number.to_bytes(leaf.serial_number.bit_length() // 8 + 1, signed=True)
    return f"{b64encode(authority.key_identifier).decode()}.{b64encode(serial).decode()}"


def _refusal(step: AcmeStep, error: messages.Error | None, fallback: str, address: str = "") -> AcmeError:
    """Returns the AcmeError for an order that can never complete. ``fallback`` is its text if the CA's ``error``
    has none. ``address`` is the IP address at which the CA has tried the challenge, if that is known.
    """
    problem, detail = (_problem(error), str(error.detail or fallback)) if error is not None else ("", fallback)
    if problem == "connection" and not address:
        if _UNRESOLVED in detail.lower():
            problem = "dns"
        elif dialed := _DIALED_ADDRESS.search(detail):
            address = dialed[1]
    return AcmeError(step, detail, problem=problem, address=address, is_refusal=True, ends_order=True)


def _problem(error: messages.Error) -> str:
    """Returns the short type of an ACME error, such as ``rateLimited``. It is empty if the type is not one of
    ACME's, as for a JSON object without a type, which the library reads as an error of the type ``about:blank``.
    """
    return str(error.typ).partition(":acme:error:")[2]


def _request_problem(step: AcmeStep, error: Exception, status: int) -> str:
    problem = _problem(error) if isinstance(error, messages.Error) else ""
    if status == 429:
        return problem or "rateLimited"
    return NO_DIRECTORY if step is AcmeStep.DIRECTORY and status < 500 else problem


def _detail(error: Exception, status: int) -> str:
    if isinstance(error, messages.Error) and error.detail:
        return str(error.detail)
    if status >= 400:
        return f"the CA answered with status {status}"
    return f"the CA's answer is not valid ACME ({type(error).__name__}: {error})"


def _connection_error(step: AcmeStep, directory: str, error: BaseException) -> AcmeError:
    """Returns the AcmeError for a failed connection to the ACME CA whose directory has the URL ``directory``. Its
    text has the root cause, such as ``Connection refused``, without the layers of requests and urllib3.
    """
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    if isinstance(error, ssl.SSLCertVerificationError):
        return AcmeError(step, f"{directory}: {error.verify_message}", problem=UNTRUSTED_SERVER)
    reason = (error.strerror if isinstance(error, OSError) else None) or str(error)
    return AcmeError(step, f"cannot reach {directory}: {reason}")


def _address_used(authorization: dict[str, Any]) -> str:
    """Returns the last IP address at which the CA has tried a challenge, or an empty string. It reads the
    authorization's raw JSON, because the library drops these records.
    """
    records = [record for c in authorization["challenges"] for record in c.get("validationRecord") or ()]
    return str(records[-1].get("addressUsed", "")) if records else ""
