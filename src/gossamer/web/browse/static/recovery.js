// The Recovery view: the keys that differ between the backup and the live system, how they differ, and their restore.
import { amended, api, database, destination, go, link, parameter, poller, state } from "./api.js";
import { button, dialog, empty, fill, h, notice, refill, segments, table } from "./dom.js";
import { badge, count, duration, keyText, plural, size, time, typeName } from "./format.js";
import { deniedNotice, followChange, progressLine, share } from "./progress.js";

// Verdict -> its label, its hue, and what restoring such keys means.
const VERDICTS = {
  missing: ["Missing", 4, "missing from the live system"],
  changed: ["Changed", 35, "changed: their live values are overwritten"],
  ttl: ["TTL differs", 275, "equal but for their TTL: only the TTL is set"],
  expired: ["Expired", undefined, "expired since the backup"],
  unknown: ["Not compared", undefined, "too large to compare: their live values are overwritten"],
  added: ["Only live", 150],
};

// Shows a dialog that restores what `request()` names, and reports the result. `total()` counts its keys.
function restoreDialog(db, title, content, { request, total, overwrites }, done) {
  const progress = progressLine(),
    anyway = h("input", { type: "checkbox", name: "anyway" }),
    where = h("p.quiet");
  const submit = async () => {
    const started = await api("change/restore", { ...request(), confirmed: overwrites() && anyway.checked });
    for (const box of modal.element.querySelectorAll("input")) box.disabled = true;
    modal.confirm.hidden = true;
    modal.cancel.focus();
    await followChange(progress, started, (job) => `${count(job.restored)} of ${plural(job.total, "key")} restored.`);
    done();
    return false;
  };
  const option = h(
    "div",
    {},
    h("label.bar.title", {}, anyway, "Do not skip keys that have changed since the comparison"),
  );
  const note = h(
    "p.quiet",
    {},
    "Keys get the TTL that they had left in the backup. No other key is changed or deleted.",
  );
  const modal = dialog(title, [where, content, note, option, progress.element], {
    action: "Restore",
    submit,
    danger: true,
  });
  const draw = () => {
    where.textContent = `${plural(total(), "key")} in ${destination(db)}.`;
    modal.confirm.textContent = `Restore ${plural(total(), "key")}`;
    option.hidden = !overwrites();
  };
  modal.element.addEventListener("change", draw);
  draw();
}

// `shownVerdict` is that of the keys in the list; null if it shows all.
function restoreMany(scan, pattern, shownVerdict, done) {
  const choices = Object.entries(VERDICTS)
    .filter(([verdict, [, , meaning]]) => meaning && scan.counts[verdict])
    .map(([verdict, [, , meaning]]) => {
      const box = h("input", { type: "checkbox", value: verdict, checked: verdict === (shownVerdict ?? "missing") });
      return { box, label: h("label.bar.title", {}, box, `${plural(scan.counts[verdict], "key")} ${meaning}`) };
    });
  const chosen = () => choices.filter(({ box }) => box.checked).map(({ box }) => box.value);
  restoreDialog(
    database(),
    `Restore keys that match ${pattern}`,
    choices.map((choice) => choice.label),
    {
      request() {
        if (!chosen().length) throw new Error("Choose which keys to restore.");
        return { id: scan.id, verdicts: chosen() };
      },
      total: () => chosen().reduce((sum, verdict) => sum + scan.counts[verdict], 0),
      overwrites: () => chosen().some((verdict) => !["missing", "expired"].includes(verdict)),
    },
    done,
  );
}

