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
// `toLocaleTimeString` would build a format for each call, which is slow.
const formatOf = (options) => {
  const format = new Intl.DateTimeFormat("sv", options);
  return (at) => (Math.abs(at) < 8e12 ? format.format(at * 1000) : String(at));
};
const clock = formatOf({ timeStyle: "medium" });
const micros = (us) =>
  us === null ? "–" : us < 999.5 ? `${short(us)} µs` : us < 999500 ? `${short(us / 1e3)} ms` : `${short(us / 1e6)} s`;
const count = (number, word) => `${number} ${word}${number === 1 ? "" : "s"}`;
const day = formatOf({ dateStyle: "short" });
// A time, with its date unless that is the date of the latest reading.
const moment = (at) => (day(at) === day(latest.at) ? clock(at) : `${day(at)} ${clock(at)}`);
const severityClass = (severity) => (severity === "notice" ? "is-notice" : severity);

function listed(names, shown, total = names.length, separator = ", ") {
  return names.slice(0, shown).join(separator) + (total > shown ? ` and ${total - shown} more` : "");
}

// Whether `element` shows something else than `shape`. What is unchanged is not drawn again, so it stays selected.
function isOutdated(element, shape) {
  const former = element.shape;
  element.shape = JSON.stringify(shape);
  return element.shape !== former;
}

function setChildren(parent, wanted) {
  const present = [...parent.children];
  if (present.length === wanted.length && present.every((child, i) => child === wanted[i])) return;
  const focused = document.activeElement;
  parent.replaceChildren(...wanted);
  if (focused && parent.contains(focused)) focused.focus();
}

// -- charts -------------------------------------------------------------------------------------------------

const CHARTS = [
  ["keys", "Keys", short],
  ["commands", "Commands/s", short],
  ["errors", "Errors/s", short, "Error replies, without redirections"],
  ["latency_us", "Latency", micros, "The mean time that the server needs for a command"],
  [
    "slowest_us",
    "Slowest command",
    (us) => (us === 0 ? "none" : micros(us)),
    "Of the last 10 seconds, from the slow log",
  ],
  ["memory_bytes", "Memory", bytes],
  ["evicted", "Evictions/s", short],
  ["hit_percent", "Hit rate", percent],
  ["clients", "Clients", short],
  ["network_bytes", "Network/s", bytes],
  ["cpu_percent", "CPU", percent],
  ["answer_ms", "Answer time", (ms) => micros(ms === null ? null : ms * 1000), "How long the monitor waits for INFO"],
  ["lag_bytes", "Replication lag", bytes],
];
const MARK_REACH = 10; // how near the pointer must be to an event, of a width of 300
const GAP_STEPS = 4; // so many usual steps without a sample interrupt the line

function svg(tag, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

// The runs of points without a gap, as lists of indexes.
function runsOf(times, values) {
  const steps = times.slice(1).map((at, i) => at - times[i]);
  const usual = steps.sort((a, b) => a - b)[Math.floor((steps.length - 1) / 2)];
  const runs = [];
  values.forEach((value, i) => {
    if (value === null) return;
    if (!i || values[i - 1] === null || times[i] - times[i - 1] > GAP_STEPS * usual) runs.push([]);
    runs.at(-1).push(i);
  });
  return runs;
}

// The top of an axis: a round number whose half is round too.
function axisTop(greatest, form) {
  if (!(greatest > 0)) return 0;
  if (form === bytes) return 2 ** Math.ceil(Math.log2(greatest));
  const power = 10 ** Math.floor(Math.log10(greatest));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= greatest) ?? 10);
}

