"""Defines the haproxy rules and the Lua script for HTTP basic authentication. Pure.

haproxy's own check would compute a slow hash for each request, in a thread that all domains share. Instead haproxy
asks the daemon (`overlay.proxy.passwords`) without blocking, and remembers the credentials that were right.
"""

from enum import StrEnum

SCRIPT_FILE = "logins.lua"
#: The socket on which the daemon checks passwords. It is in the daemon's run directory, the parent of haproxy's
#: directory.
PASSWORDS_SOCKET = "proxy-passwords.sock"
#: The daemon answers within this time.
ANSWER_TIMEOUT_S = 20
#: The longest ``Authorization`` header that is checked.
MAX_CREDENTIALS_BYTES = 1024


class LoginVerdict(StrEnum):
    """The result of a basic-authentication password check, which the daemon sends to haproxy.

    haproxy asks with the line ``SECRET CLIENT CREDENTIALS``: the ID of the secret that lists the users, the
    client's address or IPv6 network, and the ``Authorization`` header in base64.
    """

    RIGHT = "right"
    WRONG = "wrong"
    #: Too many checks wait or were asked for within one second, or the check has timed out.
    BUSY = "busy"
    #: This host knows no users of the secret. haproxy's script also uses this value if the daemon does not answer.
    UNKNOWN = "unknown"


SCRIPT = f"""\
-- Questions per second. They bound the daemon's work, and let a page's requests pass that all come at once.
local MAX_OF_CLIENT, MAX_OF_SECRET = 100, 300
local second, asked = 0, {{}}

local function is_within(key, limit)
  asked[key] = (asked[key] or 0) + 1
  return asked[key] <= limit
end

local function ask(question)
  local daemon = core.tcp()
  daemon:settimeout({ANSWER_TIMEOUT_S + 5})
  local verdict = daemon:connect("unix@../{PASSWORDS_SOCKET}") and daemon:send(question) and daemon:receive("*l")
  daemon:close()
  return verdict
end

core.register_action("check_password", {{"http-req"}}, function(txn)
  local now = core.now().sec
  if now ~= second then
    second, asked = now, {{}}
  end
  local secret = txn:get_var("txn.secret")
  local who = secret .. " " .. txn:get_var("txn.network")
  local verdict = "{LoginVerdict.BUSY}"
  if is_within(who, MAX_OF_CLIENT) and is_within(secret, MAX_OF_SECRET) then
    local question = who .. " " .. txn:get_var("txn.credentials") .. "\\n"
    verdict = ask(question)
    -- A daemon that restarts is back within seconds.
    while not verdict and core.now().sec < now + 10 do
      core.msleep(500)
      verdict = ask(question)
    end
  end
  txn:set_var("txn.verdict", verdict or "{LoginVerdict.UNKNOWN}")
end)
"""

TABLE = "logins"
#: A login is forgotten after a day without requests.
TABLE_LINE = "stick-table type binary len 32 size 100k expire 24h"

_PROTECTED = "{ var(txn.secret) -m found }"
_IS_RIGHT = f"{{ var(txn.verdict) -m str {LoginVerdict.RIGHT} }}"
_UNCHECKED = "{ var(txn.login) -m found } !{ var(txn.verdict) -m found }"
#: The rules that demand and check a password. They need ``txn.client``, ``txn.secret``, and in ``txn.users`` a
#: value that changes with the secret.
LOGIN_RULES = (
    # Of two such headers, the task might believe the other.
    f"http-request set-var(txn.credentials) req.fhdr(authorization),base64 if {_PROTECTED}"
    f" {{ req.fhdr_cnt(authorization) eq 1 }} {{ req.fhdr(authorization) -m len 1:{MAX_CREDENTIALS_BYTES} }}",
    "http-request set-var(txn.login) var(txn.users),concat(:,txn.credentials),sha2"
    " if { var(txn.credentials) -m found }",
    f"http-request set-var(txn.verdict) str({LoginVerdict.RIGHT})"
    f" if {{ var(txn.login),in_table({TABLE}) -m bool }}",
    # A client with IPv6 has a whole network of addresses.
    f"http-request set-var(txn.network) var(txn.client),ipmask(32,64),hex if {_UNCHECKED}",
    f"http-request lua.check_password if {_UNCHECKED}",
    f"http-request track-sc2 var(txn.login) table {TABLE} if {_IS_RIGHT}",
    'http-request return status 401 content-type text/plain string "401 Unauthorized\\n"'
    """ hdr WWW-Authenticate 'Basic realm="%[var(txn.secret)]", charset="UTF-8"'"""
    f" if {_PROTECTED} !{{ var(txn.login) -m found }} || {{ var(txn.verdict) -m str {LoginVerdict.WRONG} }}",
    f"http-request deny deny_status 429 if {{ var(txn.verdict) -m str {LoginVerdict.BUSY} }}",
    f"http-request deny deny_status 503 if {_PROTECTED} !{_IS_RIGHT}",
)
