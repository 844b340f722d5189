"""The options of a VECTOR field: in FT.CREATE, FT.INFO and RDB files. Imports neither numpy nor faiss.

The command-line tools can therefore use this module too. In an RDB file every item is an unsigned integer, and
EPSILON is not stored:

    FLAT   bytes per vector, 0,       type, dimensions, metric, multi, INITIAL_CAP, BLOCK_SIZE
    HNSW   bytes per vector, 2, 1, 0, type, dimensions, metric, multi, INITIAL_CAP, M, EF_CONSTRUCTION, EF_RUNTIME
"""

from typing import Any, Final

from gossamer.base.errors import CommandError
from gossamer.base.lazy import Lazy
from gossamer.base.numbers import parse_int64
from gossamer.modules.api import FieldReader, FieldWriter
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.vectors.options import (
    BOUNDS,
    DEFAULT_EPSILON,
    ELEMENT_BYTES,
    METRICS,
    TUNING,
    VectorOptions,
    positive_number,
)

TYPES: Final = tuple(ELEMENT_BYTES)
INDEX_CLASS: Final = Lazy("search.vectors.index:VectorIndex")
INDEX_CLASS.extra = "search"
STORED_FLAT: Final = 0
STORED_HNSW: Final = 1
STORED_TIERED: Final = 2
LABELS: Final = {
    b"TYPE": b"type",
    b"DIM": b"dim",
    b"DISTANCE_METRIC": b"metric",
    b"EPSILON": b"epsilon",
    b"EF_RUNTIME": b"efRuntime",
    b"EF_CONSTRUCTION": b"efConstruction",
}
MANDATORY: Final = (b"TYPE", b"DIM", b"DISTANCE_METRIC")


def parse_options(args: Arguments) -> VectorOptions:
    algorithm = args.value_of(b"vector similarity algorithm").upper()
    if algorithm not in TUNING:
        raise CommandError(
            b"Bad arguments for vector similarity algorithm: %b is not supported, use FLAT or HNSW"
            % algorithm[:64]
        )
    count = args.integer(b"vector similarity number of parameters")
    if count % 2:
        raise CommandError(
            b"Bad number of arguments for vector similarity index: got %d but expected even number as "
            b"algorithm parameters (should be submitted as named arguments)" % count
        )
    known = {*MANDATORY, *TUNING[algorithm]} | ({b"EPSILON"} if algorithm == b"HNSW" else set())
    given: dict[bytes, Any] = {}
    for taken in range(0, count, 2):
        if not args.more():
            raise CommandError(b"Expected %d parameters but got %d" % (count, taken))
        name = args.value_of(algorithm).upper()
        if name not in known:
            raise CommandError(b"Bad arguments for algorithm %b: %b" % (algorithm, name[:64]))
        label = b"vector similarity %b index %b" % (algorithm, LABELS.get(name, name))
        given[name] = _parse_value(name, args.value_of(label).upper(), label)
    for name in MANDATORY:
        if name not in given:
            raise CommandError(
                b"Missing mandatory parameter: cannot create %b index without specifying %b argument"
                % (algorithm, name)
            )
    tuning = {name: given.get(name, default) for name, default in TUNING[algorithm].items()}
    epsilon = given.get(b"EPSILON", DEFAULT_EPSILON)
    return VectorOptions(algorithm, given[b"TYPE"], given[b"DIM"], given[b"DISTANCE_METRIC"], tuning, epsilon)


def _parse_value(name: bytes, word: bytes, label: bytes) -> bytes | float:
    reason = b"Value is outside acceptable bounds"
    if name == b"EPSILON":
        if epsilon := positive_number(word):
            return epsilon
    elif name in BOUNDS:
        valid, number = parse_int64(word)
        low, high = BOUNDS[name]
        if not valid:
            reason = b"Could not convert argument to expected type"
        elif number > high:
            reason += b" (at most %d)" % high
        elif number >= low:
            return int(number)
    elif word in (TYPES if name == b"TYPE" else METRICS):
        return word
    else:
        reason = b"Unknown argument"
    raise CommandError(b"Bad arguments for %b: %b" % (label, reason))


def options_arguments(options: VectorOptions) -> list[bytes]:
    words = [b"TYPE", options.element, b"DIM", b"%d" % options.dimensions, b"DISTANCE_METRIC", options.metric]
    for name, default in TUNING[options.algorithm].items():
        if options.tuning[name] != default:
            words += [name, b"%d" % options.tuning[name]]
    if options.epsilon != DEFAULT_EPSILON:
        words += [b"EPSILON", b"%r" % options.epsilon]
    return [options.algorithm, b"%d" % len(words), *words]


def describe(options: VectorOptions) -> list[bytes | int | float]:
    pairs: list[bytes | int | float] = [b"algorithm", options.algorithm, b"data_type", options.element]
    pairs += [b"dim", options.dimensions, b"distance_metric", options.metric]
    if options.algorithm == b"HNSW":
        pairs += [b"M", options.tuning[b"M"], b"ef_construction", options.tuning[b"EF_CONSTRUCTION"]]
    return pairs


def save_options(options: VectorOptions, writer: FieldWriter, multi: bool, is_tiered: bool = True) -> None:
    graph = [STORED_TIERED, STORED_HNSW, 0] if is_tiered else [STORED_HNSW]
    algorithm = [STORED_FLAT] if options.algorithm == b"FLAT" else graph
    shape = [TYPES.index(options.element), options.dimensions, METRICS.index(options.metric), int(multi)]
    for number in (options.blob_bytes(), *algorithm, *shape, *options.tuning.values()):
        writer.unsigned(number)


def load_options(reader: FieldReader) -> VectorOptions:
    blob_bytes, stored = reader.unsigned(), reader.unsigned()
    if stored == STORED_TIERED:
        stored = reader.unsigned()
        reader.unsigned()
    if stored not in (STORED_FLAT, STORED_HNSW):
        raise reader.unsupported(f"vector algorithm {stored}")
    algorithm = b"FLAT" if stored == STORED_FLAT else b"HNSW"
    element, dimensions, metric, _multi = (reader.unsigned() for _ in range(4))
    if element >= len(TYPES) or metric >= len(METRICS):
        raise reader.unsupported(f"vector type {element} with metric {metric}")
    tuning = {name: reader.unsigned() for name in TUNING[algorithm]}
    for name, number in {b"DIM": dimensions, **tuning}.items():
        if not BOUNDS[name][0] <= number <= BOUNDS[name][1]:
            raise reader.unsupported(f"a vector field with {name.decode()} {number}")
    options = VectorOptions(algorithm, TYPES[element], dimensions, METRICS[metric], tuning)
    if options.blob_bytes() != blob_bytes:
        raise reader.fail("the size of a vector does not match its type and dimensions")
    return options


def new_index(field: Any) -> Any:
    return INDEX_CLASS.get()(field.options)
