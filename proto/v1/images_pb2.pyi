from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class DescribeImageRequest(_message.Message):
    __slots__ = ("image", "task_id", "key")
    IMAGE_FIELD_NUMBER: _ClassVar[int]
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    image: str
    task_id: str
    key: str
    def __init__(self, image: _Optional[str] = ..., task_id: _Optional[str] = ..., key: _Optional[str] = ...) -> None: ...

class ImageKey(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: str
    def __init__(self, key: _Optional[str] = ...) -> None: ...

class DescribedLayer(_message.Message):
    __slots__ = ("digest", "size")
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    digest: str
    size: int
    def __init__(self, digest: _Optional[str] = ..., size: _Optional[int] = ...) -> None: ...

class ImageDescription(_message.Message):
    __slots__ = ("busy", "key", "configuration", "layers", "giver")
    BUSY_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    LAYERS_FIELD_NUMBER: _ClassVar[int]
    GIVER_FIELD_NUMBER: _ClassVar[int]
    busy: bool
    key: str
    configuration: bytes
    layers: _containers.RepeatedCompositeFieldContainer[DescribedLayer]
    giver: str
    def __init__(self, busy: _Optional[bool] = ..., key: _Optional[str] = ..., configuration: _Optional[bytes] = ..., layers: _Optional[_Iterable[_Union[DescribedLayer, _Mapping]]] = ..., giver: _Optional[str] = ...) -> None: ...

class ReadLayerRequest(_message.Message):
    __slots__ = ("key", "digest", "offset")
    KEY_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    key: str
    digest: str
    offset: int
    def __init__(self, key: _Optional[str] = ..., digest: _Optional[str] = ..., offset: _Optional[int] = ...) -> None: ...

class LayerData(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    def __init__(self, data: _Optional[bytes] = ...) -> None: ...

class GivenData(_message.Message):
    __slots__ = ("order_id", "content", "layer", "data", "configuration", "failure", "failure_code", "end", "peer", "service", "request", "failure_causes")
    ORDER_ID_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    LAYER_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_CODE_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    PEER_FIELD_NUMBER: _ClassVar[int]
    SERVICE_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    FAILURE_CAUSES_FIELD_NUMBER: _ClassVar[int]
    order_id: str
    content: bytes
    layer: str
    data: bytes
    configuration: bytes
    failure: str
    failure_code: str
    end: bool
    peer: str
    service: str
    request: bytes
    failure_causes: str
    def __init__(self, order_id: _Optional[str] = ..., content: _Optional[bytes] = ..., layer: _Optional[str] = ..., data: _Optional[bytes] = ..., configuration: _Optional[bytes] = ..., failure: _Optional[str] = ..., failure_code: _Optional[str] = ..., end: _Optional[bool] = ..., peer: _Optional[str] = ..., service: _Optional[str] = ..., request: _Optional[bytes] = ..., failure_causes: _Optional[str] = ...) -> None: ...

class ReturnedData(_message.Message):
    __slots__ = ("digests", "data", "end", "failure", "failure_code", "failure_causes")
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_CODE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_CAUSES_FIELD_NUMBER: _ClassVar[int]
    digests: _containers.RepeatedScalarFieldContainer[str]
    data: bytes
    end: bool
    failure: str
    failure_code: str
    failure_causes: str
    def __init__(self, digests: _Optional[_Iterable[str]] = ..., data: _Optional[bytes] = ..., end: _Optional[bool] = ..., failure: _Optional[str] = ..., failure_code: _Optional[str] = ..., failure_causes: _Optional[str] = ...) -> None: ...

class HeldImage(_message.Message):
    __slots__ = ("id", "key", "names")
    ID_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    id: str
    key: str
    names: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[str] = ..., key: _Optional[str] = ..., names: _Optional[_Iterable[str]] = ...) -> None: ...

class NeededImagesRequest(_message.Message):
    __slots__ = ("images", "last_copy")
    IMAGES_FIELD_NUMBER: _ClassVar[int]
    LAST_COPY_FIELD_NUMBER: _ClassVar[int]
    images: _containers.RepeatedCompositeFieldContainer[HeldImage]
    last_copy: bool
    def __init__(self, images: _Optional[_Iterable[_Union[HeldImage, _Mapping]]] = ..., last_copy: _Optional[bool] = ...) -> None: ...

class NeededImages(_message.Message):
    __slots__ = ("services",)
    class ServicesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    SERVICES_FIELD_NUMBER: _ClassVar[int]
    services: _containers.ScalarMap[str, str]
    def __init__(self, services: _Optional[_Mapping[str, str]] = ...) -> None: ...
