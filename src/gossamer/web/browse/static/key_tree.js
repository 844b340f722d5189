// The tree of folders and keys. Rows are reused between updates, so the focus stays while a scan adds keys.
import { amended, database, go, parameter, state } from "./api.js";
import { button, fill, h, toast } from "./dom.js";
import { badge, count, keyText, size, typeBadge } from "./format.js";
import { ttlText } from "./freshness.js";
import { idOf } from "./selection.js";

const PAGE_ROWS = 100,
  ROWS_MAX = 1000,
  OPEN_MAX = 60;
const ORDERS = {
  soonest: ["↑", "shortest first"],
  latest: ["↓", "longest first"],
  largest: ["↓", "largest first"],
  smallest: ["↑", "smallest first"],
};

// A column heading. Clicks go through its `orders`; without any, it returns to the order by name.
function sortButton(classes, name, orders = []) {
  const next = () => orders[(orders.indexOf(parameter("sort")) + 1) % orders.length];
  const element = button("", () => go(amended({ sort: next() })), `.link${classes}`);
  return Object.assign(element, {
    update(text = name) {
      const [arrow, meaning] = orders.includes(parameter("sort")) ? ORDERS[parameter("sort")] : [];
      element.textContent = arrow ? `${text} ${arrow}` : text;
      element.setAttribute("aria-label", arrow ? `${text}, sorted ${meaning}` : `${text}: sort by ${name}`);
    },
  });
}

