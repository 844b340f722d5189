"""Every kind of store keeps the same promises: a whole file or none, in folders that can be listed."""

import getpass
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossamer.ops.stores.encryption import SealedReader, SealedWriter, read_key
from gossamer.ops.stores.stores import PART_BYTES, Absent, Store, StoreError, open_place
from support.object_store import s3_server
from support.ssh import ssh_server

KEY = bytes(range(32))
CONTENT = bytes(range(256)) * 9000


@pytest.fixture(scope="module")
def s3() -> Iterator[str]:
    with s3_server() as address:
        yield address


@pytest.fixture(scope="module")
def sshd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, str]]:
    with ssh_server(tmp_path_factory.mktemp("sshd")) as server:
        yield server


@pytest.fixture(params=["folder", pytest.param("s3", marks=pytest.mark.peers), "sftp"])
def store(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Store:
    if request.param == "s3":
        pytest.importorskip("obstore", reason="obstore is not installed")
        monkeypatch.setenv("AWS_ENDPOINT_URL", request.getfixturevalue("s3"))
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "tests")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "tests")
        monkeypatch.setenv("AWS_REGION", "us-east-1")
        return open_place(f"s3://backups/{tmp_path.name}")
    if request.param == "sftp":
        port, program = request.getfixturevalue("sshd")
        monkeypatch.setenv("GOSSAMER_SSH", program)
        return open_place(f"sftp://{getpass.getuser()}@127.0.0.1:{port}{tmp_path}/new/backups")
    return open_place(str(tmp_path / "new"))


def test_what_was_written_is_listed_read_and_removed(store: Store) -> None:
    assert store.folders() == []
    store.put("a/one", b"1")
    store.put("a/deep/two", CONTENT)
    store.put("b/three", b"")
    store.put("a/one", b"other")
    assert store.folders() == ["a", "b"]
    assert store.files("a") == {"a/deep/two": len(CONTENT), "a/one": 5}
    assert store.get("a/deep/two") == CONTENT
    assert store.get("a/one") == b"other"
    store.delete(["a/one", "a/deep/two", "a/absent"])
    assert store.folders() == ["b"]
    with pytest.raises(Absent):
        store.get("a/one")


def test_a_folder_is_claimed_once(store: Store) -> None:
    assert [store.claim("a"), store.claim("a"), store.claim("b"), store.claim("a")] == [
        True,
        False,
        True,
        False,
    ]
    store.put("a/one", b"1")
    store.delete(["a/one", *store.files("a")])
    store.delete(["b/manifest", *store.files("b")])
    assert store.folders() == [] and store.claim("a")


def test_a_file_that_was_given_up_was_never_there(store: Store) -> None:
    for size in (1, PART_BYTES + 1):
        upload = store.begin("a/half")
        upload.write(bytes(size))
        assert store.files() == {}
        upload.abandon()
        assert store.files() == {}
    upload = store.begin("a/whole")
    upload.write(bytes(PART_BYTES))
    upload.write(b"end")
    upload.finish()
    assert store.files() == {"a/whole": PART_BYTES + 3}
    assert store.get("a/whole").endswith(b"\x00end")


def test_what_a_killed_run_left_goes_with_its_folder(store: Store) -> None:
    store.begin("a/deep/half").write(b"x")
    store.put("a/whole", b"x")
    store.delete(["a/whole"])
    store.delete(["a/deep/other"])
    assert store.folders() == []


@pytest.mark.parametrize(
    ("place", "part"),
    [("ftp://host/x", "ftp://"), ("sftp:///x", "no host"), ("/proc/none", "/proc/none")],
)
def test_a_store_that_cannot_be_used_is_told_by_name(place: str, part: str) -> None:
    with pytest.raises(StoreError, match=part):
        open_place(place).put("a", b"")


# -- the form of files --------------------------------------------------------------------------------------


def stored(store: Store, name: str, key: bytes | None, content: bytes = CONTENT) -> str:
    writer = SealedWriter(store.begin(name), name, key)
    for start in range(0, len(content), 100_000):
        writer.write(content[start : start + 100_000])
    writer.finish()
    return writer.sha256()


def read(store: Store, name: str, key: bytes | None, sha256: str = "") -> bytes:
    reader = SealedReader(store.open(name), name, key, sha256)
    return b"".join(iter(lambda: reader.read(70_000), b""))


@pytest.mark.parametrize("key", [None, KEY])
@pytest.mark.parametrize("content", [b"", b"x", CONTENT])
def test_bytes_come_back_as_they_were(tmp_path: Path, key: bytes | None, content: bytes) -> None:
    store = open_place(str(tmp_path))
    assert read(store, "a", key, stored(store, "a", key, content)) == content


def test_an_encrypted_file_can_neither_be_changed_cut_moved_nor_read_with_another_key(tmp_path: Path) -> None:
    import random

    noise = random.Random(1).randbytes(3 << 20)  # several pieces, since it cannot be packed
    store = open_place(str(tmp_path))
    stored(store, "a", KEY, noise)
    whole = store.get("a")
    assert noise[:64] not in whole
    piece = 4 + (1 << 20) + 16
    wrong = {
        "a changed byte": whole[:99_999] + bytes([whole[99_999] ^ 1]) + whole[100_000:],
        "a missing end": whole[: 24 + 2 * piece],
        "a torn end": whole[:-9],
        "pieces in another order": whole[:24] + whole[24 + piece : 24 + 2 * piece] + whole[24 : 24 + piece],
    }
    for what, data in wrong.items():
        store.put("a", data)
        with pytest.raises(StoreError):
            read(store, "a", KEY)
            pytest.fail(what)
    store.put("b", whole)
    store.put("a", whole)
    for name, key in (("b", KEY), ("a", bytes(32))):
        with pytest.raises(StoreError, match="wrong key"):
            read(store, name, key)


def test_damage_without_encryption_is_found_by_the_sum(tmp_path: Path) -> None:
    store = open_place(str(tmp_path))
    sha256 = stored(store, "a", None)
    data = store.get("a")
    store.put("a", data[:-4])
    with pytest.raises(StoreError, match="ends too early|checksum"):
        read(store, "a", None, sha256)
    store.put("a", data + b"\x00")
    with pytest.raises(StoreError):
        read(store, "a", None, sha256)


def test_a_key_is_32_bytes_in_any_spelling(tmp_path: Path) -> None:
    import base64

    saved_by_editors = [f"{KEY.hex()}\r\n".encode(encoding) for encoding in ("utf-8-sig", "utf-16")]
    for data in (*saved_by_editors, KEY, KEY.hex().encode() + b"\n", base64.b64encode(KEY)):
        (tmp_path / "key").write_bytes(data)
        assert read_key(str(tmp_path / "key")) == KEY
    (tmp_path / "key").write_bytes(b"secret")
    with pytest.raises(StoreError, match="32 bytes"):
        read_key(str(tmp_path / "key"))
