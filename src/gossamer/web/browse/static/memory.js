// The Memory view: a treemap by prefix, the biggest keys, and memory by TTL and by type.
import { amended, api, database, link, parameter, poller, state } from "./api.js";
import { button, h, notice, refill, table } from "./dom.js";
import { count, keyText, percent, plural, size, TTLS, typeBadge, typeName } from "./format.js";
import { ttlText } from "./freshness.js";
import { databaseSelect } from "./keys.js";
import { progressLine, showScan } from "./progress.js";
import { scanAge } from "./scan_age.js";

const HUES = [215, 160, 35, 280, 350, 190, 95, 15, 245, 320, 55];

// Squarified treemap: a row runs along the shorter side, and grows until another tile would worsen its aspect ratios.
function layout(items, width, height) {
  const tiles = [];
  let x = 0,
    y = 0,
    total = items.reduce((sum, item) => sum + item.memory_bytes, 0);
  for (let start = 0; start < items.length;) {
    const side = Math.min(width, height),
      scale = (width * height) / total;
    let end = start,
      sum = 0,
      worst = Infinity;
    for (; end < items.length; end += 1) {
      const thickness = ((sum + items[end].memory_bytes) * scale) / side;
      const ratio = Math.max(
        (items[start].memory_bytes * scale) / thickness ** 2,
        thickness ** 2 / (items[end].memory_bytes * scale),
      );
      if (ratio > worst) break;
      sum += items[end].memory_bytes;
      worst = ratio;
    }
    const thickness = (sum * scale) / side;
    let offset = 0;
    for (const item of items.slice(start, end)) {
      const length = (item.memory_bytes * scale) / thickness;
      tiles.push(width >= height ? [item, x, y + offset, thickness, length] : [item, x + offset, y, length, thickness]);
      offset += length;
    }
    if (width >= height) {
      x += thickness;
      width -= thickness;
    } else {
      y += thickness;
      height -= thickness;
    }
    total -= sum;
    start = end;
  }
  return tiles;
}

const keysLink = (values) => link("keys", { db: parameter("db"), ...values });

// In a prefix, * stands for a number or an id, which no glob pattern can express.
const prefixLink = (prefix) => keysLink(prefix.includes("*") ? { group: prefix } : { prefix });

// Any other prefix ends with a stem, as `session_*` does.
const isFolder = (node) => node.prefix.endsWith(state.overview.separator);

// The keys of a prefix that are in none of the longer prefixes shown.
function restLink({ prefix, below }) {
  if (!below.length) return prefixLink(prefix);
  const parts = (nodes, end) => nodes.map((each) => each.prefix.slice(prefix.length) + end).join("");
  return keysLink({
    group: prefix,
    without: parts(below.filter(isFolder), ""),
    without_stems: parts(
      below.filter((each) => !isFolder(each)),
      state.overview.separator,
    ),
  });
}

// A prefix whose keys all share a longer one is shown as that one.
const longest = (node) => (node.below.length === 1 && node.below[0].keys === node.keys ? longest(node.below[0]) : node);

function partsOf(node) {
  const parts = node.below.map(longest).map((each) => ({
    ...each,
    name: each.prefix,
    link: prefixLink(each.prefix),
    href: each.below.length ? amended({ prefix: each.prefix }) : prefixLink(each.prefix),
  }));
  const rest = (field) => node[field] - parts.reduce((sum, each) => sum + each[field], 0);
  const name = !parts.length ? node.prefix || "All keys" : `Other keys${node.prefix && ` in ${node.prefix}`}`;
  if (rest("keys") > 0)
    parts.push({
      name,
      prefix: node.prefix,
      keys: rest("keys"),
      memory_bytes: rest("memory_bytes"),
      link: restLink(node),
      href: restLink(node),
    });
  return parts.sort((a, b) => b.memory_bytes - a.memory_bytes);
}

function treemap(parts, whole, width, height) {
  const tiles = layout(
    parts.filter((part) => part.memory_bytes > 0),
    width,
    height,
  ).map(([part, x, y, wide, tall], index) => {
    const text = `${size(part.memory_bytes)}, ${percent(part.memory_bytes, whole)}`;
    const style = {
      left: `${(100 * x) / width}%`,
      top: `${(100 * y) / height}%`,
      width: `${(100 * wide) / width}%`,
      height: `${(100 * tall) / height}%`,
      "--hue": HUES[index % HUES.length],
    };
    const lines = [
      [part.name, "strong.mono", 56, 34],
      [text, "span", 80, 54],
      [plural(part.keys, "key"), "span", 80, 76],
    ];
    return h(
      "a.tile",
      { href: part.href, style, title: lines.map(([line]) => line).join("\n") },
      lines.map(([line, tag, leastWidth, leastHeight]) =>
        h(wide > leastWidth && tall > leastHeight ? tag : "span.visually-hidden", {}, line),
      ),
    );
  });
  return h("div.treemap", {}, tiles);
}

