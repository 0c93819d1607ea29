"""For tests that call a handler of the Control service without a server."""

from pyswarm.manager.control.handler_table import HandlerContext

CONTEXT = HandlerContext(timeout_s=30.0, forwarded_by="", entry_node_id="", grpc=None)
