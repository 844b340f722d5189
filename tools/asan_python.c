/* The interpreter of tools/asan: CPython, linked with AddressSanitizer.
 *
 * Nothing here depends on the environment. So every Python process that a test starts is sanitized, whatever
 * variables it is given, and no other program is. REPORTS is the path that the names of the report files start with.
 */
#include <Python.h>

const char *__asan_default_options(void)
{
    return "detect_leaks=0"            /* CPython does not free everything at its exit */
           ":verify_asan_link_order=0" /* tests preload a library that sets the clock */
           /* greenlet copies the C stack, so local variables and their red zones must be elsewhere */
           ":detect_stack_use_after_return=1"
           ":allocator_may_return_null=1:malloc_context_size=5:log_path='" REPORTS "'";
}

int main(int argc, char **argv)
{
    PyPreConfig config;
    PyPreConfig_InitPythonConfig(&config);
    config.allocator = PYMEM_ALLOCATOR_MALLOC; /* every object gets its own red zones */
    PyStatus status = Py_PreInitializeFromBytesArgs(&config, argc, argv);
    if (PyStatus_Exception(status)) {
        Py_ExitStatusException(status);
    }
    return Py_BytesMain(argc, argv);
}
