// One page of a hash, list, set, sorted set, stream, array or vector set.
import { api, source } from "./api.js";
import { addElement, editElement, editShown, removeElement } from "./changes.js";
import { button, h, segments, table } from "./dom.js";
import { count, plural } from "./format.js";
import { ttlText } from "./freshness.js";
import { entryId, groupTable } from "./groups.js";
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
const FILTERS = { hash: "fields", set: "members", zset: "members", list: "elements" };

function cells({ target, request, positions }, type, { name, values, omitted }) {
  const page = { ...request, position: positions.at(-1) };
  const element = { ...target, type, ...(name.partial ? { name_checksum: name.checksum, page } : { name }) };
  // A field has a name, so its current value is the right one. A position only has the value that was shown.
  const valueView = (column, title) =>
    cellView(values[column], title, { ...element, column, checksum: type === "hash" ? "" : values[column].checksum });
  if (type === "stream") {
    const fields = values.map((_, column) =>
      h(column % 2 ? "span" : "span.quiet", {}, valueView(column, column % 2 ? values[column - 1].text : "Field")),
    );
    return [
      entryId(name.text),
      [h("div.entry-fields", {}, fields), omitted > 0 && h("p.quiet", {}, `${plural(omitted, "more field")}`)],
    ];
  }
  const showVector = () => inspect(name.text, () => api("value/vector", { ...target, name }));
  return [
    type === "vectorset"
      ? button(preview(name), showVector, ".link", { title: "Show the vector" })
      : cellView(name, "Element", { ...element, is_name: true }),
    ...values.map((_, column) => valueView(column, name.text)),
  ];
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

export function collectionView(view, { type, rows, next, length, groups, readAt }) {
  const hasTtls = rows.some((row) => row.ttl_ms),
    { writable } = source();
  const columns = [...COLUMNS[type], hasTtls && ["TTL", ".numeric"], writable && ["", ".narrow"]].filter(Boolean);
  const lines = rows.map((row, at) => [
    ...cells(view, type, row),
    ...(hasTtls ? [row.ttl_ms ? ttlText(row.ttl_ms, readAt) : ""] : []),
    writable && actions(view, type, type === "list" ? { ...row, neighbors: neighborsOf(rows, at) } : row),
  ]);
  const onsubmit = (event) => {
    event.preventDefault();
    view.choice.filter = event.target.elements[0].value;
    view.restart({ search: view.choice.filter });
  };
  const isFiltered = Boolean(view.request.search);
  const summary = isFiltered
    ? `${plural(rows.length, "match", "matches")} on this page${next ? "; the search is not finished" : ""}`
    : `${count(rows.length)} of ${count(length ?? rows.length)}`;
  return [
    groups?.length > 0 && [h("h3", {}, "Consumer groups"), groupTable(view, groups), h("h3", {}, "Entries")],
    h(
      "form.bar",
      { onsubmit },
      type in FILTERS
        ? h("input.mono.grow", {
            type: "search",
            "aria-label": "Filter elements",
            placeholder: `Filter ${FILTERS[type]}`,
            value: view.choice.filter ?? "",
          })
        : null,
      type in ORDERS &&
        !(isFiltered && type === "zset") &&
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
