"""Files in an object store: S3 and compatible stores, Google Cloud Storage, Azure, and plain HTTP.

Owns the syntax of such addresses, and which settings apply. Must not know what the files hold.

    s3://bucket/folder/file    gs://bucket/file    az://account/container/file    https://host/file

User names and secrets come from the same places as for the providers' own tools: AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY, AWS_REGION, GOOGLE_SERVICE_ACCOUNT, AZURE_STORAGE_ACCOUNT_KEY ... For S3 of another
provider, AWS_ENDPOINT_URL is its address; AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true puts the bucket into the host
name.
"""

from __future__ import annotations

import os
from typing import Any, Final
from urllib.parse import urlsplit

SCHEMES: Final = frozenset(("s3", "s3a", "gs", "az", "azure", "abfs", "abfss", "http", "https"))
SCHEMES_WITH_ACCOUNT: Final = frozenset(("az", "azure", "abfs", "abfss"))


class ExtraMissing(Exception):
    """A necessary library is not installed; the text says how to install it."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} needs more than the server does: pip install 'gossamer[ops]'")


def is_object_url(text: str) -> bool:
    """Whether a text is an address in an object store."""
    return "://" in text and text.partition("://")[0] in SCHEMES


def open_store(url: str) -> tuple[Any, str]:
    """The store of an address, and the path inside it. Raises ExtraMissing, ValueError."""
    try:
        from obstore.store import from_url
    except ImportError:
        raise ExtraMissing(url.partition("://")[0] + "://") from None
    parts = urlsplit(url)
    path = parts.path.strip("/")
    root = f"{parts.scheme}://{parts.netloc}"
    if parts.scheme in SCHEMES_WITH_ACCOUNT:
        container, _, path = path.partition("/")
        root += "/" + container
    if not parts.netloc:
        raise ValueError(f"{url}: no bucket")
    endpoint = os.environ.get("AWS_ENDPOINT_URL") or os.environ.get("AWS_ENDPOINT") or ""
    is_plain = endpoint.startswith("http://") or parts.scheme == "http"
    if parts.scheme in ("s3", "s3a"):
        from obstore.store import S3Store

        store: Any = S3Store
        settings = {"endpoint": endpoint} if endpoint else {}
        return store.from_url(root, config=settings, client_options={"allow_http": is_plain}), path
    return from_url(root, client_options={"allow_http": is_plain}), path
