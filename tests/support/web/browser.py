"""A real browser without a window, for tests of pages: opens a file, clicks as a mouse does, reads what is shown.

Owns the process and the protocol (Chromium's, over two pipes). Must not know any page.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.servers import wait_until

TIMEOUT_S = 60.0
DURING_NAVIGATION = ("target navigated", "context was destroyed", "find default execution context")
# These halve the CPU time of a start and of a page: no services or toolbar, and no new process for each navigation.
WITHOUT_EXTRAS = (
    "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
    "--disable-extensions", "--disable-default-apps", "--disable-breakpad", "--disable-software-rasterizer",
    "--disable-site-isolation-trials",
    "--disable-features=SpareRendererForSitePerProcess,BackForwardCache,RenderDocument,Translate,OptimizationHints,"
    "MediaRouter,WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,WebUIReloadButton,PreloadTopChromeWebUI,"
    "BackgroundResourceFetch,BackgroundScriptResponseProcessor,ScriptStreaming,NetworkServiceDedicatedThread",
)  # fmt: skip
# The shell computes styles and layout, but paints no frames, which would be a third of its CPU time.
SHELL_OPTIONS = ("--single-process", "--incognito", "--disable-threaded-compositing")
# Chromium sends a dialog's `close` event with the next frame.
CLOSE_EVENTS = """{
  const watcher = new MutationObserver(changes => changes.forEach(({target}) => {
    if (target.localName == 'dialog' && !target.open) setTimeout(() => target.dispatchEvent(new Event('close')));
  }));
  watcher.observe(document, {subtree: true, attributeFilter: ['open']});
}"""
# Gives the middle of an element. Until `aim` ends, the page gets no mouse event that misses the element.
AIM = """element => {
  if (!element) return null;
  const aim = window.aim = new AbortController();
  for (const type of ['mousedown', 'mouseup', 'click']) addEventListener(type, event => {
    if (!element.contains(event.target)) event.preventDefault(), event.stopImmediatePropagation();
    else if (type == 'click') aim.abort();
  }, {capture: true, signal: aim.signal});
  element.scrollIntoView({block: 'center'});
  const box = element.getBoundingClientRect();
  return {x: box.x + box.width / 2, y: box.y + box.height / 2};
}"""
HAS_HIT = (
    "(aim => !aim || aim.signal.aborted || (aim.abort(), false))(window.aim)"  # a link may replace the window
)


class BrowserAbsent(Exception):
    """No Chromium is installed; tests skip with its name."""


class Browser:
    """One browser, of which one tab is in use."""

    # Set by conftest.py. Chromium's headless shell has the same engine, and needs half the CPU time.
    prefers_shell = False

    def __init__(self, width: int = 1200, height: int = 900, options: Sequence[str] = ()) -> None:
        shell = shutil.which("chromium-headless-shell") if self.prefers_shell else None
        program = shell or shutil.which("chromium") or shutil.which("chromium-browser")
        if program is None:
            raise BrowserAbsent("chromium")
        self.is_shell = shell is not None
        self.profile = tempfile.mkdtemp(prefix="browser-")
        theirs_in, self.to_browser = os.pipe()
        self.from_browser, theirs_out = os.pipe()
        options = [*options, "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"]
        options += [
            *(SHELL_OPTIONS if shell else ["--headless=new"]),
            *WITHOUT_EXTRAS,
            f"--user-data-dir={self.profile}",
            f"--window-size={width},{height}",
            "--remote-debugging-pipe",
        ]
        # The browser uses descriptors 3 and 4 for its protocol.
        self.process = subprocess.Popen(
            [
                "bash",
                "-c",
                f'exec "$0" "$@" 3<&{theirs_in} 4>&{theirs_out}',
                program,
                *options,
                "about:blank",
            ],
            pass_fds=(theirs_in, theirs_out),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        os.close(theirs_in)
        os.close(theirs_out)
        self.buffer = b""
        self.number = 0
        self.session = ""
        self.messages: list[str] = []  # the page's errors and warnings
        self.logins: set[str] = set()  # the addresses whose password it remembers
        self.open_tab()

    def open_tab(self) -> str:
        self.session = ""
        target: str = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        self.call("Page.enable")
        self.call("Runtime.enable")
        self.call("Log.enable")
        if self.is_shell:
            self.call("Page.addScriptToEvaluateOnNewDocument", source=CLOSE_EVENTS)
        return target

    @contextmanager
    def another_tab(self) -> Iterator[None]:
        """Use a new tab, which is closed at the end of the block."""
        earlier = self.session
        target = self.open_tab()
        try:
            yield
        finally:
            self.session = earlier
            self.call("Target.closeTarget", targetId=target)

    def __enter__(self) -> Browser:
        return self

    def __exit__(self, *_: object) -> None:
        if not self.is_shell:  # its script would not pass the signal on
            self.process.terminate()
        os.close(self.to_browser)  # this ends the shell
        self.process.wait(TIMEOUT_S)
        os.close(self.from_browser)
        shutil.rmtree(self.profile, ignore_errors=True)

    def call(self, method: str, **parameters: object) -> dict[str, Any]:
        """Ask the browser; its answer."""
        self.number += 1
        request: dict[str, object] = {"id": self.number, "method": method, "params": parameters}
        if self.session:
            request["sessionId"] = self.session
        os.write(self.to_browser, json.dumps(request).encode() + b"\0")
        while True:
            message = self.receive()
            if message.get("id") == self.number:
                reason = message.get("error", {}).get("message", "")
                if method == "Runtime.evaluate" and any(each in reason for each in DURING_NAVIGATION):
                    return self.call(method, **parameters)  # in the new document
                assert "error" not in message, message
                result: dict[str, Any] = message["result"]
                return result
            if message.get("method") == "Runtime.exceptionThrown":
                self.messages.append(str(message["params"]["exceptionDetails"]))
            elif message.get("method") == "Log.entryAdded":
                entry = message["params"]["entry"]
                if not entry.get("url", "").endswith("/favicon.ico"):  # the browser asks for it by itself
                    self.messages.append(str(entry["text"]))

    def receive(self) -> dict[str, Any]:
        deadline = time.monotonic() + TIMEOUT_S
        while b"\0" not in self.buffer:
            ready, _, _ = select.select([self.from_browser], [], [], max(deadline - time.monotonic(), 0))
            data = os.read(self.from_browser, 1 << 16) if ready else b""
            assert data, "the browser does not answer"
            self.buffer += data
        line, _, self.buffer = self.buffer.partition(b"\0")
        message: dict[str, Any] = json.loads(line)
        return message

    def open(self, address: str | Path) -> None:
        """Go to a page, and wait until it is there."""
        url = address.resolve().as_uri() if isinstance(address, Path) else address
        self.call("Page.navigate", url=url)
        wait_until(
            lambda: self.read("location.href + document.readyState") == url + "complete",
            TIMEOUT_S,
            f"{url} to load",
            0.02,
        )

    def read(self, expression: str) -> Any:
        """The value of an expression in the page."""
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in result, result
        return result["result"].get("value")

    def wait_for(self, expression: str, timeout_s: float = TIMEOUT_S) -> float:
        """Wait until an expression is true in the page; the seconds that it took."""
        began = time.monotonic()
        wait_until(lambda: self.read(f"!!({expression})"), timeout_s, expression, 0.02)
        return time.monotonic() - began

    def press(self, key: str) -> None:
        """Press a key: Tab, Enter, Escape or an arrow."""
        arrows = {"ArrowLeft": 37, "ArrowUp": 38, "ArrowRight": 39, "ArrowDown": 40}
        code = {"Tab": 9, "Enter": 13, "Escape": 27, **arrows}[key]
        text = {"text": "\r"} if key == "Enter" else {}
        self.call("Input.dispatchKeyEvent", type="keyDown", key=key, windowsVirtualKeyCode=code, **text)
        self.call("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)

    def look_like(self, width: int, height: int, scheme: str) -> None:
        """The size of the window, and `light` or `dark`."""
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=width < 600,
        )
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def click(self, element: str, modifiers: int = 0) -> None:
        """Click the middle of an element that an expression names, once it is on top and stays there for the click."""

        def hits() -> bool:
            if not (place := self.read(f"({AIM})({element})")):
                return False
            button = {"button": "left", "clickCount": 1, "modifiers": modifiers}
            for kind in ("mousePressed", "mouseReleased"):
                self.call("Input.dispatchMouseEvent", type=kind, **place, **button)
            return bool(self.read(HAS_HIT))

        wait_until(hits, TIMEOUT_S, f"a click to hit {element}", 0.02)

    def picture(self, path: Path) -> None:
        """What is shown, as a PNG."""
        import base64

        path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
