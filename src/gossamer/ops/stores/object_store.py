"""Files in an object store: S3 and compatible stores, Google Cloud Storage, Azure, and plain HTTP.

Owns the syntax of such addresses, the settings, and long transfers. Must not know what the files hold. "The library"
below is obstore.

    s3://bucket/folder/file    gs://bucket/file    az://account/container/file    https://host/file

An unsigned https:// URL of Azure, Amazon S3 or Cloudflare R2 is another spelling of its az:// or s3:// address.
Credentials come from the providers' environment variables and instance roles, and from ~/.aws if boto3 is
installed. A transfer may take any time as long as it makes progress.

An S3 bucket with Object Lock refuses uploads without a checksum header, and some compatible services refuse uploads
with one. So the header is sent only after the bucket has demanded it, or if $AWS_CHECKSUM_ALGORITHM is set.
"""

from __future__ import annotations

import importlib.util
import math
import os
import queue
import re
import shutil
import ssl
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import IO, Any, Final
from urllib.parse import unquote, urlsplit

from gossamer.base.extras import install_command
from gossamer.ops.common.libraries import needs_library
from gossamer.ops.common.waiting import attempts
from gossamer.ops.stores.object_errors import ChecksumRequired, object_refusal, translated
from gossamer.ops.stores.retries import PAUSE_MAX_S, Retries, TemporaryFailure

SCHEMES: Final = frozenset(("s3", "s3a", "gs", "az", "azure", "abfs", "abfss", "http", "https"))
AZURE_SCHEMES: Final = frozenset(("az", "azure", "abfs", "abfss"))
AZURE_HOST: Final = re.compile(r".+\.(blob|dfs)\.(core\.windows\.net|fabric\.microsoft\.com)")
S3_HOST: Final = re.compile(
    r"((?P<bucket>.+)\.)?s3(\.dualstack)?([.-](?P<region>[a-z]{2}(-[a-z]+)+-\d+))?\.amazonaws\.com"
)
R2_HOST: Final = re.compile(r".+\.r2\.cloudflarestorage\.com")
PART_BYTES: Final = 32 << 20  # one part of an upload: object stores accept at most 10,000 parts
PARTS_AT_ONCE: Final = 2
SPOOL_MAX_BYTES: Final = 1 << 30  # of an upload's local copy; the temporary directory may be in memory
CHUNK_BYTES: Final = 1 << 18
ABORT_WAIT_S: Final = 10.0
# The library retries silently, so it only covers brief failures; `Retries` handles longer ones.
QUICK_RETRIES: Final = {"max_retries": 2, "retry_timeout": timedelta(seconds=2)}
# The library's read timeout includes the time for sending a request, so large uploads cannot have one.
TIMEOUTS: Final = {"timeout": "30d", "read_timeout": "60s"}
UPLOAD_TIMEOUT_S: Final = 600  # per part; on Linux, the library detects a dead connection within a minute
CLIENT_OPTIONS: Final = (
    "allow_http", "timeout", "read_timeout", "connect_timeout", "proxy_url", "proxy_excludes",
    "proxy_ca_certificate",
)  # fmt: skip


class ExtraMissing(Exception):
    """A necessary library is not installed; the text says how to install it."""

    def __init__(self, what: str, library: str) -> None:
        super().__init__(f"{what} {needs_library(library)}")


def is_object_url(text: str) -> bool:
    """Whether a text is an address in an object store."""
    return "://" in text and text.partition("://")[0] in SCHEMES


def is_signed(url: str) -> bool:
    return url.startswith("http") and bool(urlsplit(url).query)


def is_web_url(text: str) -> bool:
    """Whether an address is read by plain HTTP, which cannot list files. Raises ValueError."""
    return is_object_url(text) and provider_address(text)[0].startswith("http")


def provider_address(url: str) -> tuple[str, str, dict[str, str]]:
    """An address as its root in the provider's own scheme, its path, and the S3 settings in its host name."""
    parts = urlsplit(url)
    if not parts.netloc:
        raise ValueError(f"{url}: no bucket")
    root, path = f"{parts.scheme}://{parts.netloc}", parts.path.strip("/")
    if not parts.scheme.startswith("http"):
        return root, path, {}
    path = unquote(path)
    host = parts.hostname or "" if parts.scheme == "https" and not is_signed(url) else ""
    bucket, _, below = path.partition("/")
    s3 = S3_HOST.fullmatch(host)
    config = {"region": s3["region"]} if s3 and s3["region"] else {}
    if s3 and s3["bucket"]:
        return f"s3://{s3['bucket']}", path, config
    if not (s3 or R2_HOST.fullmatch(host) or AZURE_HOST.fullmatch(host)):
        return root, path, {}
    if not bucket:
        raise ValueError(f"{url}: no bucket or container")
    if AZURE_HOST.fullmatch(host):
        return f"abfss://{bucket}@{host}", below, {}
    return f"s3://{bucket}", below, config if s3 else {"endpoint": root, "region": "auto"}


