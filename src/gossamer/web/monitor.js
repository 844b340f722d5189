"use strict";
// Renders the readings from /readings. Everything that comes from a server is inserted as text, never as markup.

const by = (id) => document.getElementById(id);

function make(tag, properties = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(properties)) {
    if (name === "class") element.className = value;
    else if (name in element) element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

function short(value, base = 1000) {
  if (value === null || value === undefined) return "–";
  const units = base === 1024 ? ["", " KiB", " MiB", " GiB", " TiB"] : ["", "k", "M", "G", "T"];
  let unit = 0;
  while (Math.abs(value) >= 999.5 && unit < units.length - 1) {
    value /= base;
    unit += 1;
  }
  const digits = Number.isInteger(value) || Math.abs(value) >= 99.95 ? 0 : Math.abs(value) >= 9.995 ? 1 : 2;
  return value.toFixed(digits) + units[unit];
}
const bytes = (value) => (value === null ? "–" : short(value, 1024).replace(/^([\d.]+)$/, "$1 B"));
const percent = (value) => (value === null ? "–" : `${value.toFixed(1)}%`);
const clock = (at) => new Date(at * 1000).toLocaleTimeString("sv");
const minute = (at) => clock(at).slice(0, 5);

// -- charts -------------------------------------------------------------------------------------------------

const sum = (a, b) => (a === null || b === null ? null : a + b);
const CHARTS = [
  ["Commands/s", (c) => c["cmd/s"], short],
  ["Hit rate", (c) => c["hit%/s"], percent],
  ["Memory", (c) => c.mem, bytes],
  ["Clients", (c) => c.cl, short],
  ["Network/s", (c) => sum(c["in/s"], c["out/s"]), bytes],
  ["CPU", (c) => sum(c.us, c.sy), percent],
];
const charts = CHARTS.map(([title, of, form]) => {
  const value = make("b", {}, "–");
  const picture = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  picture.setAttribute("viewBox", "0 0 300 100");
  picture.setAttribute("preserveAspectRatio", "none");
  picture.setAttribute("role", "img");
  picture.setAttribute("aria-label", `${title}: no data yet`);
  const paths = ["area", "stroke"].map((name) => {
    const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
    path.setAttribute("class", name);
    picture.append(path);
    return path;
  });
  const from = make("span"),
    top = make("span");
  by("charts").append(
    make(
      "figure",
      { class: "card" },
      make("figcaption", {}, title),
      value,
      picture,
      make("div", { class: "ends" }, from, top),
    ),
  );
  return { title, of, form, value, picture, paths, from, top };
});
let points = [];

function drawCharts() {
  const last = points[points.length - 1];
  if (!last) return;
  const first = points[0].at,
    span = Math.max(1, last.at - first);
  for (const chart of charts) {
    const values = points.map((point) => [point.at, chart.of(point.columns)]).filter(([, value]) => value !== null);
    setText(chart.value, chart.form(chart.of(last.columns)));
    if (!values.length) continue;
    const greatest = Math.max(...values.map(([, value]) => value)),
      least = Math.min(...values.map(([, value]) => value));
    const line = values.map(
      ([at, value]) =>
        `${(((at - first) / span) * 300).toFixed(1)} ${(98 - (greatest ? value / greatest : 0) * 94).toFixed(1)}`,
    );
    const left = line[0].split(" ")[0],
      right = line[line.length - 1].split(" ")[0];
    chart.paths[1].setAttribute("d", `M${line.join("L")}`);
    chart.paths[0].setAttribute("d", `M${left} 100L${line.join("L")}L${right} 100Z`);
    setText(chart.from, minute(first));
    setText(chart.top, `max ${chart.form(greatest)}`);
    const words = `${chart.title} since ${clock(first)}: between ${chart.form(least)} and ${chart.form(greatest)}`;
    chart.picture.setAttribute("aria-label", words);
  }
}

// -- alerts, slots, keys ------------------------------------------------------------------------------------

// The tools write commands between backticks.
const prose = (text) => text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? make("code", {}, part) : part));

