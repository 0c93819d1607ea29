from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class ListenQueriesRequest(_message.Message):
    __slots__ = ("listener",)
    LISTENER_FIELD_NUMBER: _ClassVar[int]
    listener: str
    def __init__(self, listener: _Optional[str] = ...) -> None: ...

class NodeQuery(_message.Message):
    __slots__ = ("id", "kind", "body")
    ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    id: str
    kind: str
    body: bytes
    def __init__(self, id: _Optional[str] = ..., kind: _Optional[str] = ..., body: _Optional[bytes] = ...) -> None: ...

class QueryAnswer(_message.Message):
    __slots__ = ("id", "body", "error", "error_code", "error_causes")
    ID_FIELD_NUMBER: _ClassVar[int]
    BODY_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ERROR_CODE_FIELD_NUMBER: _ClassVar[int]
    ERROR_CAUSES_FIELD_NUMBER: _ClassVar[int]
    id: str
    body: bytes
    error: str
    error_code: str
    error_causes: str
    def __init__(self, id: _Optional[str] = ..., body: _Optional[bytes] = ..., error: _Optional[str] = ..., error_code: _Optional[str] = ..., error_causes: _Optional[str] = ...) -> None: ...

class QueryAnswerReply(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