def open_store(
    url: str, uploads: bool = False, retry_s: float = 0.0, checksums: bool = False
) -> tuple[Any, str]:
    """The store of an address, and the path inside it. Raises ExtraMissing, ValueError.

    `retry_s`: for how long the library itself retries a request. `checksums`: S3 uploads get a checksum header.
    """
    try:
        import obstore.store
    except ImportError:
        raise ExtraMissing(url.partition("://")[0] + "://", "obstore") from None
    library: Any = obstore.store
    root, path, named = provider_address(url)
    parts = urlsplit(root)

    def settings(prefix: str, endpoint: str) -> dict[str, Any]:
        return {
            "client_options": client_options(prefix, endpoint, uploads),
            "retry_config": retry_config(retry_s),
        }

    if parts.scheme in ("s3", "s3a"):
        session = aws_session()
        s3 = s3_settings(session, checksums)
        s3["config"].update(named)
        s3 |= settings("AWS", s3["config"].get("endpoint", ""))
        if certificates := private_cas(session):
            s3["client_options"]["root_certificate"] = certificates
        return library.S3Store.from_url(root, **s3), path
    if parts.scheme == "gs":
        return library.from_url(root, **settings("GOOGLE", "")), path
    if parts.scheme in AZURE_SCHEMES:
        azure = settings("AZURE", variable("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"))
        if "@" in parts.netloc or variable("AZURE_STORAGE_ACCOUNT_NAME") not in ("", parts.netloc):
            return library.from_url(root, **azure), path  # the URL begins with the container name
        container, _, path = path.partition("/")
        if not container:
            raise ValueError("expected az://ACCOUNT/CONTAINER/PATH")
        return library.AzureStore(container, account_name=parts.netloc, **azure), path
    if is_signed(url):
        return library.HTTPStore.from_url(url, **settings("HTTP", url)), ""
    return library.HTTPStore.from_url(root, **settings("HTTP", url)), path


def retry_config(retry_s: float) -> dict[str, Any]:
    if not retry_s:
        return QUICK_RETRIES
    # The library's period includes the first attempt, so one that timed out would never be repeated. Quick
    # failures are limited by their number instead.
    pause = timedelta(seconds=min(PAUSE_MAX_S, retry_s))
    return {
        "max_retries": int(retry_s / pause.total_seconds()),
        "retry_timeout": timedelta(seconds=retry_s + UPLOAD_TIMEOUT_S),
        "backoff": {"init_backoff": pause, "max_backoff": pause},
    }


def variable(*names: str) -> str:
    return next((os.environ[name] for name in names if os.environ.get(name)), "")


def client_options(prefix: str, endpoint: str, uploads: bool) -> dict[str, str | bool]:
    """Our defaults, overridden by AWS_TIMEOUT and the like, which the library ignores once it gets options."""
    given = {name: value for name in CLIENT_OPTIONS if (value := variable(f"{prefix}_{name.upper()}"))}
    return {
        "allow_http": endpoint.startswith("http://"),
        **({"timeout": f"{UPLOAD_TIMEOUT_S}s"} if uploads else TIMEOUTS),
        **given,
    }


def s3_settings(session: Any, checksums: bool) -> dict[str, Any]:
    """Endpoint, region and credentials. The environment comes before the profile, as in the AWS CLI."""
    config = {
        "endpoint": variable("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"),
        "region": variable("AWS_REGION", "AWS_DEFAULT_REGION"),
        "disable_bulk_delete": "true",  # Alibaba OSS and Google's S3 interface lack that request
    }
    if checksums and not variable("AWS_CHECKSUM_ALGORITHM"):  # the library reads that variable itself
        config["checksum_algorithm"] = "SHA256"
    settings: dict[str, Any] = {}
    if session is not None:
        from obstore.auth.boto3 import Boto3CredentialProvider

        config["region"] = config["region"] or session.get_config_variable("region")
        config["endpoint"] = config["endpoint"] or session.get_scoped_config().get("endpoint_url")
        if session.get_credentials() is None:
            raise ValueError("no AWS credentials were found")
        # boto3 renews temporary credentials ten minutes before they expire, at the latest
        settings["credential_provider"] = Boto3CredentialProvider(session, ttl=timedelta(minutes=9))
    return {**settings, "config": {name: value for name, value in config.items() if value}}


