"""The few requests that pods send to the Kubernetes API, with the token of their service account.

The official Kubernetes client library would take more memory than the rest of the pod's main process.
"""

from __future__ import annotations

import http.client
import json
import os
import ssl
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from gossamer.ops.common.suppress import SuppressIf

ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S: Final = 5.0


class ApiError(Exception):
    """A request has failed. `status` is the HTTP status, or 0 if there was no reply."""

    def __init__(self, text: str, status: int = 0) -> None:
        super().__init__(f"Kubernetes API: {text}")
        self.status = status


@dataclass(frozen=True)
class Endpoint:
    """A pod of a Service. The node and the zone may be empty."""

    ip: str
    node: str
    zone: str


class Api:
    """The objects of the pod's own namespace."""

    def request(self, method: str, group: str, path: str, body: object = None) -> Any:
        """Send a request. A list body is sent as a JSON patch, any other as a merge patch. Raises ApiError."""
        try:
            host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
            headers = {
                "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
                "Content-Type": f"application/{'json' if isinstance(body, list) else 'merge'}-patch+json",
            }
            url = f"/{group}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{path}"
            context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the CAs of older clusters do not pass it
            connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=context)
            with closing(connection):
                connection.request(method, url, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                document = json.loads(response.read())
        except KeyError as error:
            raise ApiError(f"{error} is not set") from None
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise ApiError(f"{method} {path}: {error}") from None
        if response.status >= 300:
            raise ApiError(f"{method} {path}: {document.get('message')}", response.status)
        return document

    def label(self, pod: str, key: str) -> str:
        """The value of a pod's label; empty if the pod or the label does not exist."""
        with SuppressIf(ApiError, lambda error: error.status == 404):
            metadata = self.request("GET", "api/v1", f"pods/{pod}")["metadata"]
            return str(metadata.get("labels", {}).get(key, ""))
        return ""

    def set_label(self, pod: str, key: str, value: str) -> None:
        """Set a pod's label. An empty value removes it."""
        self.request("PATCH", "api/v1", f"pods/{pod}", {"metadata": {"labels": {key: value or None}}})

    def endpoints(self, service: str) -> list[Endpoint]:
        """A Service's pods, ready or not."""
        path = f"endpointslices?labelSelector=kubernetes.io/service-name%3D{service}"
        slices = self.request("GET", "apis/discovery.k8s.io/v1", path)["items"]
        return [
            Endpoint(endpoint["addresses"][0], endpoint.get("nodeName") or "", endpoint.get("zone") or "")
            for each in slices
            for endpoint in each.get("endpoints") or []
        ]

    def replicas(self, statefulset: str) -> int:
        scale = self.request("GET", "apis/apps/v1", f"statefulsets/{statefulset}/scale")
        return int(scale["spec"].get("replicas", 0))

    def scale(self, statefulset: str, before: int, after: int) -> None:
        """Set the number of pods to `after`. Fails if it is no longer `before`."""
        patch = [{"op": "add", "path": "/spec/replicas", "value": after}]
        if before:
            patch.insert(0, {"op": "test", "path": "/spec/replicas", "value": before})
        self.request("PATCH", "apis/apps/v1", f"statefulsets/{statefulset}/scale", patch)
