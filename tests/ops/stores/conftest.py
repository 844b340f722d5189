import pytest

from gossamer.ops.stores import object_store
from support.network.service_proxies import FaultyS3
from support.tools.object_store import use_s3
from support.variables import REALISTIC


@pytest.fixture
def part_bytes(monkeypatch):
    """The size of an upload's parts. Unless the run is realistic, it is the smallest that S3 accepts."""
    if not REALISTIC:
        monkeypatch.setattr(object_store, "PART_BYTES", 5 << 20)
    return object_store.PART_BYTES


@pytest.fixture
def s3(endpoint, monkeypatch, tmp_path):
    """A proxy that can inject faults, in front of the test module's own `endpoint`."""
    with FaultyS3(endpoint) as proxy:
        use_s3(monkeypatch, f"http://{proxy}")
        proxy.location = f"s3://backups/{tmp_path.name}"
        yield proxy
