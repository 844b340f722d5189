"""The commands that messages recommend for a missing optional library.

They install the libraries of an extra into this Python, and never name Gossamer itself. On PyPI that name is not ours,
the wheel or clone of this install may be gone, and a reinstall could replace compiled modules by interpreted ones.
"""

import sys
from typing import Final

# As in pyproject.toml, which a test compares.
EXTRAS: Final = {
    "regex": "google-re2>=1.1.20251105",
    "json": "msgspec>=0.20,<1 google-re2>=1.1.20251105",
    "vectorsets": "numpy>=2.3.2,<3",
    "search": "msgspec>=0.20,<1 google-re2>=1.1.20251105 numpy>=2.3.2,<3 shapely>=2.1.2,<3 PyStemmer>=3.1,<4",
    "compression": "zstandard>=0.24,<1",
    "phonetic": "DoubleMetaphone>=1.2,<2",
    "testing": "redis>=4.6",
    "embedded": "redis>=4.6,!=7.2.0",
    "ops": "prompt_toolkit>=3.0.19,<4 zstandard>=0.24,<1 msgpack>=1.1.2,<2 obstore>=0.11,<1 textual>=3.1,<9 "
    "cryptography>=42 dnspython>=2.6,<3",
}


def install_command(requirements: str) -> str:
    """The shell command that installs `requirements`, which are separated by blanks."""
    import importlib.util

    python = _quoted(sys.executable or "python")
    # The environments that uv makes have no pip.
    has_pip = importlib.util.find_spec("pip") is not None
    start = f"{python} -m pip install" if has_pip else f"uv pip install --python {python}"
    return " ".join([start, *[_quoted(each) for each in requirements.split()]])


def needs_extra(extra: str) -> str:
    """The end of a sentence whose subject cannot work without `extra`."""
    return f"needs the {extra} extra: {install_command(EXTRAS[extra])}"


def _quoted(word: str) -> str:
    import shlex

    if sys.platform == "win32":
        return f'"{word}"' if any([each in word for each in " <>,&()^"]) else word
    return shlex.quote(word)
