import pytest

from gossamer.ops.common.waiting import attempts
from support.variables import REALISTIC


@pytest.fixture(autouse=True)
def slower_polling(monkeypatch):
    """The tools wait seconds for gossip, and read every node at each attempt. Fewer attempts save CPU time."""
    if not REALISTIC:
        monkeypatch.setattr(attempts, "__defaults__", (0.15, *attempts.__defaults__[1:]))
