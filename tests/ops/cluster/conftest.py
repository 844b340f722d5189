import pytest

from gossamer.ops.common.waiting import attempts


@pytest.fixture(autouse=True)
def slower_polling(monkeypatch, all_cases):
    """The tools wait seconds for gossip, and read every node at each attempt. `--cases main` makes fewer attempts."""
    if not all_cases:
        monkeypatch.setattr(attempts, "__defaults__", (0.15, *attempts.__defaults__[1:]))
