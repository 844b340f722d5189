// Shows bytes as a decoded tree, as text or as hex.
import { api } from "./api.js";
import { button, dialog, fill, h, notice, properties, segments } from "./dom.js";
import { count, plural, size } from "./format.js";

const CHILDREN = 200,
  OPEN_ROWS = 150,
  STRING_CHARACTERS = 2000,
  PREVIEW_CHARACTERS = 200;

// A node is [kind, content, label]. Children are built when their parent opens, a few hundred at a time.
function treeNode([kind, content, label], name, budget) {
  const title = name !== null && h("span", {}, `${name.slice(0, STRING_CHARACTERS)}: `);
  if (kind !== "object" && kind !== "array") {
    const text = kind === "string" ? JSON.stringify(content) : kind === "bytes" ? `b"${content}"` : content;
    const value = h(`span.is-${kind}`, {}, text.slice(0, STRING_CHARACTERS));
    if (text.length > STRING_CHARACTERS)
      value.append(
        " ",
        button(`Show all ${count(text.length)} characters`, () => fill(value, text), ".link"),
      );
    return h("div", {}, title, value);
  }
  const summary = [
    title,
    label && h("span.is-symbol", {}, `${label} `),
    h("span.quiet", {}, kind === "array" ? `[${content.length || ""}]` : `{${content.length || ""}}`),
  ];
  if (!content.length) return h("div", {}, summary);
  const children = h("div.children");
  const append = (start, rows) => {
    const end = Math.min(start + CHILDREN, content.length);
    rows.left -= end - start;
    children.append(
      ...content
        .slice(start, end)
        .map((each, index) =>
          kind === "array" ? treeNode(each, String(start + index), rows) : treeNode(each[1], each[0], rows),
        ),
    );
    if (end === content.length) return;
    children.append(
      button(
        `Show more (${count(content.length - end)} left)`,
        (event) => {
          event.target.remove();
          append(end, { left: 0 });
        },
        ".link",
      ),
    );
  };
  const isOpen = name === null || content.length <= budget.left;
  if (isOpen) append(0, budget);
  return h(
    "details",
    { open: isOpen, ontoggle: () => children.firstChild || append(0, { left: 0 }) },
    h("summary", {}, summary),
    children,
  );
}

function hexDump(hex, offset) {
  const width = innerWidth < 800 ? 8 : 16,
    bytes = hex.match(/../g) ?? [],
    lines = [];
  for (let start = 0; start < bytes.length; start += width) {
    const part = bytes.slice(start, start + width);
    const text = part
      .map((each) => parseInt(each, 16))
      .map((code) => (code >= 32 && code < 127 ? String.fromCharCode(code) : "."));
    lines.push(
      `${(offset + start).toString(16).padStart(8, "0")}  ${part.join(" ").padEnd(3 * width)} ${text.join("")}`,
    );
  }
  return h("pre.bytes.hex", { tabindex: 0, role: "group", "aria-label": "Hex dump" }, lines.join("\n"));
}

const textBlock = (cell) => h("pre.bytes", {}, cell.text || h("span.quiet", {}, "(empty)"));

export const decodedView = ({ notes, tree, cell }) => [
  notes.map((note) => h("p.quiet", {}, note)),
  tree ? h("div.tree", {}, treeNode(tree, null, { left: OPEN_ROWS })) : textBlock(cell),
  cell?.partial && h("p.quiet", {}, `The first part of ${size(cell.size)}.`),
];

// `page` has the bytes as `cell` and `hex`, and perhaps `decoded`. `choice.format` keeps the format between pages.
// `rawFooter` goes below the text and the hex dump.
export function bytesView(page, choice = {}, { tools = [], rawFooter = null } = {}) {
  const formats = {
    ...(page.decoded && { decoded: [page.decoded.formats.join(" › ") || "Decoded", () => decodedView(page.decoded)] }),
    text: [
      "Text",
      () => [
        page.cell.escaped && h("p.quiet", {}, "Bytes that are not text are shown as \\xNN."),
        textBlock(page.cell),
        rawFooter,
      ],
    ],
    hex: ["Hex", () => [hexDump(page.hex, page.offset), rawFooter]],
  };
  const isBinary = page.cell.escaped && page.cell.text.length > page.hex.length * 0.75;
  const first =
    choice.format in formats ? choice.format : page.decoded?.formats.length ? "decoded" : isBinary ? "hex" : "text";
  const body = h("div.stack", {}, formats[first][1]());
  const options = Object.entries(formats).map(([name, [title]]) => [name, title]);
  return h(
    "div.stack",
    {},
    h(
      "div.bar",
      {},
      segments("Format", options, first, (name) => {
        choice.format = name;
        fill(body, formats[name][1]());
      }),
      h("span.grow"),
      tools,
    ),
    body,
  );
}

// Shows what `load(confirmed)` returns in a dialog.
export function inspect(title, load) {
  const body = h("div.stack", {}, h("p.quiet", {}, "Loading…"));
  const show = async (confirmed) => {
    try {
      const page = await load(confirmed);
      const rawFooter = page.next && h("p.quiet", {}, `The first ${size(Number(page.next))} of ${size(page.size)}.`);
      fill(
        body,
        page.vector
          ? [h("p.quiet", {}, plural(page.vector.length, "dimension")), h("pre.bytes", {}, page.vector.join(", "))]
          : [page.properties && properties(page.properties), bytesView(page, {}, { rawFooter })],
      );
    } catch (error) {
      fill(
        body,
        error.needsConfirmation
          ? notice(
              error.message,
              "warning",
              button("Load anyway", () => show(true), ".small"),
            )
          : notice(error.message, "error"),
      );
    }
  };
  dialog(title.slice(0, PREVIEW_CHARACTERS), body);
  show(false);
}

export function preview(cell) {
  if (!cell.text) return h("span.quiet", {}, cell.size ? `(${size(cell.size)}, not loaded)` : "(empty)");
  const isCut = cell.partial || cell.text.length > PREVIEW_CHARACTERS;
  return [
    cell.text.slice(0, PREVIEW_CHARACTERS).replaceAll("\n", "↵"),
    isCut && h("span.quiet", {}, `… (${size(cell.size)})`),
  ];
}

export const decodeCell = (cell) => () => api("value/decode", { value: { ...cell, partial: false }, size: cell.size });

// The beginning of a cell. If there may be more to see, it is a button that opens the whole.
export function cellView(cell, title, load = decodeCell(cell)) {
  const hasMore =
    cell.partial || cell.escaped || cell.text.length > PREVIEW_CHARACTERS || /^\s*[[{]|\n/.test(cell.text);
  return hasMore
    ? button(preview(cell), () => inspect(title, load), ".link", { title: "Show the whole value" })
    : preview(cell);
}