function makeChart([name, title, form, explanation]) {
  const value = make("b", {}, "–"),
    note = make("span", { class: "quiet" }),
    tip = make("p", { class: "tip card" });
  const [yAxis, xAxis] = ["y-axis", "x-axis"].map((kind) =>
    make("div", { class: kind, "aria-hidden": "true" }, make("span"), make("span"), make("span")),
  );
  const picture = svg("svg", { viewBox: "0 0 300 100", preserveAspectRatio: "none", role: "img" });
  const [area, band, stroke, cursor] = ["area", "band", "stroke", "cursor"].map((kind) => svg("path", { class: kind }));
  const marks = svg("g", {});
  picture.append(svg("path", { class: "grid", d: "M300 0H0V100H300M0 50H300" }), area, band, marks, stroke, cursor);
  const caption = make("figcaption", explanation ? { title: explanation } : {}, title);
  const figure = make("figure", { class: `card ${name}` }, caption, make("div", { class: "figures" }, value, note));
  figure.append(make("div", { class: "plot" }, yAxis, picture, xAxis), tip);
  let data = null,
    pointer = null;

  function draw(fresh = data) {
    data = fresh;
    const times = data?.times ?? [],
      highs = data?.greatest[name] ?? [],
      lows = data?.least[name] ?? [];
    const known = highs.filter((each) => each !== null),
      greatest = Math.max(0, ...known);
    const top = axisTop(greatest, form),
      span = times.at(-1) - times[0];
    const place = (at) => (span > 0 ? Math.min(300, ((at - times[0]) / span) * 300) : 300),
      x = (i) => place(times[i]);
    const point = (values) => (i) => `${x(i).toFixed(1)} ${(100 - (values[i] / (top || 1)) * 100).toFixed(1)}`;
    const runs = runsOf(times, highs),
      line = (run) => run.map(point(highs)).join("L");
    const path = (element, of) => element.setAttribute("d", runs.map(of).join(""));
    path(stroke, (run) => `M${line(run)}h0`);
    path(area, (run) => `M${x(run[0])} 100L${line(run)}V100Z`);
    path(band, (run) => `M${line(run)}L${run.map(point(lows)).reverse().join("L")}Z`);
    const distance = (i) => Math.abs(x(i) - pointer);
    const near = pointer === null ? undefined : times.map((_, i) => i).sort((a, b) => distance(a) - distance(b))[0];
    cursor.setAttribute("d", near === undefined ? "" : `M${x(near)} 0V100`);
    setText(value, form(near === undefined ? (data?.latest[name] ?? null) : highs[near]));
    setText(note, near !== undefined ? `at ${clock(times[near])}` : known.length ? `max ${form(greatest)}` : "no data");
    [0, 0.5, 1].forEach((share, i) => {
      setText(yAxis.children[i], share === 1 ? "0" : top ? form(top * (1 - share)).replace(/\.0+(?!\d)/, "") : "");
      setText(xAxis.children[i], times.length ? clock(times[0] + span * share).slice(0, span < 300 ? 8 : 5) : "");
    });
    const events = (data?.events ?? []).filter((event) => event.at >= times[0] && event.kind !== "ended");
    marks.replaceChildren(
      ...["notice", "warning", "critical"].map((severity) => {
        const lines = events.filter((each) => each.severity === severity).map((each) => `M${place(each.at)} -6V100`);
        return svg("path", { class: `mark ${severityClass(severity)}`, d: lines.join("") });
      }),
    );
    const pointed = events.filter((event) => pointer !== null && Math.abs(place(event.at) - pointer) <= MARK_REACH);
    const texts = pointed.reverse().map((event) => `${clock(event.at)} ${event.text}`);
    setText(tip, listed(texts, 4, texts.length, "\n"));
    figure.classList.toggle("has-values", greatest > 0);
    const least = Math.min(...lows.filter((each) => each !== null));
    const range = known.length ? ` since ${moment(times[0])}: ${form(least)} to ${form(greatest)}` : ": no data";
    picture.setAttribute("aria-label", title + range);
  }

  function pointAt(event) {
    const box = picture.getBoundingClientRect();
    pointer = event.type === "pointerleave" ? null : ((event.clientX - box.left) / box.width) * 300;
    draw();
  }
  picture.addEventListener("pointermove", pointAt);
  picture.addEventListener("pointerleave", pointAt);
  draw();
  return { figure, draw };
}

