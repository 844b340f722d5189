"""Every kind of store gives the same guarantees: a complete file or none, in folders that can be listed."""

import getpass
import json
import os
import random
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path, PurePosixPath
from urllib.parse import urlsplit

import pytest

import gossamer
from gossamer.cli.main import main
from gossamer.ops.backup.retention import remove_backup
from gossamer.ops.data.sources import SourceError, sources_of
from gossamer.ops.stores import stores
from gossamer.ops.stores.encryption import SealedReader, SealedWriter, read_key
from gossamer.ops.stores.object_store import open_store, provider_address
from gossamer.ops.stores.stores import Absent, Store, StoreError, open_location
from ops.backup.released import STORES
from support.network.links import Link
from support.servers import free_port, wait_until
from support.tools.data_path import succeeds
from support.tools.object_store import s3_server, seaweedfs_server, use_s3
from support.tools.ssh import ssh_server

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


@pytest.fixture(scope="module")
def seaweedfs() -> Iterator[str]:
    with seaweedfs_server() as address:
        yield address


MOTO, SEAWEEDFS = (pytest.param(name, marks=pytest.mark.peers) for name in ("s3", "seaweedfs"))


@pytest.fixture(params=["folder", MOTO, SEAWEEDFS, "sftp"])
def store(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Store:
    if request.param in ("s3", "seaweedfs"):
        use_s3(monkeypatch, request.getfixturevalue(request.param))
        return open_location(f"s3://backups/{tmp_path.name}")
    if request.param == "sftp":
        port, program = request.getfixturevalue("sshd")
        monkeypatch.setenv("GOSSAMER_SSH", program)
        return open_location(f"sftp://{getpass.getuser()}@127.0.0.1:{port}{tmp_path}/new/backups")
    return open_location(str(tmp_path / "new"))


def filled_folders(store: Store) -> list[str]:
    """SeaweedFS keeps listing a folder for some minutes after its last object was deleted."""
    is_seaweedfs = "seaweedfs" in os.environ["PYTEST_CURRENT_TEST"]
    return [name for name in store.folders() if not is_seaweedfs or store.files(name)]


@pytest.mark.processes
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
    for folder in ("a", "b", "absent"):
        store.remove_folder(folder)
    assert filled_folders(store) == ["b"]
    with pytest.raises(Absent):
        store.get("a/one")


@pytest.mark.processes
def test_a_folder_is_claimed_once(store: Store) -> None:
    assert [store.claim("a"), store.claim("a"), store.claim("b"), store.claim("a")] == [
        True,
        False,
        True,
        False,
    ]
    store.put("a/one", b"1")
    remove_backup(store, "a")
    remove_backup(store, "b")
    assert filled_folders(store) == [] and store.claim("a")


@pytest.mark.processes
def test_an_aborted_file_never_appears(store: Store, part_bytes: int) -> None:
    for size in (1, part_bytes + 1):
        upload = store.begin("a/half")
        upload.write(bytes(size))
        assert store.files() == {}
        upload.abandon()
        assert store.files() == {}
    upload = store.begin("a/whole")
    upload.write(bytes(part_bytes))
    upload.write(b"end")
    upload.finish()
    assert store.files() == {"a/whole": part_bytes + 3}
    assert store.get("a/whole").endswith(b"\x00end")


@pytest.mark.processes
def test_leftovers_of_a_killed_run_are_deleted_with_their_folder(store: Store) -> None:
    store.begin("a/deep/half").write(b"x")
    store.put("a/whole", b"x")
    remove_backup(store, "a")
    assert filled_folders(store) == []


class HierarchicalNamespace:
    """A store of the library that keeps directories, and deletes one only if it is empty, as Azure documents it."""

    def __init__(self, deletes_directories: bool) -> None:
        self.library = pytest.importorskip("obstore", reason="obstore is not installed")
        self.objects, self.deletes_directories = self.library.store.MemoryStore(), deletes_directories
        self.directories: set[PurePosixPath] = set()

    def __getattr__(self, name: str):
        return getattr(self.objects, name)

    def put(self, path, *arguments, **options):
        self.directories.update(PurePosixPath(path).parents)
        return self.objects.put(path, *arguments, **options)

    def list_with_delimiter(self, prefix):
        below = [str(each) for each in self.directories if each.name and each.parent == PurePosixPath(prefix)]
        return {**self.objects.list_with_delimiter(prefix), "common_prefixes": below}

    def delete(self, path):
        if PurePosixPath(path) not in self.directories:
            return self.objects.delete(path)
        if any(self.list_with_delimiter(path).values()) or not self.deletes_directories:
            raise self.library.exceptions.GenericError("status code: 409 Conflict: <Code>NotDeleted</Code>")
        return self.directories.remove(PurePosixPath(path))


@pytest.mark.parametrize("deletes_directories", [True, False])
def test_retention_finishes_where_folders_outlive_their_files(deletes_directories, tmp_path, monkeypatch):
    namespace = HierarchicalNamespace(deletes_directories)
    monkeypatch.setattr(stores, "open_store", lambda *_, **__: (namespace, "redis"))
    store = open_location("az://tests/backups/redis")
    for name in ("20200101-000000/stream/shard-0/emptied", "20200102-000000/shard-0.rdb.zst"):
        store.put(name, b"")
        store.delete([name])
    with gossamer.Server() as server:
        server.listen()
        server.execute("SET", "greeting", "hello")
        outputs = [succeeds("backup", server, store.location, "--scan", "--keep", "last=1") for _ in range(2)]
    if deletes_directories:
        assert [each.count("removed 20") for each in outputs] == [2, 1] and len(store.folders()) == 1
    assert [each.count("empty folders") for each in outputs] == [not deletes_directories] * 2
    succeeds("restore", store.location, tmp_path / "out.rdb")
    assert b"hello" in (tmp_path / "out.rdb").read_bytes()


@pytest.mark.parametrize(
    ("place", "part"),
    [("ftp://host/x", "ftp://"), ("sftp:///x", "no host"), ("/proc/none", "/proc/none")],
)
def test_an_unusable_store_is_named(place: str, part: str) -> None:
    with pytest.raises(StoreError, match=part):
        open_location(place).put("a", b"")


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
def test_bytes_round_trip(tmp_path: Path, key: bytes | None, content: bytes) -> None:
    store = open_location(str(tmp_path))
    assert read(store, "a", key, stored(store, "a", key, content)) == content


def test_an_encrypted_file_can_neither_be_changed_cut_moved_nor_read_with_another_key(tmp_path: Path) -> None:
    noise = random.Random(1).randbytes(3 << 20)  # several pieces, since it cannot be packed
    store = open_location(str(tmp_path))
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


def test_damage_without_encryption_is_found_by_the_checksum(tmp_path: Path) -> None:
    store = open_location(str(tmp_path))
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


# -- privacy, and stores that fail --------------------------------------------------------------------------


@pytest.mark.processes
@pytest.mark.parametrize("store", ["folder", "sftp"], indirect=True)
def test_files_and_folders_are_private(store: Store, tmp_path: Path) -> None:
    store.claim("a")
    store.put("a/deep/one", b"1")
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*")} == {0o700, 0o600}


def test_an_unreadable_folder_does_not_look_empty(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to(tmp_path / "unmounted")
    for name in ("file", "file/below", "link", "link/below"):
        with pytest.raises(StoreError) as raised:
            open_location(str(tmp_path / name)).folders()
        assert not isinstance(raised.value, Absent)


ON_S3 = pytest.mark.parametrize("store", [MOTO, SEAWEEDFS], indirect=True)
ON_MOTO = pytest.mark.parametrize(
    "store", [MOTO], indirect=True
)  # these need a store that checks no credentials


@ON_S3
def test_a_missing_bucket_does_not_look_empty(store: Store, tmp_path: Path) -> None:
    for place, status in (("s3://mistyped/x", 1), (store.location, 0)):
        assert main(["restore", place, str(tmp_path / "out.rdb"), "--if-backup-exists"]) == status
    mistyped = open_location("s3://mistyped/x")
    for step in (mistyped.folders, lambda: mistyped.get("a"), lambda: mistyped.claim("a")):
        with pytest.raises(StoreError) as raised:
            step()
        assert not isinstance(raised.value, Absent)


@ON_MOTO
def test_an_abandoned_multipart_upload_is_aborted(store: Store, s3: str, part_bytes: int) -> None:
    def is_pending() -> bool:
        with urllib.request.urlopen(f"{s3}/backups?uploads") as reply:
            return b"a/large" in reply.read()

    upload = store.begin("a/large")
    upload.write(bytes(part_bytes))
    wait_until(is_pending, 60)
    upload.abandon()
    assert not is_pending() and store.files() == {}


@ON_MOTO
def test_a_download_continues_after_the_library_has_given_up(store: Store, s3: str, monkeypatch) -> None:
    store.put("a", CONTENT)
    with closing(Link(int(s3.rpartition(":")[2]), 0)) as link:
        from obstore.store import S3Store

        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{link.port}")
        store.backend.store = S3Store(
            "backups", client_options={"allow_http": True}, retry_config={"max_retries": 0}
        )
        link.cut_after(1_000_000)
        assert store.get("a") == CONTENT and link.left_bytes == -1


@ON_S3
def test_a_signed_url_is_read_and_never_shown(store: Store) -> None:
    import obstore

    store.put("a.rdb", CONTENT)
    urls = [
        obstore.sign(store.backend.store, "GET", store.backend.root + name, timedelta(hours=1))
        for name in ("a.rdb", "absent")
    ]
    with sources_of(urls[:1])[0].open() as stream:
        assert b"".join(iter(lambda: stream.read(1 << 20), b"")) == CONTENT
    with pytest.raises(SourceError) as raised:
        sources_of(urls[1:])[0].open()
    assert "Signature" not in str(raised.value)


@ON_MOTO
def test_an_aws_profile_gives_credentials_and_region(store: Store, tmp_path: Path, monkeypatch) -> None:
    profile = (
        "[profile night]\nregion = eu-west-3\naws_access_key_id = dummy-night\naws_secret_access_key = x\n"
    )
    (tmp_path / "config").write_text(profile)
    for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "REGION", "DEFAULT_REGION"):
        monkeypatch.delenv(f"AWS_{name}", raising=False)
    for name, value in (
        ("CONFIG_FILE", tmp_path / "config"),
        ("SHARED_CREDENTIALS_FILE", tmp_path / "none"),
        ("PROFILE", "night"),
        ("EC2_METADATA_DISABLED", "true"),
    ):
        monkeypatch.setenv(f"AWS_{name}", str(value))
    other = open_location(store.location)
    assert other.backend.store.config["region"] == "eu-west-3"
    assert other.backend.store.credential_provider()["access_key_id"] == "dummy-night"
    other.put("a", b"1")
    assert store.get("a") == b"1"


@pytest.mark.parametrize(
    ("url", "account"),
    [
        ("az://shop/nights/redis", ""),
        ("az://shop/nights/redis", "shop"),
        ("az://nights/redis", "shop"),
        ("abfss://nights@shop.dfs.core.windows.net/redis", ""),
        ("https://shop.blob.core.windows.net/nights/redis", ""),
        ("https://shop.dfs.core.windows.net/nights/redis/", "other"),
    ],
)
def test_an_azure_address_names_account_and_container(url: str, account: str, monkeypatch) -> None:
    obstore = pytest.importorskip("obstore", reason="obstore is not installed")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_KEY", "ZHVtbXk=")
    monkeypatch.setenv("AZURE_STORAGE_ENDPOINT", f"http://127.0.0.1:{free_port()}")
    monkeypatch.setenv("AZURE_STORAGE_ACCOUNT_NAME", account)
    store, path = open_store(url)
    assert store.config.get("account_name", account) == "shop"
    assert urlsplit(obstore.sign(store, "GET", path, timedelta(hours=1))).path == "/nights/redis"


@pytest.mark.parametrize(
    ("url", "root", "settings"),
    [
        ("https://s3.eu-west-3.amazonaws.com/nights/a%20b", "s3://nights", {"region": "eu-west-3"}),
        ("https://s3.amazonaws.com/nights/a%20b", "s3://nights", {}),
        (
            "https://my.nights.s3.us-gov-west-1.amazonaws.com/a%20b",
            "s3://my.nights",
            {"region": "us-gov-west-1"},
        ),
        ("https://nights.s3-eu-west-1.amazonaws.com/a%20b", "s3://nights", {"region": "eu-west-1"}),
        ("https://nights.s3.amazonaws.com/a%20b", "s3://nights", {}),
        (
            "https://shop.r2.cloudflarestorage.com/nights/a%20b",
            "s3://nights",
            {"endpoint": "https://shop.r2.cloudflarestorage.com", "region": "auto"},
        ),
        ("https://nights.s3.amazonaws.com/a%20b?X-Amz-Signature=0", "https://nights.s3.amazonaws.com", {}),
        ("https://web.compute.amazonaws.com/a%20b", "https://web.compute.amazonaws.com", {}),
        ("https://nights.s3.amazonaws.com.example/a%20b", "https://nights.s3.amazonaws.com.example", {}),
    ],
)
def test_an_unsigned_url_of_a_provider_names_its_bucket(
    url: str, root: str, settings: dict[str, str]
) -> None:
    assert provider_address(url) == (root, "a b", settings)


def test_google_s_federated_credentials_are_refused_by_name(tmp_path: Path, monkeypatch) -> None:
    """The manual lists this limit of the library."""
    pytest.importorskip("obstore", reason="obstore is not installed")
    endpoint = f"http://127.0.0.1:{free_port()}"
    (tmp_path / "key").write_text(json.dumps({"type": "external_account", "token_url": endpoint}))
    monkeypatch.setenv("GOOGLE_APPLICATION_CREDENTIALS", str(tmp_path / "key"))
    monkeypatch.setenv("GOOGLE_BASE_URL", endpoint)
    with pytest.raises(StoreError, match="external_account"):
        open_location("gs://nights/redis")


@pytest.mark.processes
def test_sftp_recovers_from_dropped_connections(sshd: tuple[int, str], tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("GOSSAMER_SSH", sshd[1])
    monkeypatch.setenv("GOSSAMER_STORE_RETRY", "0")
    noise = random.Random(1).randbytes(5 << 20)
    with closing(Link(sshd[0], 0)) as link:
        store = open_location(f"sftp://{getpass.getuser()}@127.0.0.1:{link.port}{tmp_path}")
        link.cut_after(3 << 20)
        store.put("a/one", noise)
        assert link.left_bytes == -1 and (tmp_path / "a" / "one").read_bytes() == noise
        link.cut_after(3 << 20)
        assert store.get("a/one") == noise and link.left_bytes == -1
        link.refuses = True
        link.cut()
        with pytest.raises(StoreError, match="connection"):
            store.folders()
        link.heal()
        assert store.files() == {"a/one": len(noise)}


@pytest.mark.parametrize(
    "place", ["host:/srv/backups", "ada@host:backups", "s3:/bucket/a", "s3:bucket", "~/backups"]
)
def test_a_mistyped_remote_store_does_not_become_a_local_directory(place, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(StoreError, match="not a store"):
        open_location(place)
    open_location(f"./{place}").put("a/one", b"1")
    assert open_location(place).folders() == ["a"]  # an existing one still opens
    assert "below the current one" in capsys.readouterr().err
    assert open_location("backups-2026-01-01T10:00:00").folders() == []


def test_a_store_with_a_file_url_is_restored(tmp_path):
    assert main(["restore", f"file://{STORES}/plain", str(tmp_path / "out.rdb"), "--ttl", "keep"]) == 0
    assert main(["compare", f"file://{STORES}/plain", str(tmp_path / "out.rdb")]) == 0


@ON_S3
def test_only_an_absent_object_in_an_existing_bucket_counts_as_no_backup(
    store: Store, tmp_path: Path
) -> None:
    store.put("store.gz/20260101-000000/manifest.json", b"{}")
    wanted = {f"{store.location}/dump.rdb": 0, "s3://misspelled/dump.rdb": 1, f"{store.location}/store.gz": 1}
    words = [str(tmp_path / "out.rdb"), "--if-backup-exists"]
    assert {place: main(["restore", place, *words]) for place in wanted} == wanted
