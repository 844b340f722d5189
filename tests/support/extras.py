"""Makes the Python of the tests, which has every extra, behave like an installation with only some of them."""

import os

from support.servers import PACKAGE_ROOT

MODULES = {
    "ops": "prompt_toolkit zstandard msgpack obstore textual cryptography dns",
    "search": "msgspec re2 numpy shapely Stemmer",
    "hnsw": "faiss",
    "phonetic": "doublemetaphone",
    "testing": "redis",
}


OLD_ZSTANDARD = """
from zstandard import *
from zstandard import ZstdDecompressor as Working

__version__ = "0.23.0"


class ZstdDecompressor:
    def __init__(self, **options):
        self.working = Working(**options)

    def __getattr__(self, name):
        return getattr(self.working, name)

    def decompress(self, frame, **options):
        if not frame.startswith(FRAME_HEADER):
            raise ZstdError("error determining content size from frame header")
        return self.working.decompress(frame, **options)
"""


def path_with_old_zstandard(directory):
    """A PYTHONPATH with which zstandard has the fault of 0.23: decompress() needs the magic number."""
    directory.mkdir()
    (directory / "zstandard.py").write_text(
        f"import sys\nsys.path.remove({str(directory)!r})\ndel sys.modules['zstandard']\n{OLD_ZSTANDARD}\n"
        "vars(sys.modules['zstandard']).update(ZstdDecompressor=ZstdDecompressor, __version__=__version__)\n"
    )
    return os.pathsep.join([str(directory), str(PACKAGE_ROOT)])


def search_path(directory, extras):
    """A PYTHONPATH with which the libraries of all other extras cannot be imported. Creates `directory` for it."""
    directory.mkdir()
    for extra in MODULES.keys() - set(extras):
        for name in MODULES[extra].split():
            error = f"ModuleNotFoundError({f'No module named {name!r}'!r}, name={name!r})"
            (directory / f"{name}.py").write_text(f"raise {error}\n")
    return os.pathsep.join([str(directory), str(PACKAGE_ROOT)])