// The charts in the element `id`, over the span that `id`-span selects. `nodeOf` gives the server, or "" for the totals.
function chartGrid(id, nodeOf) {
  const charts = CHARTS.map(makeChart);
  by(id).append(...charts.map((chart) => chart.figure));
  const path = () => `charts?span=${by(`${id}-span`).value}&node=${encodeURIComponent(nodeOf())}`;
  const draw = (data) => charts.forEach((chart) => chart.draw(data));
  const timeline = { events: [] };
  async function refresh() {
    const asked = path(),
      version = `${nodeOf()} ${feed.revisions.timeline}`;
    if (timeline.version !== version) {
      const signal = AbortSignal.timeout(SILENCE_MS);
      timeline.events = await request(`timeline?node=${encodeURIComponent(nodeOf())}`, { signal });
      timeline.version = version;
    }
    const data = await request(asked, { signal: AbortSignal.timeout(SILENCE_MS) }).catch((error) => {
      if (error.status !== 404) throw error;
      return null; // the server left long ago
    });
    if (asked === path()) draw(data && { ...data, events: timeline.events });
  }
  const reload = () => refresh().catch(showProblem);
  by(`${id}-span`).addEventListener("change", reload);
  return { refresh, reload, clear: () => draw(null) };
}
const totalCharts = chartGrid("charts", () => "");
const serverCharts = chartGrid("server-charts", () => opened);

// -- alerts and the timeline --------------------------------------------------------------------------------

const GROUPS_OPEN = 2,
  GROUPS_SHOWN = 5,
  TILES_FROM = 13;