def private_cas(session: Any) -> bytes:
    """The certificates that S3 connections trust besides the system's; empty if none are named. Raises ValueError."""
    setting, path = "AWS_CA_BUNDLE", variable("AWS_CA_BUNDLE")
    if not path and session is not None:
        setting, path = "the AWS profile's ca_bundle", session.get_scoped_config().get("ca_bundle", "")
    if not path:
        return b""
    try:
        # The library would silently accept a file without certificates.
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(os.path.expanduser(path))
        with open(os.path.expanduser(path), "rb") as file:
            return file.read()
    except ssl.SSLError:
        raise ValueError(f"{setting}: {path} is not a file of PEM certificates") from None
    except OSError as error:  # a FileNotFoundError would be taken for a missing backup
        raise ValueError(f"{setting}: cannot read {path}: {error.strerror}") from None


def aws_session() -> Any:
    """A session for the profiles in ~/.aws, which the library does not read; None if they are not needed."""
    is_named = variable("AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE")
    has_profiles = is_named or os.path.isdir(os.path.expanduser("~/.aws"))
    if not has_profiles or variable("AWS_ACCESS_KEY_ID", "AWS_SKIP_SIGNATURE"):
        return None
    if importlib.util.find_spec("boto3") is None:
        if is_named:
            raise ValueError(f"AWS profiles need boto3: {install_command('boto3')}")
        return None
    return importlib.import_module("botocore.session").get_session()


def request[T](retries: Retries, step: Callable[[], T]) -> T:
    """Run a repeatable call of the library; waits while the store is unavailable."""
    return retries.run(partial(translated, step))


def list_objects(store: Any, prefix: str, retries: Retries) -> list[Any]:
    return request(retries, lambda: [entry for batch in store.list(prefix or None) for entry in batch])


class ObjectReader:
    """Reads an object. A broken download continues where it was, provided that the object is the same."""

    def __init__(self, store: Any, path: str, retries: Retries) -> None:
        self.store = store
        self.path = path
        self.retries = retries
        self.received = 0
        self.buffer = memoryview(b"")
        self.meta: dict[str, Any] = {}
        self.chunks: Iterator[Any] | None = request(retries, self.download)

    def download(self) -> Iterator[Any]:
        options: dict[str, object] = {}
        if self.received:
            if not self.meta["e_tag"]:
                raise OSError("the download was interrupted, and cannot be resumed without an ETag")
            options = {"range": {"offset": self.received}, "if_match": self.meta["e_tag"]}
        try:
            result = self.store.get(self.path, options=options)
        except Exception as error:
            if refusal := object_refusal(error):
                raise refusal from None
            raise
        self.meta = self.meta if self.received else result.meta
        chunks: Iterator[Any] = iter(result.stream(min_chunk_size=CHUNK_BYTES))
        return chunks

    def next_chunk(self) -> Any:
        chunks = self.chunks or self.download()
        self.chunks = None  # a stream that has failed is not used again
        chunk = next(chunks, b"")
        self.chunks = chunks
        return chunk

    def read(self, size: int, /) -> bytes:
        if not self.buffer and self.received < self.meta["size"]:
            self.buffer = memoryview(request(self.retries, self.next_chunk))
            self.received += len(self.buffer)
        data = bytes(self.buffer[:size])
        self.buffer = self.buffer[size:]
        return data

    def close(self) -> None:
        self.buffer = memoryview(b"")
        self.chunks = iter(())


class UploadLost(Exception):
    """An upload failed temporarily, and has no local copy. Writing the file again may succeed."""


