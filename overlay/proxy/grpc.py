"""Defines the Lua script and the haproxy rules that gRPC needs in addition to HTTP/2 to the task. Pure."""

from pyswarm.overlay.proxy.options import DEFAULT_TIMEOUT, option_of_route

SCRIPT_FILE = "grpc.lua"

# An error of gRPC can be a response that ends with its headers. HTTP/1.1 between the frontends would give it an
# empty body in chunks, and clients would then miss the trailers. From 3.0 on, no rule can set a Content-Length
# instead.
SCRIPT = """\
core.register_action("grpc_error", {"http-res"}, function(txn)
  local reply = txn:reply({status = txn.f:status()})
  for name, values in pairs(txn.http:res_get_headers()) do
    for index = 0, #values do
      reply:add_header(name, values[index])
    end
  end
  txn:done(reply)
end)
"""
#: The rule that runs the script on a gRPC response that has its status in the headers. It goes into the frontend
#: that chooses the task, after that frontend's other ``http-response`` rules.
TASK_RULE = "http-response lua.grpc_error if { res.ver -m str 2.0 } { res.hdr(grpc-status) -m found }"

#: The rules that set the client timeout of a gRPC request to its domain's timeout, for the clients' frontend. They
#: apply from haproxy 2.9 on, which would otherwise end a silent stream like an upload that pauses.
CLIENT_RULES = (
    ".if version_atleast(2.9)",
    "acl grpc req.hdr(content-type) -m beg application/grpc",
    f"http-request set-timeout client {DEFAULT_TIMEOUT} if grpc",
    f"http-request set-timeout client {option_of_route('timeout_s')},mul(1000)"
    f" if grpc {{ {option_of_route('timeout_s')} -m int gt 0 }}",
    ".endif",
)
