"""Defines the haproxy settings and rules for an upload whose task resets the connection before it has read the
whole body. They keep the client from hanging, and the upload from running twice. Pure.
"""

#: Without this option, the client's HTTP/2 connection can hang after a task has reset an upload. Releases before
#: 2.9 do not know the option.
GLOBAL_LINES = (".if version_atleast(2.9)", "tune.disable-zero-copy-forwarding", ".endif")

TABLE = "uploads"
#: An entry expires this long after its upload has ended. ``gpc0`` is positive until the upload is answered.
TABLE_LINE = "stick-table type binary len 20 size 100k expire 2s store conn_cur,gpc0"

_IS_RETRY = "{ var(txn.repeated) -m found }"
_CLEAR_MARK = "set-var(txn.unanswered) sc2_clr_gpc0"
#: The rules for the clients' frontend. haproxy 2.6 can end an upload that the task has reset with HTTP/2's
#: REFUSED_STREAM, on which clients retry it automatically. That retry gets a 502 and clears the mark, so a
#: deliberate retry passes. Only large HTTP/2 bodies with a length are tracked: a small body is sent in one piece,
#: and a client cannot retry a body that it streams without a length.
CLIENT_RULES = (
    ".if version_before(2.8)",
    "http-request set-var-fmt(txn.upload)"
    ' "%[var(txn.client)] %[method] %[var(txn.host)] %[req.hdr(content-length)] %[pathq,sha1,hex]"'
    " if { req.hdr_val(content-length) gt 16000 } { fc_http_major eq 2 }",
    f"http-request track-sc2 var(txn.upload),sha1 table {TABLE} if {{ var(txn.upload) -m found }}",
    "http-request set-var(txn.repeated) bool(1) if { sc2_conn_cur eq 1 } { sc2_get_gpc0 gt 0 }",
    "http-request sc-inc-gpc0(2)",
    f"http-request deny deny_status 502 if {_IS_RETRY}",
    f"http-response {_CLEAR_MARK}",
    # 400 is haproxy's own answer to a client that has given up waiting, and may well try again at once.
    f"http-after-response {_CLEAR_MARK} if {_IS_RETRY} || {{ status 400 }}",
    ".endif",
)
