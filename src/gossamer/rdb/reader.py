"""Reads an RDB file from a stream and passes its contents to a visitor, in order.

Owns the framing: header, opcodes, attributes of keys, end, checksum. `values.py` decodes the values. It
validates only the bytes: the visitor decides whether a key has expired or is a duplicate.

Invariant: damage ends the reading with CorruptError(reason, offset). A wrong checksum is found only at the
end of the file; a visitor that must not keep half a file discards it on the error.
"""

from typing import Final, final

from mypy_extensions import i64, mypyc_attr

from gossamer.base.errors import NewerVersionError
from gossamer.base.limits import Limits
from gossamer.datatypes.value import Value
from gossamer.rdb.compression.compressed import open_compressed
from gossamer.rdb.compression.frame import Frame
from gossamer.rdb.format import (
    HEADER_BYTES,
    MAGIC_REDIS,
    MAGIC_VALKEY,
    NO_EXPIRE,
    OPCODE_AUX,
    OPCODE_EOF,
    OPCODE_EXPIRE_TIME,
    OPCODE_EXPIRE_TIME_MS,
    OPCODE_FREQUENCY,
    OPCODE_FUNCTION,
    OPCODE_FUNCTION_PRE_GA,
    OPCODE_HASH_TEMPLATE,
    OPCODE_IDLE,
    OPCODE_MODULE_AUX,
    OPCODE_NO_EVICTION,
    OPCODE_RAM_LRU,
    OPCODE_RESIZE_DB,
    OPCODE_SELECT_DB,
    OPCODE_SLOT_IMPORT,
    OPCODE_SLOT_INFO,
    OPCODE_SLOT_NUMBER,
    TYPE_BYTE_MAX,
    TYPE_HASH,
    TYPE_HASH_LISTPACK_EX_PRE_GA,
    TYPE_MODULE_2,
    VERSION_FIRST,
    VERSION_LAST_READ,
    VERSION_VALKEY,
    VERSION_VALKEY_LAST_READ,
    VERSION_WITH_AUX,
    VERSION_WITH_CHECKSUM,
    VERSION_WITH_IDEMPOTENCE,
    VERSION_WITH_MEMBER_EXPIRY,
    VERSION_WITH_TEMPLATES,
    type_of_byte,
)
from gossamer.rdb.functions import read_function
from gossamer.rdb.input import Input
from gossamer.rdb.types.modules import copy_module
from gossamer.rdb.types.templates import as_plain_hash, is_templated, read_template
from gossamer.rdb.values import Decoder

_MAX_DB_INDEX: Final = 0x7FFFFFFF
_EARLY_OPCODE: Final = "Opcode is newer than the file's version"
_ALL: Final = 1 << 40  # as `limit_bytes`: no limit


@final
class KeyAttributes:
    """The attributes stored with a key; one object, refilled for each key."""

    def __init__(self) -> None:
        self.db_index: i64 = 0
        self.value_type: i64 = 0  # the type byte
        self.expire_at_ms: i64 = NO_EXPIRE
        self.idle_seconds: i64 = -1
        self.frequency: i64 = -1
        self.is_protected: bool = False  # exempt from eviction
        self.offset: i64 = 0  # offset of the type byte
        self.size_bytes: i64 = 0  # size of type, key and value in the file


@mypyc_attr(allow_interpreted_subclasses=True)
class Visitor:
    """Receives the contents of a file. The default methods do nothing."""

    def on_header(self, version: int, is_valkey: bool) -> None:
        """The version that the file states, and whether its magic is VALKEY's."""

    def on_aux(self, name: bytes, value: bytes) -> None:
        """An auxiliary field (`redis-ver`, `repl-id` ...)."""

    def on_database(self, index: i64) -> None:
        """The keys that follow belong to this database."""

    def on_sizes(self, keys: i64, expires: i64) -> None:
        """How many keys, and keys with an expiry, the current database holds: a hint."""

    def on_slot(self, slot: i64, keys: i64, expires: i64) -> None:
        """How many keys of a cluster slot follow: a hint."""

    def on_function(self, code: bytes) -> None:
        """A function library."""

    def on_module_value(self, key: bytes, source: Input, attributes: KeyAttributes) -> None:
        """A module value, after on_module_key(). `source` has its bytes, for `read_module_value`."""

    def on_module_aux(self, module_type: bytes) -> None:
        """Auxiliary data of a module, skipped."""

    def on_module_aux_data(self, module_type: bytes, data: bytes) -> None:
        """The bytes of that auxiliary data, after on_module_aux(), for `Writer.module_aux`."""

    def on_warning(self, text: str) -> None:
        """The file is irregular in a way that loses no data."""

    def on_key(self, key: bytes, value: bytes | Value, attributes: KeyAttributes) -> None:
        """A key with its value: bytes for a string. `attributes` is used again for the next key."""

    def on_module_key(self, key: bytes, module_type: bytes, attributes: KeyAttributes) -> None:
        """A key whose value is a module's, skipped."""

    def on_end(self) -> None:
        """The file is complete and its checksum, if it has one, is right."""


