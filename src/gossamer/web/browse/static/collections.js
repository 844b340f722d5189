// One page of a hash, list, set, sorted set, stream, array or vector set; the groups of a stream.
import { api, source } from "./api.js";
import { addElement, editElement, editShown, removeElement } from "./changes.js";
import { button, dialog, fill, h, notice, refill, segments, table } from "./dom.js";
import { count, duration, plural, time } from "./format.js";
import { patternOf } from "./pattern.js";
import { cellView, inspect, preview } from "./viewer.js";

const COLUMNS = {
  hash: [
    ["Field", ".data"],
    ["Value", ".data"],
  ],
  list: [
    ["Index", ".narrow"],
    ["Element", ".data"],
  ],
  array: [
    ["Index", ".narrow"],
    ["Element", ".data"],
  ],
  set: [["Member", ".data"]],
  zset: [
    ["Member", ".data"],
    ["Score", ".numeric"],
  ],
  stream: [
    ["Entry", ".narrow"],
    ["Fields", ".data"],
  ],
  vectorset: [
    ["Element", ".data"],
    ["Attributes", ".data"],
  ],
};
const ORDERS = {
  list: ["From the head", "From the tail"],
  zset: ["Lowest first", "Highest first"],
  stream: ["Oldest first", "Newest first"],
};
const READ_ALONE = ["hash", "list", "array"];

function cells({ target }, type, { name, values, omitted }) {
  if (type === "stream") {
    const fields = values.map((cell, index) =>
      h(index % 2 ? "span" : "span.quiet", {}, index % 2 ? cellView(cell, values[index - 1].text) : preview(cell)),
    );
    return [
      [h("div.mono", {}, name.text), h("div.quiet", {}, time(name.text.split("-")[0]))],
      [h("div.entry-fields", {}, fields), omitted > 0 && h("p.quiet", {}, `${plural(omitted, "more field")}`)],
    ];
  }
  if (type === "vectorset") {
    return [
      button(preview(name), () => inspect(name.text, () => api("value/vector", { ...target, name })), ".link", {
        title: "Show the vector",
      }),
      cellView(values[0], name.text),
    ];
  }
  const load = READ_ALONE.includes(type)
    ? (confirmed) => api("value/element", { ...target, type, name, confirmed })
    : undefined;
  return [cellView(name, "Element"), ...values.map((cell) => cellView(cell, name.text, load))];
}

// The versions beside a list's row. They tell it from an equal element that has moved to its index.
const neighborsOf = (rows, at) =>
  Object.fromEntries([rows[at - 1], rows[at + 1]].filter(Boolean).map((row) => [row.name.text, row.version]));

function actions(view, type, row) {
  const label = (verb) => ({ "aria-label": `${verb} ${row.name.text.slice(0, 100)}` });
  const shown = type === "hash" ? { name: row.name } : row; // a field has a name; an index only has its value
  const edit = READ_ALONE.includes(type)
    ? () => editElement(view, type, shown)
    : () => editShown(view.target, type, row, view.changed);
  return [
    !["stream", "vectorset"].includes(type) && button("Edit", edit, ".small", label("Edit")),
    button("Remove", () => removeElement(view.target, type, row, view.changed), ".small.danger", label("Remove")),
  ];
}

export function collectionView(view, { type, rows, next, length, groups }) {
  const hasTtls = rows.some((row) => row.ttl_ms),
    { writable } = source();
  const columns = [...COLUMNS[type], hasTtls && ["TTL", ".numeric"], writable && ["", ".narrow"]].filter(Boolean);
  const lines = rows.map((row, at) => [
    ...cells(view, type, row),
    ...(hasTtls ? [row.ttl_ms ? duration(row.ttl_ms) : ""] : []),
    writable && actions(view, type, type === "list" ? { ...row, neighbors: neighborsOf(rows, at) } : row),
  ]);
  const onsubmit = (event) => {
    event.preventDefault();
    view.choice.filter = event.target.elements[0].value;
    view.restart({ pattern: patternOf(view.choice.filter) });
  };
  const isFiltered = Boolean(view.request.pattern);
  const summary = isFiltered
    ? `${plural(rows.length, "match", "matches")} on this page${next ? "; the search is not finished" : ""}`
    : `${count(rows.length)} of ${count(length ?? rows.length)}`;
  return [
    groups?.length > 0 && [h("h3", {}, "Consumer groups"), groupTable(view.target, groups), h("h3", {}, "Entries")],
    h(
      "form.bar",
      { onsubmit },
      ["hash", "set", "zset"].includes(type)
        ? h("input.mono.grow", {
            type: "search",
            "aria-label": "Filter elements",
            placeholder: `Filter ${type === "hash" ? "fields" : "members"}`,
            value: view.choice.filter ?? "",
          })
        : null,
      type in ORDERS &&
        !isFiltered &&
        segments(
          "Order",
          ORDERS[type].map((text, index) => [index > 0, text]),
          view.request.descending ?? false,
          (descending) => view.restart({ descending }),
        ),
      writable &&
        !["array", "vectorset"].includes(type) &&
        button("Add", () => addElement(view.target, type, view.changed)),
      h("div.trailing", {}, view.pager(next, summary)),
    ),
    table("Elements", columns, lines),
  ];
}

function groupTable(target, groups) {
  const columns = [
    ["Group", ".data"],
    ["Consumers", ".numeric"],
    ["Pending", ".numeric"],
    ["Lag", ".numeric"],
    ["Last delivered", ".numeric"],
  ];
  return table(
    "Consumer groups",
    columns,
    groups.map((group) => [
      button(group.name || "(empty name)", () => showGroup(target, group.name), ".link.accent", {
        title: "Show consumers and pending entries",
      }),
      group.consumers,
      group.pending,
      group.lag || "unknown",
      group["last-delivered-id"],
    ]),
  );
}

function showGroup(target, group) {
  const body = h("div.stack");
  const show = async (position) => {
    try {
      const found = await api("value/group", { ...target, group, position });
      refill(
        body,
        h("h3", {}, plural(found.consumer_count, "consumer")),
        table(
          "Consumers",
          [
            ["Consumer", ".data"],
            ["Pending", ".numeric"],
            ["Idle", ".numeric"],
          ],
          found.consumers.map((each) => [each.name, each.pending, duration(Number(each.idle))]),
        ),
        h("h3", {}, "Pending entries"),
        table(
          "Pending entries",
          [
            ["Entry", ".data"],
            ["Consumer", ".data"],
            ["Idle", ".numeric"],
            ["Deliveries", ".numeric"],
          ],
          found.pending.map(([id, consumer, idle, deliveries]) => [id, consumer, duration(Number(idle)), deliveries]),
        ),
        h(
          "div.bar",
          {},
          position && button("First", () => show("")),
          found.next && button("Next", () => show(found.next)),
        ),
      );
    } catch (error) {
      fill(body, notice(error.message, "error"));
    }
  };
  dialog(`Group ${group}`, body);
  show("");
}
