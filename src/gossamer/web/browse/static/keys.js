// The Keys view: filters, the tree of one scan, and the pane of the selected key.
import { amended, api, database, go, parameter, poller, source } from "./api.js";
import { deleteMatching } from "./bulk.js";
import { newKey } from "./changes.js";
import { button, empty, fill, h, segments, select } from "./dom.js";
import { TTLS, TYPES } from "./format.js";
import { keyTree } from "./key_tree.js";
import { globLiteral, groupText, patternOf } from "./pattern.js";
import { progressLine, showScan } from "./progress.js";
import { showValue } from "./value.js";

export function databaseSelect() {
  const element = select("Database", [], "", (db) => go(amended({ db })));
  element.hidden = true;
  const known = new Set();
  return Object.assign(element, {
    update(databases = []) {
      const current = database();
      for (const each of [...databases, current ?? 0]) known.add(each);
      if (element.length !== known.size + 1) {
        fill(
          element,
          h("option", { value: "all" }, "All databases"),
          [...known].sort((a, b) => a - b).map((each) => h("option", { value: each }, `Database ${each}`)),
        );
      }
      element.value = current ?? "all";
      element.hidden = known.size < 2 && !current;
    },
  });
}

// Shows a choice, even one that only a link offers: a filter must never be invisible.
function choose(element, value) {
  if (![...element.options].some((each) => each.value === value)) element.append(h("option", { value }, value));
  element.value = value;
}

const UNSCOPED = { prefix: null, group: null, without: null };

export function keysView(main, signal) {
  const filter = () => ({
    pattern: patternOf(parameter("match") ?? ""),
    db: database(),
    type: parameter("type"),
    ttl: parameter("ttl"),
    ...(!parameter("match") && !folder() && { group: parameter("group"), without: parameter("without") }),
  });
  const folder = () => (parameter("match") ? "" : (parameter("prefix") ?? ""));
  const selected = () =>
    parameter("key") === null ? null : { key: parameter("key"), db: Number(parameter("keydb") ?? database() ?? 0) };
  const progress = progressLine();
  const tree = keyTree(() => refresh(false, true));
  const pane = h("section.card.padded", { id: "value", "aria-label": "Value", tabindex: -1 });
  const search = h("input.search.mono", {
    type: "search",
    "aria-label": "Filter keys",
    placeholder: "Part of a name, or a pattern such as user:*",
    spellcheck: "false",
    autocomplete: "off",
    autocapitalize: "off",
    oninput: () => {
      clearTimeout(search.timer);
      search.timer = setTimeout(applySearch, 400);
    },
    onkeydown: (event) => {
      if (event.key === "ArrowDown") {
        event.preventDefault();
        tree.focus();
      }
    },
  });
  const types = select(
    "Type",
    [["", "All types"], ...Object.entries(TYPES).map(([type, [, name]]) => [type, name])],
    "",
    (type) => go(amended({ type })),
  );
  const ttls = select(
    "TTL",
    [["", "Any TTL"], ["expiring", "With a TTL"], ...TTLS.filter(([name]) => name !== "expired")],
    "",
    (ttl) => go(amended({ ttl })),
  );
  const databases = databaseSelect(),
    layout = h("span"),
    scope = h("span");

  function applySearch() {
    clearTimeout(search.timer);
    if (!signal.aborted && search.value !== (parameter("match") ?? ""))
      go(amended({ match: search.value, ...UNSCOPED }));
  }

  const refresh = poller(
    signal,
    async (own, fresh = false, reorders = false, renew = false) => {
      const folders = tree.openFolders();
      const answer = await api(
        "keys",
        { ...filter(), prefix: folder(), flat: parameter("layout") === "list", folders, fresh, renew },
        own,
      );
      showScan(progress, answer.scan, refresh);
      databases.update(answer.scan.databases);
      if (tree.show(folders, answer, reorders || fresh)) refresh(false, true);
      return answer.scan.state === "running";
    },
    (error) => progress.fail(error),
  );

  const changed = () => refresh(false, true);
  function deletion() {
    applySearch(); // text that was just typed is not in the URL yet
    return { ...filter(), pattern: folder() ? `${globLiteral(folder())}*` : filter().pattern };
  }
  main.append(
    h(
      "form.bar",
      {
        role: "search",
        onsubmit: (event) => {
          event.preventDefault();
          applySearch();
        },
      },
      scope,
      search,
      types,
      ttls,
      databases,
      layout,
      source().writable && [
        button("New key", () => newKey(database() ?? 0, folder(), changed)),
        button(
          "Delete matching…",
          () =>
            deleteMatching(deletion(), () => {
              shownKey = undefined;
              changed();
              update();
            }),
          ".danger",
        ),
      ],
    ),
    progress.element,
    h("div.panes", {}, tree.element, pane),
  );

  let shownFilter, shownKey, shownLayout, paneController;
  signal.addEventListener("abort", () => paneController?.abort());

  function update() {
    if (signal.aborted) return;
    const prefix = folder(),
      key = selected(),
      chosenLayout = parameter("layout") ?? "";
    const identity = JSON.stringify([filter(), prefix, chosenLayout]);
    if (identity !== shownFilter) {
      shownFilter = identity;
      search.value = parameter("match") ?? "";
      choose(types, parameter("type") ?? "");
      choose(ttls, parameter("ttl") ?? "");
      const part = prefix || groupText(filter());
      fill(scope, part && button(`In ${part} ✕`, () => go(amended(UNSCOPED)), "", { title: "Show all keys" }));
      scope.hidden = !part;
      tree.reset(prefix, chosenLayout === "list" ? null : key?.key);
      refresh(false, true, true);
    }
    if (chosenLayout !== shownLayout && !layout.contains(document.activeElement)) {
      fill(
        layout,
        segments(
          "Layout",
          [
            ["", "Tree"],
            ["list", "List"],
          ],
          chosenLayout,
          (each) => go(amended({ layout: each })),
        ),
      );
    }
    shownLayout = chosenLayout;
    main.classList.toggle("has-key", key !== null);
    tree.select(key);
    if (JSON.stringify(key) === shownKey) return;
    shownKey = JSON.stringify(key);
    paneController?.abort();
    paneController = new AbortController();
    if (key) showValue(pane, key, paneController.signal, changed);
    else
      fill(
        pane,
        empty("Select a key", [
          h("kbd", {}, "/"),
          " filters, the arrow keys move, and ",
          h("kbd", {}, "Enter"),
          " opens.",
        ]),
      );
  }
  update();
  return update;
}
