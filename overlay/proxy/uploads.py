"""What haproxy needs for an upload whose task resets the connection before it has the whole body. Pure."""

#: Without this, the client's HTTP/2 connection can hang afterwards. Earlier releases do not know the option.
GLOBAL_LINES = (".if version_atleast(2.9)", "tune.disable-zero-copy-forwarding", ".endif")

TABLE = "uploads"
#: An entry expires this long after its upload has ended. ``gpt0`` is 1 until the upload is answered.
TABLE_LINE = "stick-table type binary len 20 size 100k expire 2s store conn_cur,gpt0"

_IS_REPEATED = "{ var(txn.repeated) -m found }"
#: For the clients' frontend. haproxy 2.6 ends such an upload with HTTP/2's REFUSED_STREAM, on which clients send
#: it again by themselves. That repetition gets the 502 and clears the mark, so a deliberate retry passes. A small
#: body is sent in one piece, and a client cannot repeat one that it streams without a length.
CLIENT_RULES = (
    ".if version_before(2.8)",
    "http-request set-var-fmt(txn.upload)"
    ' "%[var(txn.client)] %[method] %[var(txn.host)] %[req.hdr(content-length)] %[pathq,sha1,hex]"'
    " if { req.hdr_val(content-length) gt 16000 } { fc_http_major eq 2 }",
    f"http-request track-sc2 var(txn.upload),sha1 table {TABLE} if {{ var(txn.upload) -m found }}",
    "http-request set-var(txn.repeated) bool(1) if { sc2_conn_cur eq 1 } { sc_get_gpt0(2) eq 1 }",
    "http-request sc-set-gpt0(2) 1",
    f"http-request sc-set-gpt0(2) 0 if {_IS_REPEATED}",
    f"http-request deny deny_status 502 if {_IS_REPEATED}",
    "http-response sc-set-gpt0(2) 0",
    ".endif",
)
