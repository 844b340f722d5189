// The pane of one key: its properties, its actions, and one page of its value.
import { amended, api, go, link, poller, source, state } from "./api.js";
import { deleteKey, editElement, renameKey, setTtl } from "./changes.js";
import { chart } from "./chart.js";
import { collectionView } from "./collections.js";
import { button, empty, fill, h, notice, properties, refill, table, toast } from "./dom.js";
import { count, keyText, plural, size, time, typeBadge } from "./format.js";
import { age, autoRefresh, ttlText } from "./freshness.js";
import { globLiteral } from "./pattern.js";
import { transferButtons } from "./transfer.js";
import { bytesView, decodedView, fileName } from "./viewer.js";

const EDITABLE_BYTES = 1 << 20;

const UNKNOWN = { type: "none" };

// What the body of the pane depends on.
const contentOf = (value) =>
  JSON.stringify({ ...value, ttl_ms: null, memory_bytes: null, version: null, readAt: null });

// `target` is {key, db}. `onChange` is called after the key was changed.
export function showValue(pane, target, signal, onChange) {
  const part = (classes) => h(`div${classes}`, { tabindex: -1 });
  const parts = { head: part(".stack"), actions: part(".bar"), age: h("span.quiet"), body: part(".stack") };
  const errors = h("div.problem");
  let shownContent,
    isTyping = false,
    isRefresh = false;
  function drawHead(value) {
    refill(parts.head, head(view, value));
    refill(parts.actions, actions(view, value));
    fill(parts.age, value.readAt && ["Read ", age(value.readAt)]);
  }
  const read = poller(
    signal,
    async (own) => {
      const answer = await api("value", { ...target, ...view.request, position: view.positions.at(-1) }, own);
      const value = { ...answer, readAt: Date.now() },
        content = contentOf(value);
      if (isRefresh && isTyping) return;
      drawHead(value);
      fill(errors);
      // An unchanged body stays, and with it the user's selection of text.
      if (!isRefresh || content !== shownContent) refill(parts.body, body(view, value));
      [shownContent, isTyping] = [content, false];
      pane.dataset.key = target.key;
    },
    (error) => {
      fill(errors, notice(error.message, "error"));
      if (isRefresh) return;
      Object.assign(view, { request: {}, positions: [""] }); // so that Reload starts from a valid page
      shownContent = null;
      drawHead(UNKNOWN);
      fill(parts.body);
    },
  );
  let loading;
  // Reads the same page again. A read that needed a confirmation may block the server, so only Reload repeats it.
  async function refresh() {
    await loading;
    if (view.request.confirmed || isTyping) return;
    isRefresh = true;
    await read();
  }
  const view = {
    target,
    signal,
    request: {},
    positions: [""],
    choice: {},
    load() {
      isRefresh = false;
      loading = read();
    },
    changed() {
      onChange();
      view.load();
    },
    // Goes to the first page of another order, filter or path.
    restart(request) {
      Object.assign(view.request, request);
      view.positions = [""];
      view.choice.tree = {};
      view.load();
    },
    pager(next, text, [back, forward] = ["Previous", "Next"]) {
      const isPaged = next || view.positions.length > 1;
      return h(
        "div.bar",
        {},
        h("span.quiet.grow", {}, text),
        isPaged && [
          button(
            back,
            () => {
              view.positions.pop();
              view.load();
            },
            "",
            { disabled: view.positions.length < 2 },
          ),
          button(
            forward,
            () => {
              view.positions.push(next);
              view.load();
            },
            "",
            { disabled: !next },
          ),
        ],
      );
    },
    onChange,
  };
  parts.body.addEventListener("input", () => {
    isTyping = true;
  });
  parts.body.addEventListener("focusout", () => {
    isTyping = false;
  });
  const freshness = h(
    "div.bar.reload",
    {},
    button("Reload", () => view.load(), ".small"),
    !source().frozen_ms && [autoRefresh("Auto-refresh of the value", signal, refresh), parts.age],
  );
  // The previous key's buttons must not stay usable while this one loads.
  delete pane.dataset.key;
  drawHead(UNKNOWN);
  fill(
    pane,
    h("div.stack", {}, h("div.stack.value-head", {}, parts.head, parts.actions, freshness), errors, parts.body),
  );
  pane.scrollTop = 0;
  view.load();
}

function head({ target }, value) {
  const exists = value.type !== "none";
  const length =
    value.length === null || !exists
      ? null
      : value.type === "string"
        ? ["Length", plural(value.length, "byte")]
        : ["Elements", count(value.length)];
  return [
    h(
      "div.bar.title",
      {},
      h("a.button.back", { href: amended({ key: null, keydb: null }) }, "‹ Keys"),
      exists && typeBadge(value.type),
      h("h2.key-name.grow", {}, keyText(target.key)),
    ),
    exists &&
      properties([
        ["TTL", value.ttl_ms === null ? "none" : ttlText(value.ttl_ms, value.readAt, 3)],
        length,
        ["Memory", size(value.memory_bytes)],
        source().kind === "live" && ["Encoding", value.encoding],
        ["Database", String(target.db)],
        ["Node", value.node],
      ]),
  ];
}

