// The consumer groups of a stream: their consumers, and their pending entries to acknowledge or claim.
import { api, source } from "./api.js";
import { acknowledge, claim } from "./changes.js";
import { button, dialog, fill, h, notice, refill, table } from "./dom.js";
import { duration, guessedTime, plural } from "./format.js";
import { age } from "./freshness.js";

const GROUP_COLUMNS = [
  ["Group", ".data"],
  ["Consumers", ".numeric"],
  ["Pending", ".numeric"],
  ["Lag", ".numeric"],
  ["Last delivered", ".numeric"],
];
const CONSUMER_COLUMNS = [
  ["Consumer", ".data"],
  ["Pending", ".numeric"],
  ["Idle", ".numeric"],
];
const PENDING_COLUMNS = [
  ["Entry", ".narrow"],
  ["Consumer", ".data"],
  ["Idle", ".numeric"],
  ["Deliveries", ".numeric"],
];

export const entryId = (id) => [h("div.mono", {}, id), h("div.quiet", {}, guessedTime(id))];

export const groupTable = (view, groups) =>
  table(
    "Consumer groups",
    GROUP_COLUMNS,
    groups.map((group) => [
      button(group.name || "(empty name)", () => showGroup(view, group.name), ".link", {
        title: "Show consumers and pending entries",
      }),
      group.consumers,
      group.pending,
      group.lag || "unknown",
      entryId(group["last-delivered-id"]),
    ]),
  );

// The table of pending entries, and on a writable page their check boxes and the buttons that act on those.
function pendingView(target, group, { pending, versions, consumers }, done) {
  const rows = pending.map(([id, consumer, idle, deliveries]) => [
    entryId(id),
    consumer,
    duration(Number(idle)),
    deliveries,
  ]);
  if (!rows.length) return h("p.quiet", {}, "No entry is pending.");
  if (!source().writable) return table("Pending entries", PENDING_COLUMNS, rows);
  const entries = pending.map(([id, consumer], at) => ({ id, consumer, version: versions[at] }));
  const boxes = entries.map(({ id }) => h("input", { type: "checkbox", "aria-label": `Select ${id}` }));
  const chosen = () => entries.filter((_, at) => boxes[at].checked);
  const names = consumers.map((each) => each.name);
  const actions = [
    button("Acknowledge…", () => acknowledge(target, group, chosen(), done), "", { disabled: true }),
    button("Claim…", () => claim(target, group, chosen(), names, done), "", { disabled: true }),
  ];
  const all = h("input", { type: "checkbox", "aria-label": "Select all shown entries" });
  const onchange = (event) => {
    if (event.target === all) for (const box of boxes) box.checked = all.checked;
    all.checked = chosen().length === entries.length;
    for (const each of actions) each.disabled = !chosen().length;
  };
  return h(
    "div.stack.pending",
    { onchange },
    h("div.bar", {}, h("label.bar.title", {}, all, "All shown"), h("div.bar.trailing", {}, actions)),
    table(
      "Pending entries",
      [["", ".narrow"], ...PENDING_COLUMNS],
      rows.map((row, at) => [boxes[at], ...row]),
    ),
  );
}

function showGroup(view, group) {
  const body = h("div.stack", { tabindex: -1 }, h("p.quiet", {}, "Loading…"));
  const show = async (position, outcome = null) => {
    try {
      const found = await api("value/group", { ...view.target, group, position });
      const done = (text, kind) => {
        view.changed();
        show(position, notice(text, kind));
      };
      refill(
        body,
        outcome,
        h("h3", {}, plural(found.consumer_count, "consumer")),
        table(
          "Consumers",
          CONSUMER_COLUMNS,
          found.consumers.map((each) => [each.name, each.pending, duration(Number(each.idle))]),
        ),
        h(
          "div.bar",
          {},
          h("h3.grow", {}, "Pending entries"),
          !source().frozen_ms && [
            h("span.quiet", {}, "Read ", age(Date.now())),
            button("Reload", () => show(position), ".small"),
          ],
        ),
        pendingView(view.target, group, found, done),
        h(
          "div.bar",
          {},
          position && button("First", () => show("")),
          found.next && button("Next", () => show(found.next)),
        ),
      );
    } catch (error) {
      fill(body, outcome, notice(error.message, "error"));
    }
  };
  dialog(`Group ${group}`, body);
  show("");
}