function amounts(title, first, rows, whole) {
  const meter = (row) =>
    h("span.meter", { style: { width: percent(row.memory_bytes, whole) }, title: percent(row.memory_bytes, whole) });
  return card(
    title,
    table(
      title,
      [first, ["Keys", ".numeric"], ["Memory", ".numeric"], ["Share", ".share"]],
      rows.map((row) => [h("a", { href: row.link }, row.name), count(row.keys), size(row.memory_bytes), meter(row)]),
    ),
  );
}

const card = (title, content) => h("section.card.padded.stack", {}, h("h2", {}, title), content);

export function memoryView(main, signal) {
  const progress = progressLine(),
    databases = databaseSelect(),
    content = h("div.stack", { tabindex: -1 });
  const freshness = scanAge("Auto-refresh of the report", signal, () => refresh(false, true));
  main.append(h("div.scan-status", {}, progress.element, h("div.bar", {}, freshness.element, databases)), content);
  let report, readAt;

  function draw() {
    const wanted = parameter("prefix") ?? "",
      path = [report.tree];
    for (
      let next;
      (next = path
        .at(-1)
        .below.map(longest)
        .find((each) => isFolder(each) && wanted.startsWith(each.prefix)));
    )
      path.push(next);
    const node = path.at(-1),
      parts = partsOf(node),
      whole = report.tree.memory_bytes;
    const crumbs = path.map((each, index) => [
      index > 0 && h("span.quiet", {}, "›"),
      each === node
        ? h("h2", {}, each.prefix || "Memory by prefix")
        : h("a", { href: amended({ prefix: each.prefix }) }, each.prefix || "All keys"),
    ]);
    refill(
      content,
      h(
        "section.card.padded.stack",
        {},
        h(
          "div.bar",
          {},
          crumbs,
          h("span.quiet.wide-only", {}, "* stands for a number or an id"),
          h("a.button.trailing", { href: prefixLink(node.prefix) }, "Show these keys"),
        ),
        treemap(parts, whole, content.clientWidth - 32, Math.min(Math.max(innerHeight * 0.42, 256), 512)),
      ),
      h(
        "div.columns",
        {},
        amounts("Prefixes", ["Prefix", ".data"], parts, node.memory_bytes),
        card(
          "Biggest keys",
          table(
            "Biggest keys",
            [
              ["Type", ".narrow"],
              ["Key", ".data"],
              ["TTL", ".numeric"],
              ["Memory", ".numeric"],
            ],
            report.largest.map((row) => [
              typeBadge(row.type),
              h("a", { href: keysLink({ key: row.key, keydb: row.db }) }, keyText(row.key).slice(0, 200)),
              ttlText(row.ttl_ms, readAt),
              size(row.memory_bytes),
            ]),
          ),
        ),
        amounts(
          "Time to live",
          ["TTL"],
          report.expiry.map((row) => ({
            ...row,
            name: TTLS[row.group][1],
            link: keysLink({ ttl: TTLS[row.group][0] }),
          })),
          whole,
        ),
        amounts(
          "Types",
          ["Type"],
          report.types.map((row) => ({ ...row, name: typeName(row.type), link: keysLink({ type: row.type }) })),
          whole,
        ),
      ),
    );
  }

  let measuresAll = false;
  const refresh = poller(
    signal,
    async (own, fresh = false, renew = false) => {
      const answer = await api("memory", { db: database(), fresh, renew, measure_all: measuresAll }, own);
      const { scan } = answer;
      const unmeasured =
        scan.unmeasured > 0 &&
        !measuresAll &&
        notice(
          `The memory of ${plural(scan.unmeasured, "key")} is not included: the server visits the whole value to measure these types.`,
          "",
          button(
            "Measure them",
            () => {
              measuresAll = true;
              refresh();
            },
            ".small",
          ),
        );
      showScan(progress, scan, refresh, [unmeasured]);
      databases.update(scan.databases);
      // A complete report stays until the next one is complete.
      if (scan.state === "running" && report?.scan.state === "complete") return true;
      [report, readAt] = [answer, Date.now()];
      freshness.show(scan);
      draw();
      return scan.state === "running";
    },
    (error) => progress.fail(error),
    1500,
  );
  addEventListener("resize", () => report && draw(), { signal });
  refresh(false, true);
  let shownDatabase = database();
  return () => {
    if (shownDatabase !== database()) report = undefined;
    else if (report) draw();
    shownDatabase = database();
    refresh();
  };
}
