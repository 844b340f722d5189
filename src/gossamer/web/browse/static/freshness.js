// Shows how old a reading is: ages, TTL countdowns, the wait for an answer, and optional auto-refresh.
import { source, waitingSince } from "./api.js";
import { h, select } from "./dom.js";
import { duration } from "./format.js";

const TICK_MS = 1000;
const LONG_WAIT_MS = 2000;
const INTERVALS = [
  ["0", "No auto-refresh"],
  ["2", "Refresh every 2s"],
  ["10", "Refresh every 10s"],
  ["60", "Refresh every 1m"],
];
const texts = new WeakMap();

// An element whose text is computed again every second.
function ticking(text) {
  const element = h("span.ticking", {}, text());
  texts.set(element, text);
  return element;
}

setInterval(() => {
  for (const element of document.querySelectorAll(".ticking")) element.textContent = texts.get(element)();
}, TICK_MS);

// "just now" or "5s ago". `readAt` is a result of Date.now().
export const age = (readAt) =>
  ticking(() => (Date.now() - readAt < 2 * TICK_MS ? "just now" : `${duration(Date.now() - readAt, 1)} ago`));

// What remains of a TTL that was `ttlMs` at `readAt`, and then "expired".
const countdown = (ttlMs, readAt, parts) =>
  ticking(() => {
    const left = ttlMs - (Date.now() - readAt);
    return left > 0 ? duration(Math.max(left, 1000), parts) : "expired";
  });

// A TTL that was received at `readAt`. The clock of a file or a backup does not run.
export const ttlText = (ttlMs, readAt, parts = 2) =>
  ttlMs === null ? "" : source().frozen_ms ? duration(ttlMs, parts) : countdown(ttlMs, readAt, parts);

// Shows in a popover, which also covers dialogs, for how long the oldest request has been unanswered.
export function showWaits(popover) {
  setInterval(() => {
    const waitedMs = performance.now() - (waitingSince() ?? Infinity);
    const isLong = waitedMs >= LONG_WAIT_MS;
    if (isLong) popover.querySelector("time").textContent = duration(waitedMs);
    popover.togglePopover(isLong);
  }, TICK_MS / 4);
}

// A control that awaits `refresh` at the chosen interval, until `signal` aborts; `refresh` shows its own errors.
// It pauses while the tab is hidden or a dialog is open. The tab remembers the choice under `label`.
export function autoRefresh(label, signal, refresh) {
  let timer;
  const schedule = () => {
    clearTimeout(timer);
    if (signal.aborted || control.value === "0") return;
    timer = setTimeout(async () => {
      if (!document.hidden && !document.querySelector("dialog[open]")) await refresh();
      schedule();
    }, control.value * 1000);
  };
  const control = select(label, INTERVALS, sessionStorage.getItem(label) ?? "0", (value) => {
    sessionStorage.setItem(label, value);
    schedule();
  });
  signal.addEventListener("abort", () => clearTimeout(timer));
  schedule();
  return control;
}
