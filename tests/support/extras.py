"""Makes the Python of the tests, which has every extra, behave like an installation with only some of them."""

import os

from support.servers import PACKAGE_ROOT

MODULES = {
    "ops": "prompt_toolkit zstandard msgpack obstore textual cryptography dns",
    "search": "msgspec re2 numpy shapely Stemmer snowballstemmer",
    "hnsw": "faiss",
    "phonetic": "doublemetaphone",
    "testing": "redis",
}


def search_path(directory, extras):
    """A PYTHONPATH with which the libraries of all other extras cannot be imported. Creates `directory` for it."""
    directory.mkdir()
    for extra in MODULES.keys() - set(extras):
        for name in MODULES[extra].split():
            error = f"ModuleNotFoundError({f'No module named {name!r}'!r}, name={name!r})"
            (directory / f"{name}.py").write_text(f"raise {error}\n")
    return os.pathsep.join([str(directory), str(PACKAGE_ROOT)])
