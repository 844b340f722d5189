"""Rewrites mypyc's C so that it compiles faster, without changing its behavior.

Half of that C is not the body of a function: it initializes modules, adapts calls from Python, and reports errors.
Text that matches no pattern here stays as it is, so a new mypyc can make the build slower but not wrong.
"""

import re
from collections.abc import Set

# Clang lacks the attribute. `cold` would not do: GCC passes it on to the functions that a cold one calls.
PRELUDE = """\
#if defined(__OPTIMIZE__) && !defined(__clang__)
#define RUNS_ONCE __attribute__((optimize("O0")))
#define CALLED_BY_INTERPRETER __attribute__((optimize("Og")))
#else
#define RUNS_ONCE
#define CALLED_BY_INTERPRETER
#endif

static __attribute__((noinline, unused)) PyObject *import_native(
    PyObject *name, PyObject *(*init)(void), int (*exec)(PyObject *), PyObject **internal, CPyModuleCache *cache,
    CPyImportState *state, CPyModuleLockAPI *lock, PyObject *library_name, PyObject *suffix, int is_package)
{
    if (CPyImport_IsInitialized(state)) return CPyDict_GetItem(PyImport_GetModuleDict(), name);
    PyObject *library = CPyDict_GetItem(PyImport_GetModuleDict(), library_name);
    if (library == NULL) return NULL;
    PyObject *file = PyObject_GetAttrString(library, "__file__");
    Py_DECREF(library);
    if (file == NULL) return NULL;
    PyObject *module = CPyImport_ImportNative(name, init, exec, internal, cache, state, lock, file, suffix, is_package);
    Py_DECREF(file);
    return module;
}
"""

# What mypyc writes for each import of one compiled module by another. <name> matches the same text each time.
IMPORT = """\
    <_cache> = <cache>;
    <_state> = <state>;
    <_lock> = <lock>;
    <loaded> = CPyImport_IsInitialized(<_state>);
    if (!<loaded>) goto <load>;
    <a> = PyImport_GetModuleDict();
    <b> = <name>;
    <c> = CPyDict_GetItem(<a>, <b>);
    if (unlikely(<c> == NULL)) {
        <traceback>;
        goto <failed>;
    }
    <result> = <c>;
    goto <done>;
<load>: ;
    <_init> = <init>;
    <_exec> = <exec>;
    <_internal> = <internal>;
    <d> = PyImport_GetModuleDict();
    <e> = <library>;
    <f> = CPyDict_GetItem(<d>, <e>);
    if (unlikely(<f> == NULL)) {
        <traceback>;
        goto <failed>;
    }
    <g> = <file_attribute>;
    <h> = CPyObject_GetAttr(<f>, <g>);
    CPy_DECREF(<f>);
    if (unlikely(<h> == NULL)) {
        <traceback>;
        goto <failed>;
    }
    <i> = <suffix>;
    <j> = <name>;
    <k> = CPyImport_ImportNative(<j>, <_init>, <_exec>, <_internal>, <_cache>, <_state>, <_lock>, <h>, <i>, <package>);
    CPy_DECREF(<h>);
    if (unlikely(<k> == NULL)) {
        <traceback>;
        goto <failed>;
    }
    <result> = <k>;
<done>: ;
"""
SHORT_IMPORT = """\
    {result} = import_native({name}, {init}, {exec}, {internal}, {cache}, {state}, {lock},
                             {library}, {suffix}, {package});
    if (unlikely({result} == NULL)) {{
        {traceback};
        goto {failed};
    }}
{done}: ;
"""

