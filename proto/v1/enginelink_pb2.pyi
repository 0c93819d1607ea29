from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Optional as _Optional

DESCRIPTOR: _descriptor.FileDescriptor

class ListenEngineLinkRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ConnectOrder(_message.Message):
    __slots__ = ("connection_id", "for_user")
    CONNECTION_ID_FIELD_NUMBER: _ClassVar[int]
    FOR_USER_FIELD_NUMBER: _ClassVar[int]
    connection_id: str
    for_user: bool
    def __init__(self, connection_id: _Optional[str] = ..., for_user: _Optional[bool] = ...) -> None: ...

class EngineData(_message.Message):
    __slots__ = ("data", "end", "connection_id", "failure")
    DATA_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    CONNECTION_ID_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    end: bool
    connection_id: str
    failure: str
    def __init__(self, data: _Optional[bytes] = ..., end: _Optional[bool] = ..., connection_id: _Optional[str] = ..., failure: _Optional[str] = ...) -> None: ...