function findingItem(severity, title, where, ...paragraphs) {
  const head = make(
    "div",
    { class: "bar" },
    make("span", { class: "badge" }, severity),
    make("strong", {}, ...prose(title)),
    make("span", { class: "quiet" }, where),
  );
  const body = paragraphs.filter(Boolean).map((text) => make("p", {}, ...prose(text)));
  return make("li", { class: `card ${severity === "notice" ? "is-notice" : severity}` }, head, ...body);
}

let known = null;

function drawAlerts(alerts) {
  const names = alerts.map((alert) => `${alert.kind} ${alert.where} ${alert.why}`).join("\n");
  if (names === known) return;
  const fresh = alerts.filter((alert) => known === null || !known.includes(`${alert.kind} ${alert.where} `));
  known = names;
  by("alerts").replaceChildren(
    ...(alerts.length
      ? alerts.map((alert) =>
          findingItem(alert.severity, alert.text, `${alert.where}, since ${clock(alert.since)}`, alert.why),
        )
      : [findingItem("ok", "Nothing is wrong.", "")]),
  );
  setText(by("announcer"), fresh.map((alert) => `${alert.severity}: ${alert.where}: ${alert.text}`).join(". "));
}

const HUES = [215, 35, 145, 275, 335, 188, 60, 245];
const SLOTS = 16384;

function drawSlots(reading) {
  const clusters = reading.systems.filter((system) => system.kind === "cluster");
  by("slots-section").hidden = !clusters.length;
  const shape = JSON.stringify(reading.rows.map((row) => [row.address, row.slots, row.shard]));
  if (by("slots").shape === shape) return;
  by("slots").shape = shape;
  by("slots").replaceChildren(
    ...clusters.flatMap((system) => {
      const ranges = reading.rows
        .filter((row) => row.system === system.name && row.slots)
        .flatMap((row) =>
          row.slots.split(" ").map((range) => {
            const [first, last] = range.split("-").map(Number);
            return { first, last: last ?? first, row };
          }),
        )
        .sort((a, b) => a.first - b.first);
      const parts = [];
      let next = 0;
      const add = (first, last, row) => {
        const part = make("span", row ? { title: `${first} to ${last}: ${row.address}` } : { class: "nobody" });
        part.style.flex = `${last - first + 1} 0 0`;
        if (row) {
          part.style.setProperty("--hue", HUES[(row.shard - 1) % HUES.length]);
          part.textContent = row.shard;
        }
        parts.push(part);
      };
      for (const { first, last, row } of ranges) {
        if (first > next) add(next, first - 1, null);
        add(first, last, row);
        next = last + 1;
      }
      if (next < SLOTS) add(next, SLOTS - 1, null);
      const shards = new Map();
      for (const { first, last, row } of ranges) shards.set(row.shard, (shards.get(row.shard) ?? 0) + last - first + 1);
      const words = [...shards]
        .sort((a, b) => a[0] - b[0])
        .map(([shard, count]) => `shard ${shard}: ${count}`)
        .join(", ");
      const missing = system.uncovered_slots ? `; not covered: ${system.uncovered_slots}` : "; all are served";
      const map = make("div", { class: "slot-map", "aria-hidden": "true" }, ...parts);
      return [map, make("p", { class: "quiet" }, `${words}${missing}`)];
    }),
  );
}

function table(title, names, lines) {
  return make(
    "table",
    {},
    make("caption", { class: "text" }, title),
    make("thead", {}, make("tr", {}, ...names.map((name) => make("th", { scope: "col", class: "text" }, name)))),
    make(
      "tbody",
      {},
      ...lines.map((cells) =>
        make("tr", {}, ...cells.map((cell, i) => make("td", { class: i ? "text" : "long" }, cell))),
      ),
    ),
  );
}

function drawCommands(costs) {
  by("commands-section").hidden = !costs.length;
  const time = (us) => (us === null ? "–" : us < 1000 ? `${short(us)} µs` : `${short(us / 1000)} ms`);
  by("commands").replaceChildren(
    table(
      "By time in the last interval",
      ["Command", "Calls/s", "CPU", "Mean", "p99 since start"],
      costs.map((cost) => [
        cost.name,
        short(cost.calls),
        percent(cost.time_us / 1e4),
        time(cost.time_us / cost.calls),
        time(cost.p99_us),
      ]),
    ),
  );
}

