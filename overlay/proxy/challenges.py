"""Generates the haproxy rules for ACME's HTTP-01 challenges. Pure.

- The proxy answers the challenges of a name itself, unless the leader has delegated the name to its tasks.
- A challenge of a delegated name reaches the task without a redirect to HTTPS. It is a GET request without a
  query, a body or an ``Upgrade`` header. Any other request for that path is an ordinary request.
- A challenge needs no password and no allowed address, because the CA has neither. Many applications serve a page
  at every path, so a protected task's answer is passed on only if it is a key authorization, and without its
  headers.
"""

from collections.abc import Iterator

from pyswarm.common.types.proxy import ProxySettings

#: The map whose keys are the delegated names.
DELEGATED_FILE = "delegated-challenges.map"
#: The condition, after `client_rules`, that a request is a challenge for a task.
IS_FOR_TASK = "{ var(txn.token) -m found }"

_PATH = r"'^/\.well-known/acme-challenge/[A-Za-z0-9_-]+$'"
_IS_DELEGATED = f"{{ var(txn.name),map_str({DELEGATED_FILE}) -m found }}"
_READ_TOKEN = (
    f"http-request set-var(txn.token) path,field(-1,/) if {{ pathq -m reg {_PATH} }} {_IS_DELEGATED}"
    " { method GET } !{ req.hdr(upgrade) -m found }"
    " !{ req.hdr(transfer-encoding) -m found } !{ req.hdr_val(content-length) gt 0 }"
)
_IS_EXEMPT = "{ var(txn.exempt) -m found }"
_IS_KEY_AUTHORIZATION = (
    r"{ var(txn.answer) -m reg '^[\w-]+\.[\w-]{43}$' } { var(txn.answer),field(1,.),strcmp(txn.token) eq 0 }"
)

#: The rules that exempt a challenge from its domain's password and allowlist. They come after ``txn.secret`` and
#: ``txn.allow`` are set, and before the rules that read these variables.
EXEMPTION_RULES = (
    _READ_TOKEN,
    f"http-request set-var(txn.exempt) bool(true) if {IS_FOR_TASK} {{ var(txn.secret) -m found }}"
    f" || {IS_FOR_TASK} {{ var(txn.allow) -m found }}",
    f"http-request unset-var(txn.secret) if {_IS_EXEMPT}",
    f"http-request unset-var(txn.allow) if {_IS_EXEMPT}",
    # The task may believe that the proxy has checked the credentials.
    f"http-request del-header authorization if {_IS_EXEMPT}",
    f"http-request del-header cookie if {_IS_EXEMPT}",
    # A compressed answer could not be checked.
    f"http-request del-header accept-encoding if {_IS_EXEMPT}",
    f"http-response wait-for-body time 10s at-least 1024 if {_IS_EXEMPT} {{ status 200 }}",
    # A key authorization may end with a newline, which haproxy would escape in the answer.
    rf"""http-response set-var(txn.answer) 'res.body,regsub("\s+$",)' if {_IS_EXEMPT} {{ status 200 }}""",
    'http-response return status 200 content-type text/plain lf-string "%[var(txn.answer)]"'
    f" if {_IS_EXEMPT} {_IS_KEY_AUTHORIZATION}",
    f'http-response return status 404 content-type text/plain string "404 Not Found\\n" if {_IS_EXEMPT}',
)


def delegated_map(settings: ProxySettings) -> dict[str, str]:
    """Returns the entries of the map of delegated names."""
    return dict.fromkeys(settings.delegated_names, "-")


def client_rules(settings: ProxySettings) -> Iterator[str]:
    """Yields the rules by which the clients' frontend answers the swarm's own challenges, and recognizes those for
    a task. They need ``txn.name``.
    """
    if settings.acme_thumbprint:
        yield (
            "http-request return status 200 content-type text/plain"
            f' lf-string "%[path,field(-1,/)].{settings.acme_thumbprint}"'
            f" if {{ path_reg {_PATH} }} !{_IS_DELEGATED}"
        )
    yield _READ_TOKEN