function differenceView(target, { backup, live, differences, note, version }, done) {
  const sides = (text) => [backup, live].map((side) => (side ? text(side) : "–"));
  const value = (cell, classes) =>
    cell
      ? h(`span${classes}`, {}, cell.text || (cell.size ? "" : "(empty)"), cell.partial && ` … (${size(cell.size)})`)
      : h("span.quiet", {}, "absent");
  const restore = () =>
    restoreDialog(
      target.db,
      "Restore this key?",
      [h("p.mono", {}, keyText(target.key)), live && notice("Its live value is overwritten.", "warning")],
      {
        request: () => ({ ...target, version, replaces: Boolean(live) }),
        total: () => 1,
        overwrites: () => Boolean(live),
      },
      done,
    );
  const open = (text, source) =>
    h("a.button", { href: link("keys", { source, key: target.key, keydb: target.db }) }, text);
  return h(
    "div.stack",
    {},
    h(
      "div.bar.title",
      {},
      h("a.button.back", { href: amended({ key: null, keydb: null }) }, "‹ Keys"),
      h("h2.key-name.grow", {}, keyText(target.key)),
    ),
    h(
      "div.bar",
      {},
      backup && open("Open in the backup", "backup"),
      live && open("Open live", null),
      h("span.grow"),
      backup && state.overview.main.writable && button("Restore this key", restore, ".primary"),
    ),
    table(
      "Properties",
      [["Property"], ["Backup"], ["Live"]],
      [
        ["Type", ...[backup, live].map((side) => (side ? typeName(side.type) : "does not exist"))],
        ["Length", ...sides((side) => (side.length === null ? "–" : count(side.length)))],
        ["TTL", ...sides((side) => (side.ttl_ms === null ? "none" : duration(side.ttl_ms)))],
      ],
    ),
    differences.length > 0 && [
      h("h3", {}, "Differences"),
      table(
        "Differences",
        [
          ["Element", ".data"],
          ["Backup", ".data"],
          ["Live", ".data"],
        ],
        differences.map(([name, saved, present]) => [
          name.text,
          value(saved, ".in-backup"),
          value(present, ".in-live"),
        ]),
      ),
    ],
    note
      ? notice(note, "warning")
      : !differences.length && backup && backup.type === live?.type && notice("The elements are equal."),
  );
}

