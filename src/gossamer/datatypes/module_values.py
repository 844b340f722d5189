"""Values of the built-in modules. Their content is any object; a codec, imported at first use, interprets it."""

from typing import Any, Final, final

from librt.strings import BytesWriter
from mypy_extensions import i64, mypyc_attr, u8

from gossamer.base.lazy import Lazy
from gossamer.datatypes.module_packing import Fields, Packer
from gossamer.datatypes.value import KIND_MODULE_INLINE, OBJECT_BYTES, Value

TAGS_END: Final = 9  # tags are below the tab character, so they differ from the first byte of any text


class StoredType:
    """A module type, which RDB files identify by a name of nine characters and an encoding version."""

    def __init__(
        self, name: bytes, version: int, codec: str, state: str, other_versions: tuple[int, ...]
    ) -> None:
        self.name: bytes = name
        self.version: int = version
        self.other_versions: tuple[int, ...] = other_versions  # the codec reads these, but cannot write them
        self.codec_class: Lazy = Lazy(codec)
        self.state_class: Lazy = Lazy(state)  # the import path is empty for a type without state
        self.module: bytes = b""
        self.type_id: int = 0
        self.loaded_codec: Any = None

    def codec(self) -> Any:
        """A Codec or AuxCodec of modules/api.py. Raises MissingExtra."""
        if self.loaded_codec is None:
            self.loaded_codec = self.codec_class.get()()
        return self.loaded_codec


@final
class DataType(StoredType):
    """A type of value. The ModuleState named by `state` is created when the first value of the type is stored.

    One type may be `inline`: while its content is short `bytes`, which must be text, a database stores it like a
    string. A type with a `packer` (module_packing.py) can serialize its small values, which are then stored the same
    way if there are many of them. A command then gets a copy, and must store it again after a change.
    """

    def __init__(
        self,
        name: bytes,
        version: int,
        codec: str,
        inline: bool = False,
        state: str = "",
        other_versions: tuple[int, ...] = (),
        packer: str = "",
    ) -> None:
        super().__init__(name, version, codec, state, other_versions)
        self.inline: bool = inline
        self.packer_class: Lazy = Lazy(packer)  # the import path is empty for a type without a packer
        self.loaded_packer: Packer | None = None
        self.tag: i64 = 0  # the first byte of a packed value, set by modules/catalog.py; 0 without a packer

    def packer(self) -> Packer:
        known = self.loaded_packer
        if known is not None:
            return known
        created: Packer = self.packer_class.get()()
        self.loaded_packer = created
        return created


@final
class AuxType(StoredType):
    """Data without a key, such as index definitions. It is saved before the keys, and perhaps after them too."""

    def __init__(
        self,
        name: bytes,
        version: int,
        codec: str,
        state: str,
        after_keys: bool = False,
        other_versions: tuple[int, ...] = (),
    ) -> None:
        super().__init__(name, version, codec, state, other_versions)
        self.after_keys: bool = after_keys


@final
@mypyc_attr(acyclic=True)
class ModuleValue(Value):
    """The value of a key of any module type."""

    def __init__(self, data_type: DataType, content: Any) -> None:
        super().__init__()
        self.data_type: DataType = data_type
        self.content: Any = content

    def type_name(self) -> bytes:
        return self.data_type.name

    def encoding(self) -> bytes:
        return b"raw"

    def length(self) -> i64:
        length: int = self.data_type.codec().length(self.content)
        return min(length, 0x3FFFFFFFFFFFFFFF)

    def needs_deletion(self) -> bool:
        return False

    def packed(self) -> bytes | None:
        content = self.content
        return content if self.data_type.inline and isinstance(content, bytes) else None

    def packed_kind(self) -> i64:
        return KIND_MODULE_INLINE

    def settle(self) -> None:
        if self.data_type.tag != 0:
            self.data_type.packer().settle(self.content)

    def memory_bytes(self) -> i64:
        size: i64 = self.data_type.codec().memory_bytes(self.content)
        return OBJECT_BYTES + size

    def copy(self) -> Value:
        return ModuleValue(self.data_type, self.data_type.codec().copy(self.content))

    def linked_keys(self) -> list[bytes]:
        keys: list[bytes] = self.data_type.codec().linked_keys(self.content)
        return keys

    def free_effort(self) -> i64:
        return 0


# Imported lazily: the catalog is in a higher layer, and tools need it only if they encounter module data.
_STORED_TYPES: Final = Lazy("catalog:STORED_TYPES")
_INLINE_TYPES: Final = Lazy("catalog:INLINE_TYPES")


def stored_types() -> dict[bytes, StoredType]:
    types: dict[bytes, StoredType] = _STORED_TYPES.get()
    return types


def inline_type(packed: bytes) -> DataType:
    """The type of an entry of KIND_MODULE_INLINE, by its first byte."""
    types: list[DataType] = _INLINE_TYPES.get()
    tag: i64 = packed[0]
    return types[tag] if tag < TAGS_END else types[0]


def pack_module(value: ModuleValue) -> bytes | None:
    """The packed form of a value; None unless its type has a packer and it is small."""
    data_type = value.data_type
    if data_type.tag == 0 or not data_type.packer().is_small(value.content):
        return None
    out = BytesWriter()
    out.append(u8(data_type.tag))
    data_type.packer().pack(value.content, out)
    return out.getvalue()


def unpack_module(packed: bytes) -> ModuleValue:
    data_type = inline_type(packed)
    if data_type.inline:
        return ModuleValue(data_type, packed)
    return ModuleValue(data_type, data_type.packer().unpack(Fields(packed, 1)))