function drawKeys(keys) {
  by("keys-section").hidden = !keys;
  if (!keys) return;
  setText(by("keys-note"), `${short(keys.looked_at)} keys sampled. ${keys.note}`);
  const line = (form) => (key) => [key.name, key.kind, form(key.number), key.address];
  const unit = (value) => `${short(value)} ${keys.heat_unit}`;
  const shape = JSON.stringify([keys.biggest, keys.hottest]);
  if (by("keys").shape === shape) return;
  by("keys").shape = shape;
  by("biggest").replaceChildren(table("Biggest", ["Key", "Type", "Size", "Server"], keys.biggest.map(line(bytes))));
  by("hottest").hidden = !keys.hottest.length;
  by("hottest").replaceChildren(table("Hottest", ["Key", "Type", "Use", "Server"], keys.hottest.map(line(unit))));
}

// -- servers ------------------------------------------------------------------------------------------------

const COLUMNS = [
  ["Server", "address", (row) => row.address],
  ["Shard", "shard", (row) => (row.shard ? String(row.shard) : "")],
  ["Role", "role", (row) => row.role],
  ["State", "state", (row) => row.state],
  ["Commands/s", "commands", (row) => short(row.commands)],
  ["Hit rate", "hit_percent", (row) => percent(row.hit_percent)],
  [
    "Memory",
    "memory_bytes",
    (row) => bytes(row.memory_bytes) + (row.max_memory_bytes ? ` of ${bytes(row.max_memory_bytes)}` : ""),
  ],
  ["Clients", "clients", (row) => short(row.clients)],
  ["Keys", "keys", (row) => short(row.keys)],
  ["Lag", "lag_bytes", (row) => (row.role === "replica" ? bytes(row.lag_bytes) : "")],
  ["Slots", "slot_count", (row) => row.slots],
  ["Version", "version", (row) => row.version || row.problem],
  ["Quorum", "quorum", (row) => row.quorum],
];
const TEXTS = new Set(["address", "role", "state", "slot_count", "version", "quorum"]);
let sorting = { name: "", down: false },
  latest = null,
  canAct = false;
const lines = new Map();

for (const [title, name] of COLUMNS) {
  const button = make("button", { type: "button" }, title);
  const head = make("th", { scope: "col", role: "columnheader", class: TEXTS.has(name) ? "text" : "" }, button);
  button.addEventListener("click", () => {
    sorting = { name, down: sorting.name === name ? !sorting.down : !TEXTS.has(name) };
    for (const each of by("titles").children) each.removeAttribute("aria-sort");
    head.setAttribute("aria-sort", sorting.down ? "descending" : "ascending");
    drawRows();
  });
  by("titles").append(head);
}

function lineOf(row) {
  let line = lines.get(row.address);
  if (!line) {
    line = make(
      "tr",
      { role: "row" },
      ...COLUMNS.map(([title, name]) =>
        make("td", {
          role: "cell",
          "data-title": title,
          class: name === "slot_count" ? "long" : TEXTS.has(name) ? "text" : "",
        }),
      ),
    );
    const button = make("button", { type: "button", class: "link" }, row.address);
    button.addEventListener("click", () => openDetails(row.address));
    line.firstChild.append(button);
    lines.set(row.address, line);
  }
  line.className = row.role;
  COLUMNS.forEach(([, name, of], i) => {
    if (i) setText(line.children[i], row.state === "down" && i > 3 && name !== "version" ? "" : of(row));
  });
  line.children[3].className = `text ${row.state === "ok" ? "ok" : ["down", "no quorum", "guarded"].includes(row.state) ? "critical" : "warning"}`;
  return line;
}

function drawRows() {
  if (!latest) return;
  const rows = [...latest.rows];
  if (sorting.name) {
    const of = (row) => row[sorting.name] ?? -1;
    rows.sort((a, b) => (of(a) < of(b) ? -1 : of(a) > of(b) ? 1 : 0) * (sorting.down ? -1 : 1));
  }
  const words = by("filter").value.toLowerCase().split(/\s+/);
  const wanted = rows.map(lineOf);
  rows.forEach((row, i) => {
    const text = `${row.address} ${row.role} ${row.state} shard${row.shard} ${row.version} ${row.system}`.toLowerCase();
    wanted[i].hidden = !words.every((word) => text.includes(word));
  });
  const hasQuorum = rows.some((row) => row.quorum);
  for (const line of [by("titles"), ...wanted]) line.lastChild.hidden = !hasQuorum;
  const present = [...by("rows").children];
  if (present.length !== wanted.length || present.some((line, i) => line !== wanted[i])) {
    const focused = document.activeElement;
    by("rows").replaceChildren(...wanted);
    if (focused && by("rows").contains(focused)) focused.focus();
  }
  for (const address of lines.keys()) if (!rows.some((row) => row.address === address)) lines.delete(address);
}
by("filter").addEventListener("input", drawRows);