// `selection` holds the checked rows (selection.js). `reopen` is called when the opened key is clicked again.
export function keyTree(refresh, selection, reopen) {
  const list = h("div", { role: "tree", "aria-label": "Keys", id: "keys", hidden: true, onkeydown, onfocusin });
  const message = h("div.empty", { hidden: true });
  const checkAll = h("input", {
    type: "checkbox",
    "aria-label": "Select the rows shown",
    onchange: () => (checkAll.checked ? selection.set(selectable([...list.children]), true) : selection.clear()),
  });
  const byName = sortButton(".name", "Name"),
    byTtl = sortButton(".column", "TTL", ["soonest", "latest"]),
    byMemory = sortButton(".column", "Memory", ["largest", "smallest"]);
  const heading = h("div.row.heading", {}, h("label.check", {}, checkAll), byName, byTtl, byMemory);
  const element = h("section.card", { "aria-label": "Key list" }, heading, list, message, selection.element);
  let root = "",
    open = new Map(),
    closed = new Set(),
    rows = new Map(),
    selectedId = null,
    anchor = null,
    revealedKey,
    revealsSelected = false;

  const holdsRevealed = (row) => revealsSelected && "prefix" in row && revealedKey?.startsWith(row.prefix);
  const firstPage = (prefix) => ({ prefix, limit: PAGE_ROWS });

  function toggle(prefix) {
    if (open.has(prefix)) {
      for (const each of open.keys()) if (each.startsWith(prefix)) open.delete(each);
      closed.add(prefix);
    } else {
      if (open.size >= OPEN_MAX) open.delete([...open.keys()].findLast((each) => !prefix.startsWith(each)));
      open.set(prefix, firstPage(prefix));
    }
    refresh();
  }

  // An open folder is left out of a range, because it may also have keys outside the range.
  const selectable = (elements) =>
    elements.filter((each) => each.item && each.getAttribute("aria-expanded") !== "true").map((each) => each.item);

  // Checks or unchecks a row. With `extend`, the rows from the previous one on get the state of that one.
  function check(row, extend) {
    const all = [...list.children];
    if (extend && all.includes(anchor)) {
      const [first, last] = [all.indexOf(anchor), all.indexOf(row)].sort((a, b) => a - b);
      selection.set(selectable(all.slice(first, last + 1)), selection.has(anchor.item));
    } else if (row.item) selection.set([row.item], !selection.has(row.item));
    if (row.item) anchor = row;
  }

  function rowElement(id, depth, isKey, activate) {
    const row = rows.get(id) ?? h(isKey ? "a.row" : "div.row", { role: "treeitem", tabindex: -1 });
    row.setAttribute("aria-level", depth + 1);
    row.style.setProperty("--depth", depth);
    const onclick = (event) => {
      if (!row.item || !(event.shiftKey || event.target.matches(".check"))) return activate(event);
      event.preventDefault();
      check(row, event.shiftKey);
    };
    return Object.assign(row, { rowId: id, onclick });
  }

  function setContent(element, row, ...content) {
    const text = JSON.stringify(row);
    if (element.shown !== text) fill(element, content);
    element.shown = text;
  }

  function keyRow(row, name, depth, showsDb) {
    const element = rowElement(idOf(row), depth, true, (event) => {
      if (row.too_long) toast("The name of this key is too long to open it here.");
      else if (idOf(row) === selectedId && !event.ctrlKey && !event.metaKey) reopen();
    });
    element.item = row;
    element.address = row.too_long ? null : { key: row.key, keydb: row.db };
    setContent(
      element,
      [name, row.type, row.memory_bytes, showsDb],
      h("span.check"),
      typeBadge(row.type),
      h("span.name.mono", { title: row.key.slice(0, 1000) }, name.slice(0, 300) || keyText(row.key)),
      showsDb && badge(`db ${row.db}`),
      h("span.column.ttl"),
      h("span.column", {}, size(row.memory_bytes)),
    );
    fill(element.querySelector(".ttl"), ttlText(row.ttl_ms, Date.now()));
    return element;
  }

  function folderRow(row, name, depth) {
    const element = rowElement(idOf(row), depth, false, () => toggle(row.prefix));
    element.item = row;
    element.setAttribute("aria-expanded", open.has(row.prefix));
    setContent(
      element,
      row,
      h("span.check"),
      h("span.arrow"),
      h("span.name.mono", {}, name.slice(0, 300)),
      h("span.column", {}, count(row.keys)),
      h("span.column", {}, size(row.memory_bytes || null)),
    );
    return element;
  }

  function pageRow(text, folder, depth, page) {
    const element = rowElement(`${text} ${folder.prefix}`, depth, false, () => {
      open.set(folder.prefix, page);
      refresh();
    });
    element.classList.add("more");
    setContent(element, text, text);
    return element;
  }

  function build(prefix, depth, pages, showsDb) {
    const folder = open.get(prefix),
      page = pages.get(prefix);
    if (!folder || !page) return [];
    const built = page.rows.flatMap((row) => {
      const full = row.key ?? row.prefix,
        name = prefix === root && "key" in row ? full : full.slice(prefix.length);
      if ("key" in row) return keyRow(row, name, depth, showsDb);
      return [
        folderRow(row, name, depth),
        ...(row.prefix === prefix ? [] : build(row.prefix, depth + 1, pages, showsDb)),
      ];
    });
    if (folder.start) built.unshift(pageRow("Back to the first", folder, depth, firstPage(prefix)));
    const more =
      folder.limit < ROWS_MAX
        ? { ...folder, limit: folder.limit + 3 * PAGE_ROWS }
        : { ...firstPage(prefix), start: page.next };
    return page.next ? [...built, pageRow("Show more", folder, depth, more)] : built;
  }

  function markSelected() {
    for (const row of list.children) {
      row.setAttribute("aria-selected", row.rowId === selectedId);
      if (row.item) row.setAttribute("aria-checked", selection.has(row.item));
      if (row.address) row.href = amended(row.address);
    }
    checkAll.checked = selection.size() > 0;
    checkAll.indeterminate = checkAll.checked && !selectable([...list.children]).every(selection.has);
    const selected = rows.get(selectedId);
    if (!list.contains(document.activeElement)) makeTabStop(selected ?? list.firstChild);
  }

  function makeTabStop(row) {
    for (const other of list.querySelectorAll("[tabindex='0']")) other.tabIndex = -1;
    if (row) row.tabIndex = 0;
  }

  function onfocusin(event) {
    makeTabStop(event.target);
  }

  function onkeydown(event) {
    const row = event.target,
      expanded = row.getAttribute("aria-expanded");
    const all = [...list.children],
      index = all.indexOf(row),
      level = (each) => Number(each.getAttribute("aria-level"));
    const move = (to) => () => {
      const next = all[Math.max(0, Math.min(to, all.length - 1))];
      next.focus();
      if (!event.shiftKey) return;
      selection.set(
        selectable(all.slice(Math.min(index, all.indexOf(next)), Math.max(index, all.indexOf(next)) + 1)),
        true,
      );
    };
    const click = () => row.click();
    const action = {
      ArrowDown: move(index + 1),
      ArrowUp: move(index - 1),
      PageDown: move(index + 15),
      PageUp: move(index - 15),
      Home: move(0),
      End: move(all.length),
      Enter: click,
      " ": row.item ? () => check(row, event.shiftKey) : click,
      Escape: selection.clear,
      Delete: selection.remove,
      ArrowRight: expanded === "true" ? move(index + 1) : click,
      ArrowLeft:
        expanded === "true"
          ? click
          : () =>
              all
                .slice(0, index)
                .findLast((each) => level(each) < level(row))
                ?.focus(),
    }[event.key];
    const selectAll = event.key === "a" && (() => selection.set(selectable(all), true));
    const chosen = event.ctrlKey || event.metaKey ? selectAll : action;
    if (!chosen || event.altKey) return;
    event.preventDefault();
    chosen();
  }

  return {
    element,
    mark: markSelected,
    openFolders: () => [...open.values()],
    focus: () => list.querySelector("[tabindex='0']")?.focus(),

    // Starts again at a prefix, with the folders of `key` open.
    reset(prefix, key) {
      root = prefix;
      closed = new Set();
      open = new Map([[root, firstPage(root)]]);
      const parts = key?.startsWith(root) ? key.slice(root.length).split(state.overview.separator).slice(0, -1) : [];
      for (const part of parts.slice(0, 15)) {
        prefix += part + state.overview.separator;
        open.set(prefix, firstPage(prefix));
      }
      revealedKey = key;
      revealsSelected = !parameter("sort");
      element.scrollTop = 0;
      byName.update();
      byTtl.update(parameter("sort") || parameter("layout") === "list" ? "TTL" : "Keys / TTL");
      byMemory.update();
    },

    select(key) {
      selectedId = key && idOf(key);
      markSelected();
    },

    // Shows the pages of the open folders. Returns true if it opened a folder, because that was the only entry, or
    // because it is a stem that holds the key to reveal.
    show(folders, { scan, folders: listings }, reorders) {
      const pages = new Map(folders.map((folder, index) => [folder.prefix, listings[index]]));
      const built = build(root, 0, pages, scan.databases.length > 1 && database() === null);
      // New keys must not move a row away from under the pointer.
      if (!reorders && scan.state === "running" && list.matches(":hover") && list.children.length > 1) return false;
      const { activeElement } = document,
        focused = [...list.children].indexOf(activeElement),
        kept = new Set(built);
      for (const row of [...list.children]) if (!kept.has(row)) row.remove();
      built.forEach((row, index) => {
        if (list.children[index] !== row) list.insertBefore(row, list.children[index]);
      });
      if (focused >= 0)
        (kept.has(activeElement) ? activeElement : built[Math.min(focused, built.length - 1)])?.focus({
          preventScroll: true,
        });
      rows = new Map(built.map((row) => [row.rowId, row]));
      list.hidden = !built.length;
      message.hidden = built.length > 0;
      const searches = scan.state === "running" && !scan.waiting?.length;
      fill(message, scan.state === "complete" ? "No keys found" : searches ? "Searching…" : "No keys so far");
      markSelected();
      if (revealsSelected && rows.has(selectedId)) {
        rows.get(selectedId).scrollIntoView({ block: "nearest" });
        revealsSelected = false;
      }
      const only = listings
        .flatMap((page) => page.rows.filter((row) => page.rows.length === 1 || holdsRevealed(row)))
        .map((row) => row.prefix)
        .find((prefix) => prefix && !open.has(prefix) && !closed.has(prefix));
      if (!only || open.size >= OPEN_MAX) return false;
      open.set(only, firstPage(only));
      return true;
    },
  };
}
