// Shows bytes as a decoded tree, as text or as hex.
import { api, post } from "./api.js";
import { button, dialog, fill, h, notice, properties, refill, segments } from "./dom.js";
import { badge, count, dateHint, plural, size } from "./format.js";

const CHILDREN = 200,
  OPEN_ROWS = 150,
  STRING_CHARACTERS = 2000,
  PREVIEW_CHARACTERS = 200,
  SERIALIZED_CHARACTERS = 60,
  REVOKE_MS = 60000;

// A node is [kind, content, label]. Children are built when their parent opens, a few hundred at a time.
// `memory` has what the user has opened below this node, so that a newer tree looks the same.
function treeNode([kind, content, label], name, budget, memory) {
  const title = name !== null && h("span", {}, `${name.slice(0, STRING_CHARACTERS)}: `);
  if (kind !== "object" && kind !== "array") {
    const text = kind === "string" ? JSON.stringify(content) : kind === "bytes" ? `b"${content}"` : content;
    const value = h(`span.is-${kind}`, {}, memory.isOpen ? text : text.slice(0, STRING_CHARACTERS));
    const showAll = () => {
      memory.isOpen = true;
      fill(value, text);
    };
    if (text.length > STRING_CHARACTERS && !memory.isOpen)
      value.append(" ", button(`Show all ${count(text.length)} characters`, showAll, ".link"));
    return h("div", {}, title, value, label ? h("span.reading", {}, label) : dateHint(content));
  }
  const summary = [
    title,
    label && h("span.is-symbol", {}, `${label} `),
    h("span.quiet", {}, kind === "array" ? `[${content.length || ""}]` : `{${content.length || ""}}`),
  ];
  if (!content.length) return h("div", {}, summary);
  const children = h("div.children");
  memory.children ??= new Map();
  const child = (node, key, rows) => {
    if (!memory.children.has(key)) memory.children.set(key, {});
    return treeNode(node, key, rows, memory.children.get(key));
  };
  const append = (start, rows) => {
    memory.shown = Math.max(start + CHILDREN, memory.shown ?? 0);
    const end = Math.min(memory.shown, content.length);
    rows.left -= end - start;
    for (const [index, each] of content.slice(start, end).entries())
      children.append(kind === "array" ? child(each, String(start + index), rows) : child(each[1], each[0], rows));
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
  const open = memory.isOpen ?? (name === null || content.length <= budget.left);
  if (open) append(0, budget);
  const ontoggle = (event) => {
    memory.isOpen = event.target.open;
    if (!children.firstChild) append(0, { left: 0 });
  };
  return h("details", { open, ontoggle }, h("summary", {}, summary), children);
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

const textBlock = (cell) => h("pre.bytes", {}, cell.text || h("span.quiet", {}, "(empty)"), dateHint(cell.text));

export const decodedView = ({ notes, tree, cell }, memory = {}) => [
  notes.map((note) => h("p.quiet", {}, note)),
  tree ? h("div.tree", {}, treeNode(tree, null, { left: OPEN_ROWS }, memory)) : textBlock(cell),
  cell?.partial && h("p.quiet", {}, `The first part of ${size(cell.size)}.`),
];

// `page` has the bytes as `cell` and `hex`, and perhaps `decoded`. `choice` keeps the format and the open nodes.
// `rawFooter` goes below the text and the hex dump.
export function bytesView(page, choice = {}, { tools = [], rawFooter = null } = {}) {
  choice.tree ??= {};
  const formats = {
    ...(page.decoded && {
      decoded: [page.decoded.formats.join(" › ") || "Decoded", () => decodedView(page.decoded, choice.tree)],
    }),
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

export const fileName = (name) => name.replace(/[^\w.-]+/g, "_").slice(0, 100) || "value";

function save(blob, name) {
  const href = URL.createObjectURL(blob);
  h("a", { href, download: fileName(name) }).click();
  setTimeout(() => URL.revokeObjectURL(href), REVOKE_MS);
}

// Shows in a dialog what `load(confirmed, {offset, checksum})` returns. `download` takes the same and returns a Blob.
export function inspect(title, load, download = null) {
  const body = h("div.stack", { tabindex: -1 }, h("p.quiet", {}, "Loading…")),
    errors = h("div"),
    choice = {};
  let confirmed = false,
    checksum;
  async function attempt(action) {
    fill(errors);
    try {
      await action();
    } catch (error) {
      const anyway = () => {
        confirmed = true;
        attempt(action);
      };
      if (!checksum) fill(body);
      fill(
        errors,
        error.needsConfirmation
          ? notice(error.message, "warning", button("Load anyway", anyway, ".small"))
          : notice(error.message, "error"),
      );
    }
  }
  function pageView(page, offsets) {
    const end = page.offset + page.hex.length / 2,
      isWhole = !page.offset && end === page.size;
    const turn = (text, following) => button(text, () => show(following), "", { disabled: !following?.length });
    const rawFooter =
      !isWhole &&
      h(
        "div.bar.byte-range",
        {},
        h("span.quiet.grow", {}, `Bytes ${count(page.offset)} to ${count(end)} of ${count(page.size)}`),
        download && !page.next && end < page.size && h("span.quiet", {}, "Download it for the rest."),
        download && [
          turn("Previous", offsets.slice(0, -1)),
          turn("Next", page.next && [...offsets, Number(page.next)]),
        ],
      );
    const bytes = () => Uint8Array.from(page.hex.match(/../g) ?? [], (each) => parseInt(each, 16));
    const saveAll = async () => save(isWhole ? new Blob([bytes()]) : await download(confirmed, { checksum }), title);
    const tools = (isWhole || download) && button("Download", () => attempt(saveAll));
    return [page.properties && properties(page.properties), bytesView(page, choice, { tools, rawFooter })];
  }
  const show = (offsets) =>
    attempt(async () => {
      const page = await load(confirmed, { offset: offsets.at(-1), ...(checksum && { checksum }) });
      checksum = page.checksum;
      refill(
        body,
        page.vector
          ? [h("p.quiet", {}, plural(page.vector.length, "dimension")), h("pre.bytes", {}, page.vector.join(", "))]
          : pageView(page, offsets),
      );
    });
  dialog(title.slice(0, PREVIEW_CHARACTERS), [errors, body]);
  show([0]);
}

export function preview(cell) {
  const characters = cell.escaped && cell.format ? SERIALIZED_CHARACTERS : PREVIEW_CHARACTERS;
  if (!cell.text) return h("span.quiet", {}, cell.size ? `(${size(cell.size)}, not loaded)` : "(empty)");
  const isCut = cell.partial || cell.text.length > characters;
  return [
    cell.text.slice(0, characters).replaceAll("\n", "↵"),
    isCut && h("span.quiet", {}, `… (${size(cell.size)})`),
    dateHint(cell.text),
  ];
}

export const decodeCell = (cell) => () => api("value/decode", { value: { ...cell, partial: false }, size: cell.size });

// The beginning of a cell. If there may be more to see, it is a button that opens the whole.
// `address` tells the server where to read the rest of a partial cell.
export function cellView(cell, title, address = null) {
  const isLong = cell.partial || cell.size > PREVIEW_CHARACTERS;
  if (!(isLong || cell.escaped || cell.format || /^\s*[[{]|\n/.test(cell.text))) return preview(cell);
  const load = (confirmed, more) => api("value/element", { ...address, ...more, confirmed });
  const download = async (confirmed, more) => (await post("value/download", { ...address, ...more, confirmed })).blob();
  const open = () => (cell.partial && address ? inspect(title, load, download) : inspect(title, decodeCell(cell)));
  const label = cell.format && cell.format !== "JSON" && [badge(cell.format), " "];
  const text = cell.scalar ? [cell.scalar, dateHint(cell.scalar)] : preview(cell);
  return button([label, text], open, ".link", { title: "Show the whole value" });
}