// -- requests -----------------------------------------------------------------------------------------------

// A proxy may serve the page under a sub-path, even without its final slash. `gossamer browse` has it at ./servers.
const BASE = location.origin + (by("views") ? location.pathname : location.pathname.replace(/\/?$/, "/"));
const PROXY_ERRORS = {
  502: "The proxy cannot reach the monitor. Is it still running?",
  504: "The proxy stopped waiting for the monitor.",
};

// Our own errors are JSON or plain text. Anything else is the error page of a proxy.
async function request(path, options) {
  const reply = await fetch(new URL(path, BASE), options).catch(() => {
    throw new Error("The monitor does not answer.");
  });
  if (reply.ok) return reply.json();
  const type = reply.headers.get("Content-Type") ?? "";
  const own = type.includes("json")
    ? (await reply.json()).error
    : type.startsWith("text/plain") && (await reply.text());
  const text = own || PROXY_ERRORS[reply.status] || `The proxy answered with status ${reply.status}.`;
  throw Object.assign(new Error(text), { status: reply.status });
}

function since(at) {
  const seconds = Math.floor((Date.now() - at) / 1000);
  return seconds < 120
    ? `${seconds}s`
    : seconds < 7200
      ? `${Math.floor(seconds / 60)}m`
      : `${Math.floor(seconds / 3600)}h`;
}

// The answer, or null after an error or a later request for the same `note`, which shows the wait and the error.
async function fetchJson(path, options, note = by("answer-note")) {
  const own = (note.request = { sentAt: Date.now() });
  const show = (text) => note.request === own && setText(note, text);
  const timer = setInterval(() => show(`Waiting for the server: ${since(own.sentAt)}`), 2000);
  show("Loading");
  try {
    const answer = await request(path, options);
    return note.request === own ? answer : null;
  } catch (error) {
    show(error.message);
    return null;
  } finally {
    clearInterval(timer);
  }
}

// Fills the element `id` with what `view` makes of the entries at `path`, and `id`-note with its state.
async function load(id, path, view) {
  const entries = await fetchJson(path, {}, by(`${id}-note`));
  if (!entries) return;
  const number = `${entries.length} ${entries.length === 1 ? "entry" : "entries"}`;
  setText(by(`${id}-note`), `${entries.length ? number : "There are none"}, as of ${clock(Date.now() / 1000)}.`);
  by(id).replaceChildren(...(entries.length ? view(entries) : []));
  by(id).hidden = !entries.length;
}
const asTable = (title) => (entries) => [table(title, Object.keys(entries[0]), entries.map(Object.values))];

by("examine").addEventListener("click", () =>
  load("doctor", "doctor", (findings) =>
    findings.map(({ severity, finding, where, fix }) => {
      const [title, ...why] = finding.split(". ");
      return findingItem(severity, title, where, why.join(". "), fix && `Fix: ${fix}`);
    }),
  ),
);
const loadBackups = () =>
  by("backups-section").hidden || load("backups", "backups", asTable("Newest backup of each system"));
setInterval(loadBackups, 60000);

// -- one server ---------------------------------------------------------------------------------------------

let opened = null;

function openDetails(address) {
  const row = latest.rows.find((each) => each.address === address);
  opened = address;
  setText(by("details-title"), address);
  const place = row.shard ? ` of shard ${row.shard}` : "";
  const what = row.version ? `${row.version}, answered in ${row.answer_ms.toFixed(1)} ms` : row.problem;
  setText(by("details-summary"), `${row.role}${place}, ${row.state}. ${what}`);
  by("promote").hidden = !(canAct && row.role === "replica");
  by("answer").replaceChildren();
  setText(by("answer-note"), "");
  by("answer-note").request = null; // its answer would be that of another server
  by("details").showModal();
}
by("close").addEventListener("click", () => by("details").close());

