"""What this process must not attempt, because its sandbox would end it. `system/sandbox.py` finds that out."""

from typing import Final, final


@final
class Restrictions:
    def __init__(self) -> None:
        self.forbids_executable_memory: bool = False
        self.libraries: dict[str, str] = {}  # those that must not be imported, each with the reason


RESTRICTIONS: Final = Restrictions()
