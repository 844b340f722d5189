"""Configuration files in memory."""

from gossamer.config.config import ConfigBackend


class Files(ConfigBackend):
    """Files by path."""

    def __init__(self, files):
        self.files = dict(files)

    def current_directory(self):
        return b"/work"

    def read_file(self, path):
        if path not in self.files:
            raise FileNotFoundError(2, "No such file or directory")
        return self.files[path]

    def expand(self, pattern):
        if b"*" not in pattern:
            return [pattern]
        return sorted(path for path in self.files if path.startswith(pattern.rstrip(b"*")))

    def replace_file(self, path, content):
        self.files[path] = content