for (const button of document.querySelectorAll("[data-route]")) {
  button.addEventListener("click", () => {
    by("answer").replaceChildren();
    load("answer", `${button.dataset.route}?node=${encodeURIComponent(opened)}`, asTable(button.textContent));
  });
}
by("promote").addEventListener("click", async () => {
  if (!confirm(`Make ${opened} the primary of its shard?`)) return;
  const headers = {
    "X-Gossamer-Action": "yes",
    "X-Gossamer-Origin": location.origin,
    "Content-Type": "application/json",
  };
  const answer = await fetchJson("failover", { method: "POST", headers, body: JSON.stringify({ node: opened }) });
  if (answer) setText(by("answer-note"), answer);
});

// -- the readings -------------------------------------------------------------------------------------------

function draw(reading) {
  latest = reading;
  const names = reading.systems.map((system) => system.name).join(", ");
  const count = (number, word) => `${number} ${word}${number === 1 ? "" : "s"}`;
  const shards = new Set(reading.rows.filter((row) => row.shard).map((row) => `${row.system} ${row.shard}`)).size;
  setText(by("name"), names);
  setText(
    by("summary"),
    `${reading.systems.map((system) => system.kind || "not reached yet").join(", ")}: ` +
      `${count(shards, "shard")}, ${count(reading.rows.length, "server")}`,
  );
  setText(by("clock"), new Date(reading.at * 1000).toLocaleString("sv"));
  document.title = `${reading.alerts.some((alert) => alert.severity === "critical") ? "(!) " : ""}${names} - gossamer stat`;
  drawAlerts(reading.alerts);
  drawCharts();
  drawSlots(reading);
  drawRows();
  drawKeys(reading.keys);
  drawCommands(reading.commands);
}

const POLL_MS = 500,
  SILENCE_MS = 15000,
  LATE_MS = 5000,
  POINTS_MAX = 900;
// `readAt` is when the latest reading was made. A reading is stale once the next one is LATE_MS overdue.
const feed = { kind: "connecting", readAt: Date.now(), intervalMs: 0, problem: "" };

function drawFreshness() {
  const isLate = Date.now() - feed.readAt > feed.intervalMs + LATE_MS,
    isStale = isLate || feed.problem !== "";
  const age = latest
    ? `These numbers are ${since(feed.readAt)} old.`
    : `Waiting for the first numbers: ${since(feed.readAt)}.`;
  document.body.classList.toggle("stale", isStale);
  by("problem").hidden = !isStale;
  setText(by("problem"), `${age} ${feed.problem}`);
  setText(by("connection"), isStale && latest ? "not current" : feed.kind);
  by("connection").className = `badge ${isStale ? "warning" : feed.kind === "live" ? "live" : "plain"}`;
}

function receive(answer, askedAt) {
  canAct = answer.actions && answer.live;
  by("details-choices").hidden = by("doctor-section").hidden = !answer.live;
  if (by("backups-section").hidden === answer.backups) {
    by("backups-section").hidden = !answer.backups;
    loadBackups();
  }
  if (answer.age_s === undefined) return;
  feed.kind = answer.live ? "live" : "a recording";
  feed.readAt = askedAt - answer.age_s * 1000;
  feed.intervalMs = answer.interval_s * 1000;
  const lastAt = points.at(-1)?.at ?? 0;
  points = [...points, ...answer.points.filter((point) => point.at > lastAt)].slice(-POINTS_MAX);
  if (answer.reading) draw(answer.reading);
}

async function poll() {
  const askedAt = Date.now();
  try {
    receive(await request(`readings?after=${latest?.at ?? 0}`, { signal: AbortSignal.timeout(SILENCE_MS) }), askedAt);
    feed.problem = "";
  } catch (error) {
    feed.problem = error.message;
    if (error.status === 401) return; // each attempt would ask for the password again
  }
  drawFreshness();
  setTimeout(poll, feed.problem ? 4 * POLL_MS : POLL_MS);
}
setInterval(drawFreshness, 1000);
poll();