LITERAL_COMMENT = re.compile(r"; /\* .* \*/\n")
NAME_LITERAL = re.compile(r"\]; /\* '(\w+)' \*/\n")
TRACEBACK = re.compile(r'CPy_(Add|TypeError)Traceback\(("[^"]+"), ("[^"]+"), (-?\d+), (\w+)')
TRACEBACK_HELPERS = """\
static __attribute__((noinline, unused)) void Add_{module}(const char *function, int line)
{{ CPy_AddTraceback({file}, function, line, {scope}); }}
static __attribute__((noinline, unused)) void TypeError_{module}(
    const char *function, int line, const char *type, PyObject *value)
{{ CPy_TypeErrorTraceback({file}, function, line, {scope}, type, value); }}
"""
# mypyc makes a code object and a frame for each function that an exception leaves, which costs more than most commands.
# A CommandError becomes a reply, so nobody reads its traceback.
RUNTIME = """\
#define CPy_AddTraceback add_traceback
{source}
#undef CPy_AddTraceback
void CPy_AddTraceback(const char *file, const char *function, int line, PyObject *globals)
{{
    PyObject *type = PyErr_Occurred();
    if (type == NULL || strcmp(((PyTypeObject *)type)->tp_name, "CommandError") != 0)
        add_traceback(file, function, line, globals);
}}
"""
INITIALIZER = re.compile(r"\n *(?=char CPyDef_\w+__top_level__\(void\) \{|PyObject \*CPyInit_\w+\(void\)\n)")
ACCESSOR = re.compile(r"\nstatic (?=(?:int|PyObject \*)\n\w+\(.*void \*closure\)\n)")
WRAPPER = re.compile(r"\n *PyObject \*CPyPy_(\w+)\(.*\{(?=\n)")


def pattern_of(template: str) -> re.Pattern[str]:
    seen: set[str] = set()

    def group(match: re.Match[str]) -> str:
        name = match[1]
        if name in seen:
            return f"(?P={name})"
        seen.add(name)
        return f"(?P<{name}>[^\\n;]+?)"

    return re.compile(re.sub(r"<(\w+)>", group, re.escape(template)))


IMPORT_PATTERN = pattern_of(IMPORT)
IMPORT_START = re.compile(r"\n(?=    cpy_r_r\d+ = \(void \*\)&CPyModule_)")


def remove_literal_comments(source: str) -> str:
    return LITERAL_COMMENT.sub(";\n", source)


def shorten_imports(source: str) -> str:
    """Replace the forty lines of each import by one call. Apply remove_literal_comments() first."""
    pieces = IMPORT_START.split(source)
    for index, piece in enumerate(pieces):
        if match := IMPORT_PATTERN.match(piece + "\n"):
            pieces[index] = (SHORT_IMPORT.format(**match.groupdict()) + (piece + "\n")[match.end() :])[:-1]
    return "\n".join(pieces)


def shorten_tracebacks(source: str) -> str:
    """Replace the traceback call of each error check by a helper that supplies the module's file name and globals."""
    first = TRACEBACK.search(source)
    if first is None:
        return source
    file, scope = first[2], first[5]

    def shorten(call: re.Match[str]) -> str:
        return f"{call[1]}_{scope}({call[3]}, {call[4]}" if (call[2], call[5]) == (file, scope) else call[0]

    return TRACEBACK_HELPERS.format(module=scope, file=file, scope=scope) + TRACEBACK.sub(shorten, source)


def without_reply_tracebacks(runtime: str) -> str:
    """mypyc's run-time library, changed to record no traceback for a CommandError."""
    return RUNTIME.format(source=runtime)


def names_looked_up(source: str) -> set[str]:
    """The names that this code can look up at run time, which it does to use a function or method as a value."""
    return set(NAME_LITERAL.findall(source))


def mark_initializers(source: str) -> str:
    """Turn optimization off for a module's top level, which is its longest function and runs only once."""
    return INITIALIZER.sub("\nRUNS_ONCE ", source)


def mark_wrappers(source: str, looked_up: Set[str]) -> str:
    """Lower the optimization of accessors and wrappers that only interpreted code calls: -O3 would gain nothing.

    Compiled code calls a function's Python wrapper when it has the function as a value, as with every command.
    """

    def mark_wrapper(wrapper: re.Match[str]) -> str:
        symbol = wrapper[1]
        # Underscores separate the parts of the symbol, and may also begin the name.
        name = symbol.rpartition("___")[2]
        is_value = symbol.endswith("__") or name in looked_up or f"_{name}" in looked_up
        return wrapper[0] if is_value else f"\nCALLED_BY_INTERPRETER{wrapper[0]}"

    source = ACCESSOR.sub("\nCALLED_BY_INTERPRETER static ", source)
    return WRAPPER.sub(mark_wrapper, source)
