"""Stand-ins for Azure Blob Storage and Google Cloud Storage, on loopback, each with one container named backups.

Each yields the tools' environment. It always has credentials, so that the library asks no metadata service.
"""

import base64
import hmac
import json
import shutil
import subprocess
import sys
import urllib.request
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import urlencode

from campaigns.not_run import not_run
from support.servers import free_port, wait_until
from support.tools.object_store import START_TIMEOUT_S, answers

AZURITE = "azurite@3.35.0"
INSTALLED = Path(__file__).resolve().parents[3] / "build" / "azurite"
ACCOUNT, CONTAINER = "tests", "backups"
ACCOUNT_KEY = base64.b64encode(b"not a secret").decode()
SAS_VERSION = "2019-12-12"


@contextmanager
def listening(command, port, directory, environment=None):
    log = directory / f"{port}.log"
    with log.open("wb") as output:
        process = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=output)

    def is_ready():
        assert process.poll() is None, log.read_text(errors="replace")[-4000:]
        return answers(port)

    try:
        wait_until(is_ready, START_TIMEOUT_S, "the object store", 0.1)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


def put(url):
    urllib.request.urlopen(urllib.request.Request(url, method="PUT")).close()


# -- Azure --------------------------------------------------------------------------------------------------


def install_azurite():
    stamp = INSTALLED / "packages"
    if not stamp.exists() or stamp.read_text() != AZURITE:
        if shutil.which("npm") is None:
            not_run("Azurite needs node and npm")
        print(f"installing {AZURITE} into {INSTALLED}", flush=True)
        subprocess.run(
            ["npm", "install", "--silent", "--ignore-scripts", "--prefix", INSTALLED, AZURITE], check=True
        )
        stamp.write_text(AZURITE)
    return INSTALLED / "node_modules" / ".bin" / "azurite-blob"


def signed_query(signed_fields, **query):
    digest = hmac.digest(base64.b64decode(ACCOUNT_KEY), "\n".join(signed_fields).encode(), "sha256")
    return urlencode({**query, "sv": SAS_VERSION, "sig": base64.b64encode(digest)})


def tomorrow():
    return (datetime.now(UTC) + timedelta(days=1)).strftime("%Y-%m-%dT%H:%M:%SZ")


def account_sas():
    """It may create containers."""
    expiry = tomorrow()
    fields = [ACCOUNT, "wc", "b", "c", "", expiry, "", "", SAS_VERSION, ""]
    return signed_query(fields, sp="wc", ss="b", srt="c", se=expiry)


def container_sas():
    expiry = tomorrow()
    fields = ["racwdl", "", expiry, f"/blob/{ACCOUNT}/{CONTAINER}", "", "", "", SAS_VERSION, "c", *[""] * 6]
    return signed_query(fields, sp="racwdl", se=expiry, sr="c")


@contextmanager
def azurite(directory):
    """Microsoft's emulator, which checks signatures."""
    program, port = install_azurite(), free_port()
    command = [shutil.which("node"), program, "--blobHost", "127.0.0.1", "--blobPort", str(port)]
    command += ["--silent", "--disableTelemetry", "--skipApiVersionCheck"]
    with listening(command, port, directory, {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}) as endpoint:
        put(f"{endpoint}/{ACCOUNT}/{CONTAINER}?restype=container&{account_sas()}")
        yield {"AZURE_STORAGE_ENDPOINT": f"{endpoint}/{ACCOUNT}", "AZURE_STORAGE_ACCOUNT_KEY": ACCOUNT_KEY}


# -- Google -------------------------------------------------------------------------------------------------


@contextmanager
def google_imitation(directory):
    """Google's XML API is nearly S3's, so moto answers it. That checks neither the login nor Google's own rules."""
    port, key_file = free_port(), directory / "service-account.json"
    with listening([sys.executable, "-m", __name__, str(port)], port, directory) as endpoint:
        put(f"{endpoint}/{CONTAINER}")
        key = dict.fromkeys(("client_email", "private_key", "private_key_id"), "")
        key_file.write_text(json.dumps({**key, "gcs_base_url": endpoint, "disable_oauth": True}))
        yield {"GOOGLE_SERVICE_ACCOUNT": str(key_file), "GOOGLE_ALLOW_HTTP": "true"}


def serve_google(port):
    from moto.moto_server.werkzeug_app import create_backend_app
    from werkzeug.serving import run_simple

    s3 = create_backend_app("s3")

    def translate(environ, start_response):
        environ["HTTP_AUTHORIZATION"] = (
            "AWS4-HMAC-SHA256 Credential=tests/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0"
        )
        if environ.get("HTTP_X_GOOG_IF_GENERATION_MATCH") == "0":
            environ["HTTP_IF_NONE_MATCH"] = "*"
        return s3(environ, start_response)

    run_simple("127.0.0.1", port, translate, threaded=True)


if __name__ == "__main__":
    serve_google(int(sys.argv[1]))
