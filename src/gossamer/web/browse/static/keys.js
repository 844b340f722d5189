// The Keys view: filters, the tree of one scan, and the pane of the selected key.
import { amended, api, database, go, parameter, poller, source } from "./api.js";
import { deleteKeys } from "./bulk.js";
import { newKey } from "./changes.js";
import { button, empty, fill, h, notice, segments, select } from "./dom.js";
import { plural, TTLS, TYPES } from "./format.js";
import { keyTree } from "./key_tree.js";
import { escapedLines, globLiteral, groupText } from "./pattern.js";
import { progressLine, showScan } from "./progress.js";
import { scanAge } from "./scan_age.js";
import { keySelection } from "./selection.js";
import { exportKeys, importKeys } from "./transfer.js";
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

const UNSCOPED = { prefix: null, group: null, without: null, without_stems: null };

export function keysView(main, signal) {
  const filter = () => ({
    search: parameter("match"),
    db: database(),
    type: parameter("type"),
    ttl: parameter("ttl"),
    ...(!parameter("match") &&
      !folder() && {
        group: parameter("group"),
        without: parameter("without"),
        without_stems: parameter("without_stems"),
      }),
  });
  const folder = () => (parameter("match") ? "" : (parameter("prefix") ?? ""));
  const selected = () =>
    parameter("key") === null ? null : { key: parameter("key"), db: Number(parameter("keydb") ?? database() ?? 0) };
  const progress = progressLine();
  // The filter of the keys that are listed, as one scan.
  const listed = () => ({ ...filter(), pattern: folder() && `${globLiteral(folder())}*` });
  const layoutOf = () => (parameter("sort") ? "list" : (parameter("layout") ?? ""));
  const freshness = scanAge("Auto-refresh of the list", signal, () => refresh(false, false, true));
  const selection = keySelection(listed, applySearch, () => tree.mark(), changedMany);
  const tree = keyTree(() => refresh(false, true), selection, reopen);
  const pane = h("section.card.padded", { id: "value", "aria-label": "Value", tabindex: -1 });
  const search = h("input.search.mono", {
    type: "search",
    "aria-label": "Filter keys",
    placeholder: "Name, or a pattern like user:*",
    spellcheck: "false",
    autocomplete: "off",
    autocapitalize: "off",
    oninput: () => {
      clearTimeout(search.timer);
      search.timer = setTimeout(applySearch, 400);
    },
    onpaste: (event) => {
      const text = escapedLines(event.clipboardData.getData("text"));
      if (text === null) return;
      event.preventDefault();
      search.setRangeText(text, search.selectionStart, search.selectionEnd, "end");
      applySearch();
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
    layout = h("span.layout"),
    scope = h("span");

  function applySearch() {
    clearTimeout(search.timer);
    const isNew = !signal.aborted && search.value !== (parameter("match") ?? "");
    if (isNew) go(amended({ match: search.value, ...UNSCOPED }));
    return isNew;
  }

  let shownScan;
  const refresh = poller(
    signal,
    async (own, fresh = false, reorders = false, renew = false) => {
      const folders = tree.openFolders(),
        sort = parameter("sort");
      const answer = await api(
        "keys",
        { ...filter(), prefix: folder(), flat: layoutOf() === "list", sort, folders, fresh, renew },
        own,
      );
      const { scan } = answer;
      const unmeasured =
        ["largest", "smallest"].includes(sort) &&
        scan.unmeasured > 0 &&
        notice(`${plural(scan.unmeasured, "key is", "keys are")} listed last, because their types are not measured.`);
      showScan(progress, scan, scanAgain, [unmeasured]);
      databases.update(scan.databases);
      // A complete list stays until the next one is complete, so that its rows keep their places.
      if (scan.state === "running" && shownScan?.state === "complete" && !reorders) return true;
      shownScan = scan;
      freshness.show(scan);
      if (tree.show(folders, answer, reorders)) refresh(false, true);
      return scan.state === "running";
    },
    (error) => progress.fail(error),
  );

  const changed = () => refresh(false, true);
  function reopen() {
    shownKey = undefined;
    update();
  }
  function scanAgain(fresh) {
    refresh(fresh, !fresh);
    if (fresh) reopen();
  }
  function changedMany() {
    changed();
    reopen();
  }
  function matching() {
    applySearch(); // text that was just typed is not in the URL yet
    return listed();
  }
  const showOptions = ({ target }) => target.setAttribute("aria-expanded", target.ariaExpanded !== "true");
  main.append(
    h(
      "form.bar.key-filters",
      {
        role: "search",
        onsubmit: (event) => {
          event.preventDefault();
          applySearch();
        },
      },
      scope,
      search,
      button("Options", showOptions, ".options", { "aria-expanded": "false" }),
      types,
      ttls,
      databases,
      layout,
      h(
        "div.bar.actions",
        {},
        button("Export…", () => exportKeys(matching())),
        source().writable && [
          button("Import…", () => importKeys(changedMany)),
          button("New key", () => newKey(database() ?? 0, folder(), changed)),
          button("Delete matching…", () => deleteKeys(matching(), changedMany), ".danger"),
        ],
      ),
    ),
    h("div.scan-status", {}, progress.element, freshness.element),
    h("div.panes", {}, tree.element, pane),
  );

  let shownFilter, shownOrder, shownKey, shownLayout, paneController;
  signal.addEventListener("abort", () => paneController?.abort());

  function update() {
    if (signal.aborted) return;
    const prefix = folder(),
      key = selected(),
      chosenLayout = layoutOf();
    const identity = JSON.stringify(listed()),
      order = `${chosenLayout} ${parameter("sort")}`;
    if (identity !== shownFilter || order !== shownOrder) {
      const isNewFilter = identity !== shownFilter;
      if (isNewFilter) selection.clear();
      [shownFilter, shownOrder, shownScan] = [identity, order, undefined];
      search.value = parameter("match") ?? "";
      choose(types, parameter("type") ?? "");
      choose(ttls, parameter("ttl") ?? "");
      const part = prefix || groupText(filter());
      fill(scope, part && button(`In ${part} ✕`, () => go(amended(UNSCOPED)), "", { title: "Show all keys" }));
      scope.hidden = !part;
      tree.reset(prefix, chosenLayout === "list" ? null : key?.key);
      refresh(false, true, isNewFilter);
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
          (each) => go(amended({ layout: each, sort: null })),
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
