"""Makes mypyc call the C function in base/intrinsics.h wherever a function of base/intrinsics.py is called.

The same holds for base/simd.h and base/simd.py. This uses internals of mypyc: see docs/design/internals.md.
"""

import ast
from functools import partial

from mypy.nodes import ARG_POS, CallExpr, RefExpr
from mypyc.ir import ops, rtypes
from mypyc.irbuild.builder import IRBuilder
from mypyc.irbuild.specialize import specialize_function
from mypyc.primitives.registry import binary_op, method_op

from buildtools.sources import INTRINSICS, SIMD, source_of

TYPES = {
    "None": rtypes.none_rprimitive,
    "bool": rtypes.bool_rprimitive,
    "i64": rtypes.int64_rprimitive,
    "float": rtypes.float_rprimitive,
    "bytes": rtypes.bytes_rprimitive,
    "bytearray": rtypes.bytearray_rprimitive,
    "BytesWriter": rtypes.bytes_writer_rprimitive,
    "list": rtypes.list_rprimitive,
}


def type_of(annotation: ast.expr | None) -> rtypes.RType:
    assert annotation is not None, "an intrinsic's annotations give its C types"
    return TYPES.get(ast.unparse(annotation).partition("[")[0], rtypes.object_rprimitive)


def translate_call(
    function: ast.FunctionDef, builder: IRBuilder, call: CallExpr, _callee: RefExpr
) -> ops.Value:
    if any(kind != ARG_POS for kind in call.arg_kinds):
        builder.error("an intrinsic takes its arguments by position", call.line)
    arguments = [
        builder.builder.coerce(
            builder.accept(argument, can_borrow=True),
            type_of(parameter.annotation),
            call.line,
            can_borrow=True,
        )
        for argument, parameter in zip(call.args, function.args.args, strict=True)
    ]
    if function.name == "lent":
        return arguments[0]
    result = type_of(function.returns)
    error = ops.ERR_MAGIC_OVERLAPPING if result.error_overlap else ops.ERR_MAGIC
    return builder.add(
        ops.CallC(f"intrinsic_{function.name}", arguments, result, False, False, error, call.line)
    )


def register_bytes_operations() -> None:
    """Direct calls for the operations on `bytes` that mypyc would look up at run time."""
    data = rtypes.bytes_rprimitive
    for operator, name in (("<", "below"), ("<=", "at_most"), (">", "above"), (">=", "at_least")):
        binary_op(operator, [data, data], rtypes.bool_rprimitive, ops.ERR_NEVER, f"bytes_{name}")
    method_op("upper", [data], data, "intrinsic_upper", ops.ERR_MAGIC)
    method_op("lower", [data], data, "bytes_lower", ops.ERR_MAGIC)


def register_intrinsics() -> None:
    register_bytes_operations()
    for module in (INTRINSICS, SIMD):
        for node in ast.parse(source_of(module).read_text(encoding="utf-8")).body:
            if isinstance(node, ast.FunctionDef):
                specialize_function(f"{module}.{node.name}")(partial(translate_call, node))
