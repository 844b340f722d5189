// The keys and folders that the user has selected in the list, and the bar with the actions on them.
import { source } from "./api.js";
import { deleteKeys, setTtls } from "./bulk.js";
import { button, h, toast } from "./dom.js";
import { count, plural } from "./format.js";
import { exportKeys } from "./transfer.js";

const SELECTED_MAX = 2000;

export const idOf = (row) => ("key" in row ? `key ${row.db} ${row.key}` : `folder ${row.prefix}`);

// `filter` returns the filter of the list, which also limits a folder. `onChange` is called when the selection has
// changed, and `onDone` when data has. `applyTyped` applies filter text that was just typed, and says if there was any.
export function keySelection(filter, applyTyped, onChange, onDone) {
  const items = new Map();
  let folders = [];
  const summary = h("strong.grow", { role: "status" });
  const act = (open) => {
    if (!applyTyped()) return open({ ...filter(), selected: [...items.values()] }, finish);
    clear();
    toast("The filter has changed, so the selection was cleared.");
  };
  const finish = () => {
    clear();
    onDone();
  };
  const remove = () => items.size && source().writable && act(deleteKeys);
  const element = h(
    "div.bar.selection",
    { role: "group", "aria-label": "Selection", hidden: true },
    summary,
    button("Export…", () => act(exportKeys), ".small"),
    source().writable && [button("Set TTL…", () => act(setTtls), ".small"), button("Delete…", remove, ".small.danger")],
    button("Clear", clear, ".small"),
  );

  const isInFolder = (row) =>
    folders.some((prefix) => prefix !== row.prefix && (row.key ?? row.prefix).startsWith(prefix));

  function changed() {
    folders = [...items.values()].filter((each) => "prefix" in each).map((each) => each.prefix);
    for (const [id, each] of items) if (isInFolder(each)) items.delete(id);
    folders = folders.filter((prefix) => items.has(idOf({ prefix })));
    const keys = items.size - folders.length;
    const parts = [keys && plural(keys, "key"), folders.length && plural(folders.length, "folder")];
    summary.textContent = `${parts.filter(Boolean).join(" and ")} selected`;
    element.hidden = !items.size;
    onChange();
  }

  function clear() {
    items.clear();
    changed();
  }

  return {
    element,
    clear,
    remove,
    size: () => items.size,
    has: (row) => items.has(idOf(row)) || isInFolder(row),

    set(rows, isSelected) {
      for (const row of rows) {
        if (isInFolder(row)) {
          if (!isSelected) toast("This is part of a selected folder. Deselect the folder first.");
        } else if (!isSelected) items.delete(idOf(row));
        else if (row.too_long) toast("A name that is too long cannot be selected.");
        else if (items.size >= SELECTED_MAX) toast(`Select at most ${count(SELECTED_MAX)} rows, or use a filter.`);
        else items.set(idOf(row), "key" in row ? { key: row.key, db: row.db } : { prefix: row.prefix });
      }
      changed();
    },
  };
}