function actions(view, value) {
  const { target } = view,
    exists = value.type !== "none";
  const copy = () =>
    navigator.clipboard.writeText(target.key).then(
      () => toast("The name was copied."),
      (error) => toast(error.message),
    );
  const comparison = link("recovery", {
    match: globLiteral(target.key),
    db: target.db,
    key: target.key,
    keydb: target.db,
  });
  const leave = (key) => {
    view.onChange();
    if (!view.signal.aborted) go(amended({ key, keydb: key === null ? null : target.db }));
  };
  return [
    navigator.clipboard && button("Copy name", copy),
    value.type === "string" &&
      h("a.button", { href: link("download", target), download: fileName(target.key) }, "Download"),
    exists && transferButtons(target, value.type, view.onChange),
    state.overview.backup &&
      h("a.button", { href: comparison, title: "Compare the backup with the live system" }, "Compare"),
    exists &&
      source().writable && [
        button("Set TTL", () => setTtl(target, value, view.changed)),
        button("Rename", () => renameKey(target, value, leave)),
        button("Delete", () => deleteKey(target, value, () => leave(null)), ".danger"),
      ],
  ];
}

function body(view, value) {
  if (value.type === "none")
    return empty("This key does not exist", "It may have expired, or been deleted or renamed.");
  const details = value.properties && properties(value.properties);
  if (value.confirm)
    return [
      details,
      notice(
        value.confirm,
        "warning",
        button("Load anyway", () => view.restart({ confirmed: true }), ".small"),
      ),
    ];
  if (value.type === "string") return [details, stringView(view, value)];
  if (value.rows) return [details, collectionView(view, value)];
  if (value.path) return jsonView(view, value);
  if (value.samples) return seriesView(view, value, details);
  if (value.table)
    return [
      details,
      table(
        "Contents",
        value.table[0].map((title) => [title, ".data"]),
        value.table.slice(1),
      ),
    ];
  return details ?? h("p.quiet", {}, "This type has no contents that can be listed. Query it in the console.");
}

function stringView(view, value) {
  const end = value.offset + value.hex.length / 2;
  const jump = (event) => {
    event.preventDefault();
    view.positions.push(event.target.elements[0].value);
    view.load();
  };
  const rawFooter =
    (value.next || value.offset > 0) &&
    h(
      "form.bar.byte-range",
      { onsubmit: jump },
      h("input", {
        type: "number",
        min: 0,
        max: value.length - 1,
        required: true,
        "aria-label": "Go to byte",
        placeholder: "Go to byte",
      }),
      h(
        "div.grow",
        {},
        view.pager(value.next, `Bytes ${count(value.offset)} to ${count(end)} of ${count(value.length)}`),
      ),
    );
  const tools =
    source().writable &&
    value.length <= EDITABLE_BYTES &&
    button("Edit", () => editElement(view, "string", { name: null }));
  return bytesView(value, view.choice, { tools, rawFooter });
}

function jsonView(view, value) {
  const onsubmit = (event) => {
    event.preventDefault();
    view.restart({ path: event.target.elements[0].value || "$" });
  };
  // A path that selects by index or by search may lead to another element by now.
  const selects = /\[\s*[^"'\s]|\*|\.\./.test(value.path);
  const shown = { name: { text: value.path }, version: selects ? value.path_version : undefined };
  view.choice.tree ??= {};
  const open = (path) => () => view.restart({ path });
  return [
    h(
      "form.bar",
      { onsubmit },
      h("input.mono.grow", { "aria-label": "JSON path", value: value.path, spellcheck: "false" }),
      value.path !== "$" && button("Root", open("$")),
      source().writable && value.decoded && button("Edit", () => editElement(view, value.type, shown)),
    ),
    value.decoded
      ? decodedView(value.decoded, view.choice.tree)
      : [
          table(
            "Children",
            [["Member", ".data"]],
            value.children.map(({ name, path }) => [button(name, open(path), ".link")]),
          ),
          view.pager(value.next, `${count(value.child_count)} in all. This value is too large to show at once.`),
        ],
  ];
}

function seriesView(view, value, details) {
  const rows = value.samples.map(([at, sample]) => [time(at), at, sample]).reverse();
  const ontoggle = (event) => {
    view.choice.showsSamples = event.target.open;
  };
  return [
    chart(value.samples),
    view.pager(value.next, plural(rows.length, "sample"), ["Newer", "Older"]),
    details,
    h(
      "details",
      { open: view.choice.showsSamples, ontoggle },
      h("summary", {}, "Samples"),
      table("Samples", [["Time"], ["Timestamp", ".data"], ["Value", ".data"]], rows),
    ),
  ];
}