// The tools write commands between backticks.
const prose = (text) => text.split(/`([^`]+)`/).map((part, i) => (i % 2 ? make("code", {}, part) : part));

function setProse(element, text) {
  if (isOutdated(element, text)) element.replaceChildren(...prose(text));
}

// A card that is updated in place, so that a command can be selected while the numbers beside it change.
function findingCard() {
  const badge = make("span", { class: "badge" }),
    title = make("strong"),
    place = make("span", { class: "quiet" });
  const labels = ["Why", "Who", "Fix", "Where", "Also"];
  const rows = labels.map((name) => make("div", {}, make("dt", {}, name), make("dd")));
  const details = make("details", {}, make("summary", {}, badge, " ", title, " ", place), make("dl", {}, ...rows));
  const card = make("li", {}, details);
  details.firstChild.addEventListener("click", () => (card.isChosen = true));
  card.show = ({ severity, text, where, why, who = "", remedy, servers = [], also = "" }, isOpen) => {
    card.className = `card ${severityClass(severity)}`;
    if (!card.isChosen) details.open = isOpen;
    setText(badge, severity);
    setProse(title, text);
    setText(place, where);
    setProse(rows[0].lastChild, why);
    setText(rows[1].lastChild, who);
    setProse(rows[2].lastChild, remedy);
    if (isOutdated(rows[3], servers)) rows[3].lastChild.replaceChildren(...serverLinks(servers));
    setText(rows[4].lastChild, also);
    for (const row of rows) row.hidden = !row.lastChild.textContent;
    return card;
  };
  return card;
}

function serverLink(address) {
  if (!latest.rows.some((row) => row.address === address)) return make("span", {}, address);
  const button = make("button", { type: "button", class: "link" }, address);
  button.addEventListener("click", () => openDetails(address));
  return button;
}

function serverLinks(addresses, shown = 4) {
  const links = addresses.slice(0, shown).flatMap((address) => [serverLink(address), " "]);
  if (addresses.length <= shown) return links;
  const more = make("button", { type: "button", class: "small" }, `${addresses.length - shown} more`);
  more.addEventListener("click", () => more.replaceWith(...serverLinks(addresses.slice(shown), Infinity)));
  return [...links, more];
}

function summaryOf(indexes) {
  const group = indexes.map((index) => latest.alerts[index]);
  const [first] = group,
    places = [...new Set(group.map((alert) => alert.where))];
  const isServer = latest.rows.some((row) => row.address === first.where);
  const where = places.length > 1 ? count(places.length, isServer ? "server" : "place") : first.where;
  const oldest = group.reduce((a, b) => (b.since < a.since ? b : a));
  const culprits = [...new Set(group.map((alert) => alert.who).filter(Boolean))];
  return {
    ...first,
    place: where,
    where: `${where}, since ${moment(oldest.since)}${oldest.is_lower_bound ? " or earlier" : ""}`,
    why: places.length > 1 ? `On ${first.where}: ${first.why}` : group.map((alert) => alert.why).join(" "),
    who: listed(culprits, 2, culprits.length, "; "),
    remedy: first.severity === "notice" ? first.remedy : "", // the plan has the others, in a safe order
    servers: places.length > 1 ? places : [],
  };
}

let cards = new Map(),
  showsAllAlerts = false;

function drawAlerts() {
  const former = cards,
    fresh = [];
  cards = new Map();
  const groups = latest.causes;
  groups.forEach(({ alerts, consequences }, i) => {
    const also = consequences.map(summaryOf).map(({ text, place }) => `${text} (${place})`);
    const summary = { ...summaryOf(alerts), also: also.join("; ") };
    const name = `${summary.severity} ${summary.kind} ${summary.text.replace(/\d[\d.,]*/g, "")}`;
    if (!former.has(name)) fresh.push(`${summary.severity}: ${summary.text}, ${summary.where}`);
    const card = (former.get(name) ?? findingCard()).show(
      summary,
      !i || (i < GROUPS_OPEN && summary.severity !== "notice"),
    );
    card.hidden = i >= GROUPS_SHOWN && !showsAllAlerts;
    cards.set(name, card);
  });
  setChildren(by("alerts"), [...cards.values()]);
  by("all-clear").hidden = groups.length > 0;
  by("more-alerts").hidden = showsAllAlerts || groups.length <= GROUPS_SHOWN;
  setText(by("more-alerts"), `Show ${groups.length - GROUPS_SHOWN} more`);
  by("standby").hidden = !latest.standby_lines.length;
  setText(by("standby"), latest.standby_lines.join(". "));
  setText(by("unchecked"), latest.unchecked);
  if (fresh.length) setText(by("announcer"), fresh.join(". "));
}
by("more-alerts").addEventListener("click", () => {
  showsAllAlerts = true;
  drawAlerts();
});

function stepLines({ text, command, loses, is_alternative }) {
  const sentence = make("p", {}, ...prose(is_alternative ? `Or, ${text[0].toLowerCase()}${text.slice(1)}` : text));
  if (loses) sentence.append(", which ", make("strong", {}, `loses ${loses}`));
  sentence.append(command ? ":" : ".");
  return command ? [sentence, make("code", {}, command)] : [sentence];
}

function drawPlans() {
  const plans = latest.plans.map(({ system, steps }) => ({ system, steps }));
  if (!isOutdated(by("plans"), plans)) return;
  by("plans").replaceChildren(
    ...plans.flatMap(({ system, steps }) => {
      const list = make("ol", { class: "card", tabIndex: 0 });
      for (const step of steps) {
        if (!step.is_alternative) list.append(make("li"));
        list.lastChild.append(...stepLines(step));
      }
      return [make("h3", {}, latest.systems.length > 1 ? `Plan for ${system}` : "Plan"), list];
    }),
  );
}

const worstAlert = (address) => latest.alerts[latest.worst_alerts[address]];

// With many servers, one tile for each shows at a glance how far a problem has spread.
function drawTiles() {
  const tiles = latest.rows.map((row) => [row.address, row.role, row.shard, worstAlert(row.address)]);
  by("tiles").hidden = tiles.length < TILES_FROM;
  const shape = tiles.map(([address, role, shard, alert]) => [address, role, shard, alert?.severity, alert?.kind]);
  if (by("tiles").hidden || !isOutdated(by("tiles"), shape)) return;
  by("tiles").replaceChildren(
    ...tiles.map(([address, role, shard, alert]) => {
      const title = `${address}, ${role}${alert ? `: ${alert.text}` : ""}`;
      const tile = make("span", { class: `${role} ${alert?.severity ?? "fine"}`, title }, shard ? String(shard) : "S");
      tile.addEventListener("click", () => openDetails(address));
      return tile;
    }),
  );
}

function drawTimeline(events) {
  by("no-events").hidden = events.length > 0;
  by("timeline").replaceChildren(
    ...events.map((event) =>
      make(
        "li",
        { class: severityClass(event.severity) },
        make("time", { class: "quiet" }, moment(event.at)),
        make("span", { class: "badge" }, event.kind),
        make(
          "span",
          {},
          `${event.text} `,
          make("span", { class: "quiet place" }, listed(event.places, 1, event.place_count)),
        ),
      ),
    ),
  );
}

// -- slots, commands, keys ----------------------------------------------------------------------------------

const HUES = [215, 35, 145, 275, 335, 188, 60, 245];
const SLOTS = 16384;

function drawSlots(reading) {
  const clusters = reading.systems.filter((system) => system.kind === "cluster");
  by("slots-section").hidden = !clusters.length;
  const shape = reading.rows.map((row) => [row.address, row.slots, row.shard]);
  if (!isOutdated(by("slots"), shape)) return;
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
      const sizes = [...shards].sort((a, b) => a[0] - b[0]).map(([shard, slots]) => `shard ${shard}: ${slots}`);
      const words =
        shards.size > HUES.length
          ? `${shards.size} shards with ${Math.min(...shards.values())} to ${Math.max(...shards.values())} slots`
          : sizes.join(", ");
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
  by("commands").replaceChildren(
    table(
      "By time in the last interval",
      ["Command", "Calls/s", "CPU", "Mean", "p99 since start"],
      costs.map((cost) => [
        cost.name,
        short(cost.calls),
        percent(cost.time_us / 1e4),
        micros(cost.time_us / cost.calls),
        micros(cost.p99_us),
      ]),
    ),
  );
}

function drawSlowLog({ groups, note }) {
  setText(by("slow-note"), groups.length ? note : "No server has reported any.");
  by("slow").hidden = !groups.length;
  by("slow").replaceChildren(
    table(
      "By command and key prefix; those of the last 10 minutes first",
      ["Command", "Count", "Total", "Slowest", "Last", "Servers", "Slowest key", "Its client", "Its server"],
      groups.map((group) => [
        `${group.command} ${group.prefix}`,
        short(group.count),
        micros(group.total_us),
        micros(group.slowest_us),
        moment(group.last_at),
        String(group.servers),
        group.key,
        group.client,
        group.server,
      ]),
    ),
  );
}

function drawKeys(keys) {
  by("keys-section").hidden = !keys;
  if (!keys) return;
  setText(by("keys-note"), `${short(keys.looked_at)} keys sampled. ${keys.note} ${keys.heat_note}`);
  const line = (form) => (key) => [key.name, key.kind, form(key.number), key.address];
  const unit = (value) => `${short(value)} ${keys.heat_unit}`;
  if (!isOutdated(by("keys"), [keys.biggest, keys.hottest])) return;
  by("biggest").replaceChildren(table("Biggest", ["Key", "Type", "Size", "Server"], keys.biggest.map(line(bytes))));
  by("hottest").hidden = !keys.hottest.length;
  by("hottest").replaceChildren(table("Hottest", ["Key", "Type", "Use", "Server"], keys.hottest.map(line(unit))));
}

// -- servers ------------------------------------------------------------------------------------------------

// A server that answers is not "ok" while it has an alert.
const stateOf = (row) => (row.state === "ok" && worstAlert(row.address)?.severity) || row.state;
const COLUMNS = [
  ["Server", "address", (row) => row.address],
  ["Shard", "shard", (row) => (row.shard ? String(row.shard) : "")],
  ["Role", "role", (row) => row.role],
  ["State", "state", stateOf],
  ["Commands/s", "commands", (row) => short(row.commands)],
  ["Errors/s", "errors", (row) => short(row.errors)],
  ["Latency", "latency_us", (row) => micros(row.latency_us)],
  ["Evictions/s", "evicted", (row) => short(row.evicted)],
  ["Hit rate", "hit_percent", (row) => percent(row.hit_percent)],
  ["Misses by eviction", "evicted_miss_percent", (row) => percent(row.evicted_miss_percent)],
  ["Backlog on disk", "backlog_disk_bytes", (row) => bytes(row.backlog_disk_bytes)],
  [
    "Memory",
    "memory_bytes",
    (row) => bytes(row.memory_bytes) + (row.max_memory_bytes ? ` of ${bytes(row.max_memory_bytes)}` : ""),
  ],
  ["Uncompressed", "uncompressed_bytes", (row) => bytes(row.uncompressed_bytes)],
  ["Clients", "clients", (row) => short(row.clients)],
  ["Keys", "keys", (row) => short(row.keys)],
  ["Lag", "lag_bytes", (row) => (row.role === "replica" ? bytes(row.lag_bytes) : "")],
  ["Slots", "slot_count", (row) => row.slots],
  ["Version", "version", (row) => row.version || row.problem],
  ["Quorum", "quorum", (row) => row.quorum],
];
const OPTIONAL_COLUMNS = {
  evicted_miss_percent: (row) => typeof row.evicted_misses === "number",
  backlog_disk_bytes: (row) => row.backlog_disk_bytes > 0,
  uncompressed_bytes: (row) => row.uncompressed_bytes > 0,
  quorum: (row) => row.quorum,
};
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
  const state = stateOf(row);
  line.className = row.role;
  line.firstChild.className = `text ${worstAlert(row.address)?.severity ?? ""}`;
  COLUMNS.forEach(([, name, of], i) => {
    if (i) setText(line.children[i], row.state === "down" && i > 3 && name !== "version" ? "" : of(row));
  });
  line.children[3].className = `text ${state === "ok" ? "ok" : ["down", "no quorum", "guarded", "critical"].includes(state) ? "critical" : "warning"}`;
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
    const text =
      `${row.address} ${row.role} ${stateOf(row)} shard${row.shard} ${row.version} ${row.system}`.toLowerCase();
    wanted[i].hidden = !words.every((word) => text.includes(word));
  });
  for (const [name, appliesTo] of Object.entries(OPTIONAL_COLUMNS)) {
    const position = COLUMNS.findIndex((column) => column[1] === name);
    const isShown = rows.some(appliesTo);
    for (const line of [by("titles"), ...wanted]) line.children[position].hidden = !isShown;
  }
  setChildren(by("rows"), wanted);
  for (const address of lines.keys()) if (!rows.some((row) => row.address === address)) lines.delete(address);
}
by("filter").addEventListener("input", drawRows);

// -- requests -----------------------------------------------------------------------------------------------

// A proxy may serve the page under a sub-path, even without its final slash. `gossamer browse` has it at ./servers.
const BASE = location.origin + (by("views") ? location.pathname : location.pathname.replace(/\/?$/, "/"));
const ACTION_HEADERS = {
  "X-Gossamer-Action": "yes",
  "X-Gossamer-Origin": location.origin,
  "Content-Type": "application/json",
};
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
    findings.map(({ fix, ...finding }) => findingCard().show({ ...finding, remedy: fix }, true)),
  ),
);
const act = (path, body, note) =>
  fetchJson(path, { method: "POST", headers: ACTION_HEADERS, body: JSON.stringify(body) }, note);

by("track").addEventListener("click", async () => {
  by("track").disabled = true;
  const found = await act("hotkeys", {}, by("hot-note"));
  by("track").disabled = false;
  if (!found) return;
  const result = found.servers && !found.keys.length ? "No key was used." : "";
  by("hot-note").replaceChildren(...prose([`As of ${clock(Date.now() / 1000)}.`, result, ...found.notes].join(" ")));
  const rows = found.keys.map((key) => [key.name, micros(key.time_us), bytes(key.network_bytes), key.address]);
  const counted = found.keys.filter((key) => key.requests !== null);
  const rates = counted.map((key) => [key.name, String(Math.round(key.requests)), key.address]);
  by("hot").replaceChildren(
    counted.length === rows.length
      ? table("By requests", ["Key", "Requests/s", "Server"], rates)
      : table("By CPU time", ["Key", "CPU time/s", "Network/s", "Server"], rows),
  );
  by("hot").hidden = !rows.length;
});

const loadBackups = () =>
  by("backups-section").hidden || load("backups", "backups", asTable("Newest backup of each system"));
setInterval(loadBackups, 60000);

// -- one server ---------------------------------------------------------------------------------------------

let opened = null;

function openDetails(address) {
  const row = latest.rows.find((each) => each.address === address);
  if (!row) return;
  opened = address;
  setText(by("details-title"), address);
  const place = row.shard ? ` of shard ${row.shard}` : "";
  const what = row.version ? `${row.version}, answered in ${row.answer_ms.toFixed(1)} ms` : row.problem;
  setText(by("details-summary"), `${row.role}${place}, ${stateOf(row)}. ${what}`);
  by("promote").hidden = !(canAct && row.role === "replica");
  by("answer").replaceChildren();
  setText(by("answer-note"), "");
  by("answer-note").request = null; // its answer would be that of another server
  by("server-alerts").replaceChildren(
    ...latest.alerts
      .filter((alert) => alert.where === address)
      .map((alert) => findingCard().show(summaryOf([alert]), true)),
  );
  serverCharts.clear();
  serverCharts.reload();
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
  const answer = await act("failover", { node: opened });
  if (answer) setText(by("answer-note"), answer);
});

// -- the readings -------------------------------------------------------------------------------------------

function draw(reading) {
  latest = reading;
  const names = reading.systems.map((system) => system.name).join(", ");
  const shards = new Set(reading.rows.filter((row) => row.shard).map((row) => `${row.system} ${row.shard}`)).size;
  setText(by("name"), names);
  setText(
    by("summary"),
    `${reading.systems.map((system) => system.kind || "not reached yet").join(", ")}: ` +
      `${count(shards, "shard")}, ${count(reading.rows.length, "server")}`,
  );
  setText(by("clock"), new Date(reading.at * 1000).toLocaleString("sv"));
  document.title = `${reading.alerts.some((alert) => alert.severity === "critical") ? "(!) " : ""}${names} - gossamer stat`;
  drawAlerts();
  drawPlans();
  drawTiles();
  drawSlots(reading);
  drawRows();
  drawKeys(reading.keys);
  drawCommands(reading.commands);
}

const POLL_MS = 500,
  SILENCE_MS = 15000,
  LATE_MS = 5000;
// `readAt` is when the latest reading was made. A reading is stale once the next one is LATE_MS overdue.
const feed = { kind: "connecting", readAt: Date.now(), intervalMs: 0, problem: "", revisions: {} };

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
  feed.revisions = answer.revisions;
  canAct = answer.actions && answer.live;
  by("details-choices").hidden = by("doctor-section").hidden = by("hot-section").hidden = !answer.live;
  by("track").hidden = !canAct;
  by("hot-disabled").hidden = canAct;
  if (by("backups-section").hidden === answer.backups) {
    by("backups-section").hidden = !answer.backups;
    loadBackups();
  }
  if (answer.age_s === undefined) return;
  feed.kind = answer.live ? "live" : "a recording";
  feed.readAt = askedAt - answer.age_s * 1000;
  feed.intervalMs = answer.interval_s * 1000;
  if (answer.reading) draw(answer.reading);
}

// What has its own route is fetched when it has changed, and never delays the next reading. After an error, the next
// poll tries again.
const fetched = {},
  fetching = new Set();
function fetchChanged(revisions) {
  const get = (path) => request(path, { signal: AbortSignal.timeout(SILENCE_MS) });
  const parts = [
    ["charts", latest.at, totalCharts.refresh],
    ["server", latest.at, async () => by("details").open && serverCharts.refresh()],
    ["timeline", `${revisions.timeline} ${day(latest.at)}`, async () => drawTimeline(await get("timeline"))],
    ["slow", `${revisions.slow} ${Math.floor(latest.at / 60)}`, async () => drawSlowLog(await get("slow"))],
  ];
  for (const [name, revision, refresh] of parts) {
    if (fetched[name] === revision || fetching.has(name)) continue;
    fetching.add(name);
    refresh()
      .then(() => (fetched[name] = revision), showProblem)
      .finally(() => fetching.delete(name));
  }
}

function showProblem(error) {
  feed.problem = error.message;
  drawFreshness();
}

async function poll() {
  const askedAt = Date.now();
  try {
    const answer = await request(`readings?after=${latest?.at ?? 0}`, { signal: AbortSignal.timeout(SILENCE_MS) });
    receive(answer, askedAt);
    if (latest) fetchChanged(answer.revisions);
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