class ObjectUpload:
    """An upload, after which the object exists. Less than one part is handed to `put` whole.

    An upload in parts starts over from a local copy if the library gives up on a part. Only the library can resend a
    single part, and it does not after a status such as S3's 400 RequestTimeout.

    `needs_checksums` is shared by all uploads to a store. The first of which the bucket demands a checksum sets it.
    """

    def __init__(
        self,
        url: str,
        path: str,
        retries: Retries,
        put: Callable[[str, bytes], None],
        needs_checksums: threading.Event,
    ) -> None:
        self.retries = retries
        self.put_whole = partial(put, path)
        self.new_attempt = partial(UploadAttempt, url, path, retries, needs_checksums)
        self.attempt: UploadAttempt | None = None
        self.pending = bytearray()
        self.sent_bytes = 0
        self.spool: IO[bytes] | None = None  # holds `sent_bytes`

    def write(self, data: bytes) -> None:
        self.pending += data
        if len(self.pending) >= PART_BYTES:
            self.send(bytes(self.pending))
            self.pending.clear()

    def finish(self) -> None:
        if self.attempt is None:
            self.put_whole(bytes(self.pending))
            return
        if self.pending:
            self.send(bytes(self.pending))
        self.send(b"")

    def send(self, part: bytes) -> None:
        """Hand over a part. An empty one completes the object."""
        self.attempt = self.attempt or self.new_attempt()
        try:
            self.attempt.send(part)
        except (TemporaryFailure, ChecksumRequired) as failure:
            if self.sent_bytes and self.spool is None:
                raise UploadLost(failure) from None
            self.retries.warn(f"{failure}; starting the upload again", True)
            self.retries.run(partial(self.start_over, part))
        if not (part and self.keep(part)):
            self.drop_spool()
        self.sent_bytes += len(part)

    def start_over(self, part: bytes) -> None:
        self.attempt = self.new_attempt()
        if self.spool is not None:
            self.spool.seek(0)
            while earlier := self.spool.read(PART_BYTES):
                self.attempt.send(earlier)
        self.attempt.send(part)

    def keep(self, part: bytes) -> bool:
        """Add a part to the local copy; False if there is no room, which matters only if the upload fails."""
        with suppress(OSError):
            if not self.sent_bytes:
                self.spool = tempfile.TemporaryFile(buffering=0)
            room = min(SPOOL_MAX_BYTES, shutil.disk_usage(tempfile.gettempdir()).free // 4) - self.sent_bytes
            return self.spool is not None and len(part) <= room and self.spool.write(part) == len(part)
        return False

    def drop_spool(self) -> None:
        if self.spool is not None:
            self.spool.close()
        self.spool = None

    def abandon(self) -> None:
        self.pending.clear()
        self.drop_spool()
        if self.attempt is not None:
            self.attempt.abort()


class UploadAttempt:
    """Feeds the library's `put` in a thread. Unlike the library's file-like writer, `put` aborts a failed upload."""

    def __init__(self, url: str, path: str, retries: Retries, needs_checksums: threading.Event) -> None:
        store = open_store(url, uploads=True, retry_s=retries.period_s, checksums=needs_checksums.is_set())[0]
        self.needs_checksums = needs_checksums
        self.retries = retries
        self.is_abandoned = False
        self.parts: queue.Queue[bytes] = queue.Queue(1)  # b"" completes the upload
        self.problem: BaseException | None = None
        self.thread = threading.Thread(target=self.run, args=(store, path), daemon=True)
        self.thread.start()

    def run(self, store: Any, path: str) -> None:
        try:
            translated(
                lambda: store.put(path, self.content(), chunk_size=PART_BYTES, max_concurrency=PARTS_AT_ONCE)
            )
        except TemporaryFailure as error:
            # After any other failure the library has used up the retry period.
            may_restart = self.retries.period_s and error.status in (400, 403, 409)
            self.problem = (
                error if may_restart else OSError(f"the upload failed, and its parts may remain: {error}")
            )
        except ChecksumRequired as error:
            self.needs_checksums.set()
            self.problem = error
        except BaseException as error:  # raised again in the writing thread
            self.problem = error

    def content(self) -> Iterator[bytes]:
        while (part := self.parts.get()) and not self.is_abandoned:
            yield part
        if self.is_abandoned:
            raise InterruptedError("the upload was abandoned")

    def send(self, part: bytes) -> None:
        """Wait until the library takes the part; for an empty part, until the object is complete."""
        is_queued = False
        with self.retries.watching():
            for waited_s in attempts(math.inf, 0.0):  # the thread and the queue do the waiting
                if not self.thread.is_alive() or (is_queued and part):
                    break
                if self.retries.stop.is_set() and waited_s > ABORT_WAIT_S:
                    raise InterruptedError("stopped while waiting for the store")
                if is_queued:
                    self.thread.join(0.2)
                    continue
                with suppress(queue.Full):
                    self.parts.put(part, timeout=0.2)
                    is_queued = True
        if self.problem is not None:
            raise self.problem

    def abort(self) -> None:
        self.is_abandoned = True
        with suppress(queue.Full):
            self.parts.put_nowait(b"")
        self.thread.join(ABORT_WAIT_S)
        if self.thread.is_alive():
            self.retries.warn("an unfinished upload could not be aborted in time; its parts may remain", True)
