// Shows the view of the URL. A view is a function of (main element, abort signal); it may return a function that
// handles later changes of the query, and is otherwise built again.
import { amended, api, database, go, link, parameter, sleep, source, state, viewOf } from "./api.js";
import { channelsView } from "./channels.js";
import { consoleView } from "./console.js";
import { empty, fill, h, notice, refill, segments } from "./dom.js";
import { badge, plural, time } from "./format.js";
import { showWaits } from "./freshness.js";
import { keysView } from "./keys.js";
import { memoryView } from "./memory.js";
import { recoveryView } from "./recovery.js";

const VIEWS = {
  keys: keysView,
  memory: memoryView,
  console: consoleView,
  channels: channelsView,
  recovery: recoveryView,
};
const TOPOLOGIES = { cluster: "cluster", sentinel: "Sentinel deployment", replication: "with replicas" };
const main = document.getElementById("view");
let shown = {};

// The database that a link to `view` takes along. The console always has one, which must not narrow the other views.
function carriedDatabase(name, view) {
  if (view === "console") return parameter("keydb") ?? (parameter("db") && database());
  return name === "console" || ["channels", "servers"].includes(view) ? null : parameter("db");
}

function drawLinks(name) {
  for (const anchor of document.querySelectorAll("#views a")) {
    const view = viewOf(anchor);
    anchor.href = link(view, {
      db: carriedDatabase(name, view),
      ...(["keys", "memory", "console"].includes(view) ? {} : { source: null }),
    });
    if (view === name) anchor.setAttribute("aria-current", "page");
    else anchor.removeAttribute("aria-current");
  }
}

function drawHeader(name) {
  const current = source();
  const topology = current.shards ? `cluster of ${plural(current.shards, "shard")}` : TOPOLOGIES[current.topology];
  const details =
    current.kind === "live"
      ? [current.server, current.group ? `${TOPOLOGIES.sentinel} ${current.group}` : topology]
          .filter(Boolean)
          .join(", ")
      : current.frozen_ms > 0 && `as of ${time(current.frozen_ms)}`;
  refill(
    document.getElementById("source"),
    h("strong", { title: current.name }, current.name.replace(/^.*\/(?=[^/]+\/?$)/, "")),
    h("span.quiet", {}, details),
    current.writable ? badge("Changes allowed", 35) : badge("Read-only"),
    state.overview.backup &&
      ["keys", "memory", "console"].includes(name) &&
      segments(
        "Data set",
        [
          ["", "Live"],
          ["backup", "Backup"],
        ],
        parameter("source") ?? "",
        (each) => go(amended({ source: each })),
      ),
  );
}

// Waits until a file or a backup is loaded. Returns whether it is.
async function loaded(which, signal) {
  while (!signal.aborted && state.overview[which]?.ready === false) {
    const { name, error, loaded_keys: keys, loaded_share: share } = state.overview[which];
    fill(
      main,
      h("h1.visually-hidden", {}, "Loading"),
      error
        ? notice(error, "error")
        : empty(
            `Loading ${name}`,
            h("progress", { "aria-label": "Loading", value: share }),
            `${plural(keys, "key")} so far`,
          ),
    );
    if (error) return false;
    await sleep(200);
    state.overview = await api("overview");
  }
  return !signal.aborted;
}

function closeDialogs() {
  for (const open of document.querySelectorAll("dialog")) open.close();
}

async function show() {
  const name = Object.hasOwn(VIEWS, viewOf(location)) ? viewOf(location) : "keys";
  const identity = `${name} ${parameter("source")}`;
  const title = name[0].toUpperCase() + name.slice(1);
  document.title = [parameter("key"), title, "gossamer browse"].filter(Boolean).join(" - ");
  drawLinks(name); // at once, because they can be clicked while the view loads
  if (shown.identity === identity && shown.update) return shown.update();
  shown.controller?.abort();
  closeDialogs();
  const own = (shown = { identity, controller: new AbortController() });
  main.className = "";
  try {
    state.overview ??= await api("overview");
    if (own.controller.signal.aborted) return;
    drawHeader(name);
    const usesBackup = name === "recovery" || source() === state.overview.backup;
    if (!(await loaded(usesBackup ? "backup" : "main", own.controller.signal))) return;
    drawHeader(name);
    fill(main, h("h1.visually-hidden", {}, title));
    own.update = VIEWS[name](main, own.controller.signal);
  } catch (error) {
    if (!own.controller.signal.aborted) fill(main, notice(error.message, "error"));
  }
}

state.navigate = (address) => {
  if (address !== viewOf(location) + location.search) history.pushState(null, "", address);
  show();
};
addEventListener("popstate", () => {
  closeDialogs(); // they belong to what was shown before
  show();
});
addEventListener("click", (event) => {
  const anchor = event.target.closest("a[href]");
  if (!anchor || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (!Object.hasOwn(VIEWS, viewOf(anchor))) return;
  event.preventDefault();
  go(viewOf(anchor) + anchor.search);
});
addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, textarea, select, dialog"))
    return;
  event.preventDefault();
  main.querySelector(".search")?.focus();
});
showWaits(document.getElementById("waiting"));
show();
