"""Sends many small calls of a service over one gRPC stream.

A unary call in Python's gRPC costs more processor time than storing a change does. So calls that are ready at the
same moment are sent in one message, and responses too; none waits for others. Each call keeps its meaning: its
errors with status and metadata, its timeout, its cancellation, and who may make it. Calls whose request or
reply may be large are still sent separately. ``caller`` has the client's side, ``server`` the server's; the
messages are in ``proto/v1/calls.proto``.
"""

#: The metadata key with which a server accepts a stream. If it is missing, the server has not read any call on the
#: stream.
ACCEPTED_KEY = "pyswarm-accepted"
#: The method of a service whose stream carries the other calls.
STREAM_METHOD = "Session"
#: Once a message has this size, no more calls or answers are added to it. The size is far below what a server
#: accepts.
MAX_MESSAGE_BYTES = 1024 * 1024