export function recoveryView(main, signal) {
  const { backup } = state.overview;
  if (!backup) {
    return void main.append(
      h(
        "div.card.log",
        {},
        empty(
          "Compare with a backup, and restore single keys",
          "Start the page with a live system and a backup store or an RDB file:",
          h("code", {}, "gossamer browse HOST:PORT --backup STORE [--to TIME] --allow-actions"),
        ),
      ),
    );
  }
  const input = h("input.search.mono", {
    "aria-label": "Key or pattern",
    placeholder: "A key, or a pattern such as cart:*",
    spellcheck: "false",
  });
  const progress = progressLine(),
    scope = h("span"),
    filters = h("div.bar"),
    list = h("section.card", { "aria-label": "Keys that differ", tabindex: -1 });
  const pane = h("section.card.padded", { id: "difference", "aria-label": "Difference", tabindex: -1 });
  const target = () =>
    parameter("key") === null ? null : { key: parameter("key"), db: Number(parameter("keydb") ?? 0) };
  let scan = null,
    starts = [null],
    shownPattern,
    shownVerdict;
  const onsubmit = (event) => {
    event.preventDefault();
    shownPattern = undefined;
    go(amended({ match: input.value || "*", key: null, keydb: null }));
  };
  main.append(
    h(
      "form.bar",
      { onsubmit },
      input,
      h("button.primary", { type: "submit" }, "Compare"),
      h("span.quiet", {}, `with the backup of ${time(backup.frozen_ms)}`, scope),
    ),
    progress.element,
    filters,
    h("div.panes", {}, list, pane),
  );
  const again = () => {
    shownPattern = undefined;
    update();
  };

  function drawList({ rows, next }) {
    const differing = Object.keys(VERDICTS).reduce((sum, verdict) => sum + (scan.counts[verdict] ?? 0), 0);
    const found = `${plural(differing, "key differs", "keys differ")}, ${count(scan.counts.same ?? 0)} equal.`;
    const summary =
      { running: `Comparing: ${share(scan)} ${found}`, complete: `Comparison complete: ${found}` }[scan.state] ??
      `Incomplete: ${found}`;
    progress.show(
      scan,
      summary,
      [],
      [
        deniedNotice(scan.counts.denied),
        ...backup.notes.filter((note) => !/^Backup /.test(note)).map((note) => notice(note, "warning")),
      ],
    );
    const options = Object.entries(VERDICTS)
      .filter(([verdict]) => scan.counts[verdict])
      .map(([verdict, [label]]) => [verdict, `${label} ${count(scan.counts[verdict])}`]);
    const outcome = Object.values(scan.counts).some(Boolean) ? "No differences" : "No key matches on either side";
    const canRestore = state.overview.main.writable && differing > (scan.counts.added ?? 0);
    refill(
      filters,
      differing > 0 &&
        segments("Kind of difference", [["", "All"], ...options], parameter("verdict") ?? "", (verdict) =>
          go(amended({ verdict })),
        ),
      h("span.grow"),
      canRestore &&
        button("Restore…", () => restoreMany(scan, parameter("match"), parameter("verdict"), again), "", {
          disabled: scan.state !== "complete",
        }),
    );
    const page = (text, change) =>
      button(text, () => {
        change();
        refresh();
      });
    refill(
      list,
      rows.length
        ? table(
            "Keys",
            [
              ["Difference", ".narrow"],
              ["Key", ".data"],
            ],
            rows.map((row) => [
              badge(...VERDICTS[row.verdict]),
              [
                row.too_long
                  ? h("span", { title: "This name is too long to open." }, `${row.key.slice(0, 300)}…`)
                  : h("a", { href: amended({ key: row.key, keydb: row.db }) }, keyText(row.key).slice(0, 300)),
                row.db > 0 && [" ", badge(`db ${row.db}`)],
              ],
            ]),
          )
        : empty(scan.state === "complete" ? outcome : "None so far"),
      (next || starts.length > 1) &&
        h(
          "div.bar.padded",
          {},
          starts.length > 1 && page("Previous", () => starts.pop()),
          next && page("Next", () => starts.push(next)),
        ),
    );
    list
      .querySelectorAll("tbody tr")
      .forEach((line, index) =>
        line.classList.toggle("selected", rows[index].key === target()?.key && rows[index].db === target().db),
      );
  }

  const refresh = poller(
    signal,
    async (own) => {
      if (!parameter("match")) return false;
      const verdicts = [parameter("verdict")].filter(Boolean);
      const answer = await api(
        "recovery",
        { id: scan?.id, search: parameter("match"), db: database(), verdicts, start: starts.at(-1) },
        own,
      );
      scan = answer.scan;
      drawList(answer);
      return scan.state === "running";
    },
    (error) => progress.fail(error),
  );

  const showKey = poller(
    signal,
    async (own) => {
      const key = target();
      fill(
        pane,
        key ? h("p.quiet", {}, "Comparing…") : empty("Select a key", "Its differences are shown element by element."),
      );
      if (key) fill(pane, differenceView(key, await api("recovery/key", key, own), again));
    },
    (error) => fill(pane, notice(error.message, "error")),
  );

  function update() {
    if (signal.aborted) return;
    const pattern = parameter("match"),
      identity = `${database()} ${pattern}`;
    if (identity !== shownPattern) {
      scan = null;
      // The previous comparison must not stay on the screen under the new pattern.
      fill(filters);
      fill(scope, database() !== null && `, in database ${database()}`);
      fill(list);
      progress.show({ state: pattern ? "running" : "" }, "");
      input.value = pattern ?? "";
    }
    if (identity !== shownPattern || parameter("verdict") !== shownVerdict) starts = [null];
    [shownPattern, shownVerdict] = [identity, parameter("verdict")];
    main.classList.toggle("has-key", target() !== null);
    refresh();
    if (!pattern)
      fill(
        list,
        empty("What has changed since the backup?", [
          "Enter a key or a pattern, or ",
          h("a", { href: amended({ match: "*" }) }, "compare all keys"),
          ".",
        ]),
      );
    showKey();
  }
  update();
  return update;
}