@mypyc_attr(allow_interpreted_subclasses=True)
class RawValueHandler:
    """Handles values in place of the decoder, for code that needs only part of a value, or only its bytes."""

    def handle_value(self, source: Input, key: bytes, attributes: KeyAttributes) -> None:
        """Consume the value that begins at the source's position.

        `attributes` is used again for the next key; its `size_bytes` is not known yet.
        """
        raise NotImplementedError


@final
class Reader:
    """One pass over one file: `read_all` once, or `begin` and then `advance` until it is True."""

    def __init__(
        self,
        source: Input,
        visitor: Visitor,
        limits: Limits,
        verify_checksum: bool = True,
        raw_handler: RawValueHandler | None = None,
    ) -> None:
        self.source: Input = source
        self.visitor: Visitor = visitor
        self.decoder: Decoder = Decoder(limits)
        self.verify_checksum: bool = verify_checksum
        self.version: i64 = 0
        self.is_valkey: bool = False
        self.attributes: KeyAttributes = KeyAttributes()
        self.raw_handler: RawValueHandler | None = raw_handler
        self.frame: Frame | None = (
            None  # set for a compressed file; offsets count decompressed bytes until it ends
        )

    def read_all(self) -> None:
        """Read up to and including the end mark and the checksum; what follows is left unread."""
        self.begin()
        while not self.advance(_ALL):
            pass

    def begin(self) -> None:
        """Read the header."""
        self.frame = open_compressed(self.source)
        if self.verify_checksum:
            self.source.start_checksum()
        self._read_header()

    def stored_offset(self) -> i64:
        """How much of the file has been read."""
        frame = self.frame
        return self.source.offset() if frame is None else frame.stored.offset()

    def advance(self, limit_bytes: i64) -> bool:
        """Read at least that many more bytes; True when the file is complete."""
        source = self.source
        attributes = self.attributes
        raw_handler = self.raw_handler
        stop = source.offset() + limit_bytes
        while source.offset() < stop:
            code = source.byte()
            if code > TYPE_BYTE_MAX:
                if code == OPCODE_EOF:
                    self._read_checksum()
                    frame = self.frame
                    if frame is not None:
                        frame.close(source)
                    for reason, offset in source.warnings.items():
                        self.visitor.on_warning(f"{reason} at offset {offset}")
                    self.visitor.on_end()
                    return True
                self._read_opcode(code)
                continue
            attributes.offset = source.offset() - 1
            if code >= TYPE_HASH_LISTPACK_EX_PRE_GA:
                code = type_of_byte(int(code), self.is_valkey)
            attributes.value_type = code
            key = source.string()
            if raw_handler is not None:
                raw_handler.handle_value(
                    self._without_template() if is_templated(code) else source, key, attributes
                )
            elif code == TYPE_MODULE_2:
                module_type, data = copy_module(source)
                attributes.size_bytes = source.offset() - attributes.offset
                self.visitor.on_module_key(key, module_type, attributes)
                value_source = Input(data)
                value_source.origin = source.offset() - len(data)
                value_source.total = source.offset()
                self.visitor.on_module_value(key, value_source, attributes)
            else:
                value = self.decoder.read(source, code)
                attributes.size_bytes = source.offset() - attributes.offset
                self.visitor.on_key(key, value, attributes)
            attributes.expire_at_ms = NO_EXPIRE
            attributes.idle_seconds = -1
            attributes.frequency = -1
            attributes.is_protected = False
        return False

    def _not_read(self, what: str) -> NewerVersionError:
        reason = f"The snapshot has {what}, which this release of Gossamer does not read"
        return NewerVersionError(reason, int(self.source.offset()) - 1)

    def _without_template(self) -> Input:
        """The next value as an ordinary hash: a hash with a template (templates.py) means nothing outside this file."""
        source = self.source
        if self.is_valkey:
            raise source.fail("Value of a type that is not known")
        plain = Input(as_plain_hash(source, self.attributes.value_type))
        plain.origin = source.offset() - plain.end
        plain.total = source.offset()
        self.attributes.value_type = TYPE_HASH
        return plain

    def _read_header(self) -> None:
        source = self.source
        header = source.read_exactly(HEADER_BYTES)
        self.is_valkey = header.startswith(MAGIC_VALKEY)
        if not self.is_valkey and not header.startswith(MAGIC_REDIS):
            raise source.fail_at("Not an RDB file: wrong magic", 0)
        magic_bytes = len(MAGIC_VALKEY) if self.is_valkey else len(MAGIC_REDIS)
        version: i64 = 0
        for digit in header[magic_bytes:]:
            if digit < 48 or digit > 57:
                raise source.fail_at("Version of the file is not a number", magic_bytes)
            version = version * 10 + (digit - 48)
        if version < (VERSION_VALKEY if self.is_valkey else VERSION_FIRST):
            raise source.fail_at("Version of the file is not known", magic_bytes)
        newest: i64 = VERSION_VALKEY_LAST_READ if self.is_valkey else VERSION_LAST_READ
        if version > newest:
            reason = f"RDB version {version} is newer than this release of Gossamer reads (up to {newest})"
            if self.decoder.limits.rdb_version_check == 0:
                raise NewerVersionError(reason, magic_bytes)
            source.tolerate(reason)
        self.version = version
        self.decoder.is_valkey = self.is_valkey
        self.visitor.on_header(int(version), self.is_valkey)

    def _read_opcode(self, code: i64) -> None:
        source = self.source
        if code < OPCODE_EXPIRE_TIME_MS and self.version < VERSION_WITH_AUX:
            # One wrong bit turns version 0011 into 0001, which has no checksum. The newer opcode reveals that damage.
            if self.version < VERSION_WITH_CHECKSUM:
                raise source.fail_at(_EARLY_OPCODE, source.offset() - 1)
            source.tolerate(_EARLY_OPCODE)
        attributes = self.attributes
        if code == OPCODE_EXPIRE_TIME_MS:
            attributes.expire_at_ms = source.int64()
        elif code == OPCODE_EXPIRE_TIME:
            attributes.expire_at_ms = source.int32() * 1000
        elif code == OPCODE_FREQUENCY:
            attributes.frequency = source.byte()
        elif code == OPCODE_IDLE:
            attributes.idle_seconds = source.length()
        elif code == OPCODE_SELECT_DB:
            index = source.length()
            if index > _MAX_DB_INDEX:
                raise source.fail("Index of a database is out of range")
            attributes.db_index = index
            self.visitor.on_database(index)
        elif code == OPCODE_RESIZE_DB:
            keys = source.length()
            self.visitor.on_sizes(keys, source.length())
        elif code == OPCODE_AUX:
            name = source.string()
            self.visitor.on_aux(name, source.string())
        elif code == OPCODE_FUNCTION or code == OPCODE_FUNCTION_PRE_GA:
            self.visitor.on_function(read_function(source, code))
        elif code == OPCODE_MODULE_AUX:
            module_type, data = copy_module(source)
            self.visitor.on_module_aux(module_type)
            self.visitor.on_module_aux_data(module_type, data)
        elif code == OPCODE_SLOT_INFO:
            slot = source.length()
            keys = source.length()
            self.visitor.on_slot(slot, keys, source.length())
        elif self.is_valkey and code == OPCODE_SLOT_IMPORT:
            self._skip_slot_import()
        else:
            self._read_newer_opcode(code)

    def _read_newer_opcode(self, code: i64) -> None:
        version: i64 = 0 if self.is_valkey else self.version
        if code == OPCODE_HASH_TEMPLATE and version >= VERSION_WITH_TEMPLATES:
            read_template(self.source)
        elif code == OPCODE_NO_EVICTION and version >= VERSION_WITH_MEMBER_EXPIRY:
            self.attributes.is_protected = True
        elif code == OPCODE_SLOT_IMPORT and version >= VERSION_WITH_IDEMPOTENCE:
            raise self._not_read("a module's key metadata (opcode 243)")
        elif code == OPCODE_HASH_TEMPLATE and self.is_valkey and self.version > VERSION_VALKEY:
            raise self._not_read("commands between its keys (opcode 242)")
        elif (code == OPCODE_RAM_LRU or code == OPCODE_SLOT_NUMBER) and not self.is_valkey:
            self.source.unsigned()
        else:
            raise self.source.fail_at(f"Unknown opcode or value type {code}", self.source.offset() - 1)

    def _skip_slot_import(self) -> None:
        """A slot migration of VALKEY that was in progress: its name, and ranges of slots."""
        source = self.source
        source.skip_string()
        ranges = source.count(2)
        while ranges > 0:
            source.length()
            source.length()
            ranges -= 1

    def _read_checksum(self) -> None:
        if self.version < VERSION_WITH_CHECKSUM:
            return
        source = self.source
        computed = source.checksum() if self.verify_checksum else 0
        offset = source.offset()
        declared = source.uint64()
        if self.verify_checksum and declared != 0 and declared != computed:
            raise source.fail_at("Wrong checksum of the file", offset)
