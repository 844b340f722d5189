"""oom-score-adj: which process the kernel kills first when memory runs out.

Owns: the score of this process and its background children by role, and the original score, which `no` restores.
Must not know why a role changes; `apply` is called after each change.
"""

from typing import Final, final

from gossamer.base.errors import ConfigError
from gossamer.config.config import Config
from gossamer.server.log import Log

OWN_SCORE: Final = "/proc/self/oom_score_adj"
LOWEST: Final = -1000
HIGHEST: Final = 1000
PRIMARY: Final = 0
REPLICA: Final = 1
BACKGROUND_CHILD: Final = 2
FAILED: Final = "Failed to set current oom_score_adj. Check server logs."


@final
class OomScore:
    """Applies the configured score. With `no`, the file is left alone."""

    def __init__(self, config: Config, log: Log, path: str = OWN_SCORE) -> None:
        self.config: Config = config
        self.log: Log = log
        self.path: str = path
        self.adjusted: bool = False
        self.base: int = 0  # the score before it was first adjusted

    def start(self) -> None:
        """Apply the configured score; the server starts even if the kernel rejects it."""
        self.write_for(self.role())

    def apply(self) -> None:
        """The directives or the role changed. Raises ConfigError if the kernel rejects the score."""
        if not self.write_for(self.role()):
            raise ConfigError(FAILED)

    def apply_in_child(self) -> None:
        """Apply the score for a background child."""
        self.write_for(BACKGROUND_CHILD)

    def role(self) -> int:
        return PRIMARY if self.config.primary() is None else REPLICA

    def write_for(self, role: int) -> bool:
        """Write a role's score; on failure, log it and return False."""
        mode = self.config.settings.oom_score_adj
        if mode == b"no" and not self.adjusted:
            return True
        try:
            if mode == b"no":
                score = self.base
            else:
                if not self.adjusted:
                    with open(self.path, encoding="ascii") as file:
                        self.base = int(file.read())
                scores = self.config.value("oom-score-adj-values")
                assert isinstance(scores, tuple)
                score = max(LOWEST, min(HIGHEST, scores[role] + (0 if mode == b"absolute" else self.base)))
            self.adjusted = mode != b"no"
            with open(self.path, "w", encoding="ascii") as target:
                target.write(f"{score}\n")
        except OSError as error:
            self.log.warning(f"Unable to write oom_score_adj: {error.strerror or error}")
            return False
        return True
